package recovery

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/snapshot"
)

// lived is a cluster in this process, of which backups are taken and whose log is kept.
type lived struct {
	t      *testing.T
	md     metadata.Cluster
	shards map[uint32]*livedShard
	bucket backup.Bucket
	now    int64 // of backups
}

type livedShard struct {
	*engine.Engine
	term  uint64
	clock int64
	log   []backup.Entry // from index 1 on
}

const livedSeed = 7

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func openLived(t *testing.T, fs vfs.FS, dir string) *engine.Engine {
	t.Helper()
	quiet := slog.New(slog.DiscardHandler)
	e, err := engine.Open(engine.Options{
		Store:  store.Options{FS: fs, Dir: dir, Logger: quiet},
		Random: func() uint64 { return livedSeed }, Reserve: 8 << 30, Logger: quiet,
	})
	must(t, err)
	t.Cleanup(func() { must(t, e.Close()) })
	return e
}

func live(t *testing.T, bucket backup.Bucket, shards int) *lived {
	t.Helper()
	self := metadata.Node{ID: metadata.NodeID(strings.Repeat("a", 40)), Client: "127.0.0.1:1", Peer: "127.0.0.1:2", FeatureLevel: 1}
	d, err := metadata.Found(strings.Repeat("c", 40), livedSeed, self, shards, 3)
	must(t, err)
	l := &lived{t: t, md: d, shards: map[uint32]*livedShard{}, bucket: bucket, now: 1_800_000_000_000}
	for i := range d.Shards {
		s := &livedShard{Engine: openLived(t, vfs.NewMem(), "db"), term: 2, clock: 1_700_000_000_000}
		l.shards[d.Shards[i].ID] = s
		if foreign := d.Shards[i].Foreign(); len(foreign) > 0 {
			l.do(s, command.SlotsArgs(command.SlotsDisown, 0, 0, foreign))
		}
	}
	return l
}

func words(text ...string) (args [][]byte) {
	for _, w := range text {
		args = append(args, []byte(w))
	}
	return args
}

// do applies commands as one entry of a shard's log.
func (l *lived) do(s *livedShard, commands ...[][]byte) {
	l.t.Helper()
	b := &engine.Batch{}
	for _, args := range commands {
		b.AddWrite(command.Lookup(args[0]), 0, args)
	}
	l.apply(s, bytes.Clone(b.Seal(engine.Header{Clock: s.clock, Seed: s.clock1()})))
}

func (s *livedShard) clock1() uint64 { return uint64(s.clock) }

func (l *lived) apply(s *livedShard, entry []byte) {
	l.t.Helper()
	e := backup.Entry{Index: uint64(len(s.log)) + 1, Term: s.term, Data: entry}
	if s.log = append(s.log, e); entry != nil {
		must(l.t, s.Apply(e.Index, e.Term, entry, nil))
	}
}

// elect begins another term, with an entry that is no command.
func (l *lived) elect(s *livedShard) {
	s.term++
	l.apply(s, nil)
}

// archive keeps the entries from index from up to to, as a leader does.
func (l *lived) archive(shard uint32, from, to uint64) {
	l.t.Helper()
	l.keep(shard, l.shards[shard].log, from, to)
}

func (l *lived) keep(shard uint32, log []backup.Entry, from, to uint64) {
	l.t.Helper()
	location, err := backup.Create(context.Background(), l.bucket, nil)
	must(l.t, err)
	for from <= to { // a name has the clock after the last entry, so that each stretch is stored alone
		last := from
		for last < to && log[last].Term == log[from-1].Term {
			last++
		}
		about := backup.LogChunk{Cluster: l.md.ClusterID, Shard: shard}
		if from > 1 {
			about.Before = log[from-2].Term
		}
		for _, e := range log[:last] {
			if h, _, err := engine.DecodeHeader(e.Data); err == nil {
				about.Clock = max(about.Clock, h.Clock)
			}
		}
		_, err = location.PutLog(context.Background(), about, log[from-1:last])
		must(l.t, err)
		from = last + 1
	}
}

func (l *lived) Metadata(context.Context) (metadata.Cluster, error) {
	d := l.md.Clone()
	for i := range d.Shards {
		d.Shards[i].Born = true
	}
	return d, nil
}

func (l *lived) Snapshot(_ context.Context, shard uint32) (io.ReadCloser, error) {
	s := l.shards[shard]
	if index, _, _, _, _ := s.Durable(); index < uint64(len(s.log)) {
		c, err := s.BeginCheckpoint()
		if err != nil {
			return nil, err
		}
		voters := raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "127.0.0.1:2"}}}
		if err := c.Commit(uint64(len(s.log)), s.term, raft.EncodeConfiguration(voters), 1); err != nil {
			return nil, err
		}
	}
	pinned, err := snapshot.Pin(s.Engine, l.md.ClusterID, shard)
	if err != nil {
		return nil, err
	}
	defer func() { _ = pinned.Close() }()
	var out bytes.Buffer
	_, err = pinned.Write(&out)
	return io.NopCloser(&out), err
}

func (*lived) EndLogLease(context.Context, string) {}

// Cut implements backup.Source. Nothing is written meanwhile.
func (l *lived) Cut(context.Context) (metadata.Cut, error) {
	cut := metadata.Cut{Time: l.now, Shards: map[uint32]metadata.Position{}}
	for shard, s := range l.shards {
		last := s.log[len(s.log)-1]
		cut.Shards[shard] = metadata.Position{Index: last.Index, Term: last.Term}
	}
	return cut, nil
}

