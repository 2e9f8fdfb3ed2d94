package backup_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/snapshot"
)

// fakeSource is a backup.Source with prebuilt snapshots and a generated log.
type fakeSource struct {
	md        metadata.Cluster
	streams   map[uint32][]byte
	idle      bool   // nothing is written after the snapshots
	batchSize uint64 // maximum entries per log request
	entryGap  int64  // milliseconds between entries
	calls     int
	change    func(calls int, d *metadata.Cluster) // if set, modifies the result of Metadata

	callsAtSnapshot int // calls, at the last request for a snapshot
}

func (s *fakeSource) Metadata(context.Context) (metadata.Cluster, error) {
	d := s.md.Clone()
	if s.change != nil {
		s.change(s.calls, &d)
	}
	s.calls++
	return d, nil
}

func (s *fakeSource) Snapshot(_ context.Context, shard uint32) (io.ReadCloser, error) {
	s.callsAtSnapshot = s.calls
	return io.NopCloser(bytes.NewReader(s.streams[shard])), nil
}

const (
	keysPerShard      = 300
	restorePointIndex = 9 // its term is 3
)

func (*fakeSource) EndLogLease(context.Context, string) {}

// Cut implements backup.Source.
func (s *fakeSource) Cut(context.Context) (metadata.Cut, error) {
	at := metadata.Position{Index: restorePointIndex, Term: 3}
	if s.idle {
		at = metadata.Position{Index: 5, Term: 2}
	}
	return s.cutAt(at), nil
}

func (s *fakeSource) cutAt(at metadata.Position) metadata.Cut {
	c := metadata.Cut{Time: 1_700_000_000_500, Shards: map[uint32]metadata.Position{}}
	for shard := range s.streams {
		c.Shards[shard] = at
	}
	return c
}

// Log implements backup.Source.
func (s *fakeSource) Log(_ context.Context, _ uint32, from, to uint64) (io.ReadCloser, error) {
	term := func(index uint64) uint64 { return 2 + index/7 }
	b := binary.AppendUvarint(nil, term(from-1))
	for at := from; at <= min(to, from+s.batchSize-1, restorePointIndex); at++ {
		b = binary.AppendUvarint(b, term(at))
		if at == 7 { // no command: a leader was elected
			b = append(b, 0)
			continue
		}
		batch := &engine.Batch{}
		args := [][]byte{[]byte("SET"), fmt.Appendf(nil, "later:%d", at), []byte("x")}
		batch.AddWrite(command.Lookup(args[0]), 0, args)
		entry := batch.Seal(engine.Header{Clock: 1_700_000_000_000 + int64(at)*s.entryGap})
		b = append(binary.AppendUvarint(b, uint64(len(entry))+1), entry...)
	}
	return io.NopCloser(bytes.NewReader(append(b, 0))), nil
}

func newSource(t *testing.T) *fakeSource {
	t.Helper()
	return newSourceWithShards(t, 2)
}

func newSourceWithShards(t *testing.T, shards int) *fakeSource {
	t.Helper()
	node := metadata.Node{ID: metadata.NodeID(strings.Repeat("a", 40)), Client: "127.0.0.1:1", Peer: "127.0.0.1:2", FeatureLevel: 1}
	d, err := metadata.Found(strings.Repeat("c", 40), 7, node, shards, 3)
	if err != nil {
		t.Fatal(err)
	}
	s := &fakeSource{md: d, streams: map[uint32][]byte{}, batchSize: 2, entryGap: 1}
	for i, shard := range d.Shards {
		d.Shards[i].Born = true
		s.streams[shard.ID] = makeSnapshot(t, d.ClusterID, shard.ID)
	}
	return s
}

// newIdleSource returns a cluster with no writes after its snapshots.
func newIdleSource(t *testing.T) *fakeSource {
	t.Helper()
	s := newSource(t)
	s.idle = true
	return s
}

// makeSnapshot returns the snapshot of an engine with keysPerShard keys.
func makeSnapshot(t *testing.T, clusterID string, shard uint32) []byte {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	quiet := slog.New(slog.DiscardHandler)
	e, err := engine.Open(engine.Options{
		Store:  store.Options{FS: vfs.NewMem(), Dir: "db", Logger: quiet},
		Random: func() uint64 { return 7 }, Reserve: 8 << 30, Logger: quiet,
	})
	must(err)
	defer func() { must(e.Close()) }()
	random := rand.New(rand.NewPCG(1, uint64(shard)))
	b := &engine.Batch{}
	for i := range keysPerShard {
		value := make([]byte, 500)
		for i := range value {
			value[i] = byte(random.Uint32())
		}
		args := [][]byte{[]byte("SET"), fmt.Appendf(nil, "key:%d", i), value}
		b.AddWrite(command.Lookup(args[0]), 0, args)
	}
	must(e.Apply(5, 2, b.Seal(engine.Header{Clock: 1_700_000_000_000}), nil))
	c, err := e.BeginCheckpoint()
	must(err)
	must(c.Commit(5, 2, nil, 0))
	pinned, err := snapshot.Pin(e, clusterID, shard)
	must(err)
	defer func() { must(pinned.Close()) }()
	var out bytes.Buffer
	_, err = pinned.WriteCompact(&out)
	must(err)
	return out.Bytes()
}

// options returns options that give small parts and deterministic names.
func options() backup.Options {
	now := time.Date(2026, 12, 18, 3, 36, 57, 0, time.UTC)
	return backup.Options{
		Release: "test", PartSize: 100_000, Pause: time.Nanosecond, Random: func() uint64 { return 0x7f3a },
		Clock: func() time.Time { now = now.Add(time.Second); return now },
	}
}