// Log implements backup.Source: a snapshot has everything.
func (l *lived) Log(context.Context, uint32, uint64, uint64) (io.ReadCloser, error) {
	return nil, errors.New("there is nothing after the snapshot")
}

// back takes a backup.
func (l *lived) back() *backup.Manifest {
	l.t.Helper()
	m, err := backup.Take(context.Background(), l, l.bucket, backup.Options{
		Release: "test", Random: rand.Uint64, Clock: func() time.Time { l.now += 1000; return time.UnixMilli(l.now) }, Pause: time.Nanosecond,
	})
	must(l.t, err)
	return m
}

// restore restores a target into a new folder, or into dir.
func (l *lived) restore(dir string, t backup.Target) error {
	return restoreFrom(l.t, l.bucket, dir, t)
}

func restoreFrom(t *testing.T, b backup.Bucket, dir string, target backup.Target) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return restoreTold(ctx, t, b, dir, target, io.Discard)
}

// restoreTold is restoreFrom that tells of each shard that is done.
func restoreTold(ctx context.Context, t *testing.T, b backup.Bucket, dir string, target backup.Target, out io.Writer) error {
	t.Helper()
	location, err := backup.Open(ctx, b)
	if err != nil {
		return err
	}
	h, err := location.History(ctx, "", target.Backup)
	if err != nil {
		return err
	}
	c, _, err := config.Load(config.Options{Version: node.Version, Args: []string{"--dir", dir, "--log-segment-size", "4mb"}})
	must(t, err)
	p, err := PlanRestore(ctx, c, h, target)
	if err != nil {
		return err
	}
	return Restore(ctx, c, RestoreOptions{Plan: p, Out: out}, slog.New(slog.DiscardHandler))
}

// holds says what a restored folder has in a shard.
func digestOf(t *testing.T, e *engine.Engine) string {
	t.Helper()
	sum, err := sumOf(e)
	must(t, err)
	return sum
}

func sumOf(e *engine.Engine) (string, error) {
	var d command.DataDigest
	err := e.Keys().Each(func(tx *keyspace.Tx, db int, key []byte, x keyspace.Entry) error {
		d.Add(tx, db, key, x)
		return nil
	})
	return d.Sum().String(), err
}

func restoredShard(t *testing.T, dir string, shard uint32) *engine.Engine {
	t.Helper()
	return openLived(t, vfs.Default, filepath.Join(dir, datadir.ShardName(shard)))
}

// TestEveryMomentIsItsModel writes ten thousand times, under twenty leaders of whom each keeps the log. Restored to random moments
// and entries, the data is what the writes up to there have made of it.
func TestEveryMomentIsItsModel(t *testing.T) {
	writes, moments, leaders := long.Or(10_000, 1500), long.Or(50, 4), long.Or(20, 3)
	random := rand.New(rand.NewPCG(1, 2))
	l := live(t, backup.OpenFolder(vfs.Default, filepath.Join(t.TempDir(), "place")), 1)
	s, model := l.shards[1], map[string]string{}
	at, states, clocks := map[int]bool{}, map[uint64]string{}, map[uint64]int64{}
	for len(at) < moments {
		at[random.IntN(writes-writes/10)+writes/10] = true
	}
	twin := func() string {
		e := openLived(t, vfs.NewMem(), "db")
		b := &engine.Batch{}
		for k, v := range model {
			b.AddWrite(command.Lookup([]byte("SET")), 0, words("SET", k, v))
		}
		must(t, e.Apply(1, 1, b.Seal(engine.Header{Clock: s.clock}), nil))
		return digestOf(t, e)
	}
	kept := uint64(0)
	for n := 1; n <= writes; n++ {
		s.clock += 1 + int64(random.IntN(3))
		k, v := fmt.Sprint("k", random.IntN(300)), fmt.Sprint(n)
		switch random.IntN(4) {
		case 0:
			l.do(s, words("DEL", k))
			delete(model, k)
		case 1:
			l.do(s, words("APPEND", k, v))
			model[k] += v
		default:
			l.do(s, words("SET", k, v))
			model[k] = v
		}
		if index := uint64(len(s.log)); at[n] {
			states[index], clocks[index] = twin(), s.clock
		}
		if n%(writes/10) == writes/20 {
			l.back()
		}
		if random.IntN(100) == 0 { // two leaders may keep the same entries
			l.archive(1, max(kept, 30)-29, uint64(len(s.log)))
			kept = uint64(len(s.log))
		}
		if n%(writes/leaders) == 0 { // a leader keeps what the others never hear of
			lost := append(s.log[:len(s.log):len(s.log)], backup.Entry{Index: uint64(len(s.log)) + 1, Term: s.term, Data: []byte("lost")})
			l.keep(1, lost, kept+1, uint64(len(lost)))
			l.elect(s)
		}
	}
	l.archive(1, kept+1, uint64(len(s.log)))
	odd := false
	for index, want := range states {
		target := backup.Target{At: time.UnixMilli(clocks[index])}
		if odd = !odd; odd {
			target = backup.Target{Index: index}
		}
		dir := filepath.Join(t.TempDir(), "data")
		if err := l.restore(dir, target); err != nil {
			t.Fatalf("%v: %v", target, err)
		}
		if got := digestOf(t, restoredShard(t, dir, 1)); got != want {
			t.Errorf("%v: the digest is %s, the model's %s", target, got, want)
		}
	}
	dir := filepath.Join(t.TempDir(), "data")
	must(t, l.restore(dir, backup.Target{}))
	if got, want := digestOf(t, restoredShard(t, dir, 1)), digestOf(t, s.Engine); got != want {
		t.Errorf("the newest state: the digest is %s instead of %s", got, want)
	}
}
