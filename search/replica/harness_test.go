package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"go.uber.org/goleak"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/kv"
	"github.com/larder-db/larder/internal/test/crashtest"
	"github.com/larder-db/larder/search/budget"
	"github.com/larder-db/larder/search/index"
	"github.com/larder-db/larder/search/schema"
	"github.com/larder-db/larder/search/vector"
)

// All tests run in synctest bubbles: timeouts cost no real time, and a goroutine that outlives its test fails it.

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// inBubble runs a subtest in a bubble of its own.
func inBubble(t *testing.T, name string, test func(t *testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, test) })
}

const (
	searchDir  = "db/search"
	startClock = 1_000_000
	// queryTimeout is longer than all delays of the indexer.
	queryTimeout = 2 * maxRebuildDelay
)

// shard is an engine and its indexes, wired as a node does it. The log is in memory, and survives crashes.
type shard struct {
	t       *testing.T
	random  *rand.Rand
	disk    *vfs.MemFS
	log     [][]byte // log[i] has the index i+1
	term    uint64   // of all entries
	clock   int64
	engine  *engine.Engine
	replica *Replica
	pool    budget.Pool

	linkMu   sync.Mutex                             // held while the disk is copied; see crashtest.LockedLinks
	fault    atomic.Pointer[func(errorfs.Op) error] // called before each file operation
	diskFull atomic.Bool                            // pauses scans
	gate     atomic.Pointer[chan struct{}]          // blocks the indexer before its next scan, until it is closed
	blocks   *pebble.Cache                          // of the indexes; if nil, Pebble's default
	resumes  atomic.Int32
	rebuilds rebuildCounter
}

// rebuildCounter counts the log messages that announce a rebuild.
type rebuildCounter struct {
	atomic.Int32
	lastMessage atomic.Value
}

func (c *rebuildCounter) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "rebuil") {
		c.lastMessage.Store(string(line))
		c.Add(1)
	}
	return len(line), nil
}

func newShard(t *testing.T, seed uint64) *shard {
	s := &shard{t: t, random: rand.New(rand.NewPCG(seed, 0)), term: 1, clock: startClock}
	t.Cleanup(s.close)
	s.open(vfs.NewCrashableMem())
	return s
}

func (s *shard) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *shard) openEngine(fs vfs.FS, hashSeed uint64) *engine.Engine {
	quiet := slog.New(slog.DiscardHandler)
	e, err := engine.Open(engine.Options{
		Store:  store.Options{FS: fs, Dir: "db", Logger: quiet, TableSize: 256 << 10, ValueFileSize: 1 << 20},
		Random: func() uint64 { return hashSeed }, Reserve: 8 << 30, Logger: quiet, SpillDir: s.t.TempDir(),
	})
	s.must(err)
	return e
}

// open starts the shard on a disk, and replays the log after the checkpoint.
func (s *shard) open(disk *vfs.MemFS) {
	s.openWithoutReplay(disk)
	s.replay()
}

func (s *shard) openWithoutReplay(disk *vfs.MemFS) {
	s.disk = disk
	fs := errorfs.Wrap(crashtest.LockedLinks{MemFS: disk, Mu: &s.linkMu}, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if fault := s.fault.Load(); fault != nil {
			return (*fault)(op)
		}
		return nil
	}))
	s.engine = s.openEngine(fs, 1)
	s.replica = Open(Options{
		Engine: s.engine,
		Store: index.Options{
			FS: fs, Dir: searchDir, Caches: kv.WrapCaches(s.blocks, nil), Vectors: vector.NewCache(), MemTableSize: 256 << 10,
			Logger: slog.New(slog.NewTextHandler(&s.rebuilds, nil)), Yield: func() {},
		},
		LastIndex: uint64(len(s.log)),
		Resume:    func() { s.resumes.Add(1) },
		DiskFull: func() bool {
			if gate := s.gate.Load(); gate != nil {
				<-*gate
			}
			return s.diskFull.Load()
		},
	})
}

// replay applies the rest of the log. Like a node that starts, it lets the engine defer entries.
func (s *shard) replay() {
	s.engine.PutOff(uint64(len(s.log)), 1)
	for i := s.engine.AppliedIndex(); i < uint64(len(s.log)); i++ {
		s.replica.BeforeApply(i+1, s.term)
		s.must(s.engine.Apply(i+1, 1, s.log[i], nil))
		if s.random.IntN(16) == 0 {
			synctest.Wait() // the indexer sees an intermediate state
		}
	}
	s.must(s.engine.Settle())
}

func (s *shard) close() {
	if s.engine != nil {
		s.replica.Close()
		s.must(s.engine.Close())
		s.engine = nil
	}
}

func (s *shard) restart() {
	s.close()
	s.open(s.disk)
}

// crashImage returns what a crash would leave of the disk.
func (s *shard) crashImage(keptPercent int, seed uint64) *vfs.MemFS {
	s.linkMu.Lock()
	defer s.linkMu.Unlock()
	return crashtest.Left(s.disk, keptPercent, seed, 0)
}

// crash restarts the shard without the data that it has not synced.
func (s *shard) crash() {
	image := s.crashImage(0, 0)
	s.close()
	s.open(image)
}

// setFault installs a function that is called before each file operation, and may fail it. nil removes the function.
func (s *shard) setFault(fault func(op errorfs.Op) error) {
	if fault == nil {
		s.fault.Store(nil)
	} else {
		s.fault.Store(&fault)
	}
}

// checkpoint returns the error of the indexes, which does not stop the checkpoint.
func (s *shard) checkpoint() error {
	c, err := s.engine.BeginCheckpoint()
	s.must(err)
	err = s.replica.BeforeCheckpoint(context.Background(), uint64(len(s.log)))
	s.must(c.Commit(uint64(len(s.log)), 1, nil, 0))
	return err
}

// evictFromMemory makes all keys cold.
func (s *shard) evictFromMemory() {
	s.must(s.checkpoint())
	s.engine.Keys().SetBudget(1)
	for s.engine.Keys().Upkeep() {
	}
	s.engine.Keys().SetBudget(0)
}

// reload discards the engine's memory, and restores it from the checkpoint and the log.
func (s *shard) reload() {
	synctest.Wait() // Reload is refused while the indexer reads a large value
	s.must(s.engine.Reload(func(from, to uint64, apply func(index, term uint64, entry []byte) error) (err error) {
		for i := from; i < to && err == nil; i++ {
			err = apply(i+1, 1, s.log[i])
		}
		return err
	}))
}

// install brings the shard to the end of the log with a snapshot of another replica.
func (s *shard) install() {
	leader := s.openEngine(vfs.NewMem(), s.random.Uint64())
	for i, entry := range s.log {
		s.must(leader.Apply(uint64(i+1), 1, entry, nil))
	}
	c, err := leader.BeginCheckpoint()
	s.must(err)
	s.must(c.Commit(uint64(len(s.log)), 1, nil, 0))
	v, err := leader.Store().View()
	s.must(err)
	r, err := s.engine.Store().NewReplacement()
	s.must(err)
	meta, _ := v.Meta()
	s.must(errors.Join(v.Records(r.Add), r.Finish(meta), s.engine.Install(context.Background(), r), r.Abort(), v.Close(), leader.Close()))
}

// replies collects the strings, numbers and errors of a reply, without its structure.
type replies struct {
	reply.Writer
	values []string
}

func (r *replies) Bulk(b []byte)          { r.BulkString(string(b)) }
func (r *replies) BulkString(text string) { r.values = append(r.values, text) }
func (r *replies) Simple(text string)     { r.BulkString(text) }
func (r *replies) Error(text string)      { r.BulkString("-" + text) }
func (r *replies) Int(n int64)            { r.BulkString(fmt.Sprint(n)) }
func (r *replies) Begin(int) reply.Writer { return r }
func (r *replies) End(int)                {}

func toArgs(words ...string) (args [][]byte) {
	for _, word := range words {
		args = append(args, []byte(word))
	}
	return args
}

// appendEntry adds a command to the log without applying it.
func (s *shard) appendEntry(db int, args [][]byte) *engine.Batch {
	b, desc := &engine.Batch{}, command.Lookup(args[0])
	b.AddWrite(desc, db, desc.Logged(args))
	s.log = append(s.log, slices.Clone(b.Seal(engine.Header{Clock: s.clock, Seed: 7})))
	return b
}

// apply logs and applies a command, and returns its reply.
func (s *shard) apply(db int, args [][]byte) string {
	b, out := s.appendEntry(db, args), &replies{Writer: reply.Discard}
	b.Replies = out
	s.replica.BeforeApply(uint64(len(s.log)), s.term)
	s.must(s.engine.Apply(uint64(len(s.log)), 1, s.log[len(s.log)-1], b))
	return strings.Join(out.values, " ")
}

// do applies a command that must succeed.
func (s *shard) do(words ...string) {
	s.t.Helper()
	if got := s.apply(0, toArgs(words...)); strings.HasPrefix(got, "-") {
		s.t.Fatalf("%.40q: %s", words, got)
	}
}

// read runs a read-only command as of the time now, even on a frozen slot.
func (s *shard) read(now int64, words ...string) []string {
	args, out := toArgs(words...), &replies{Writer: reply.Discard}
	desc, keys := command.Lookup(args[0]), []keyspace.Key{{Key: args[1]}}
	s.must(s.engine.Keys().DetachPast(keys, words[0] == "KEYS", 0, now, 1, func(tx *keyspace.Tx) { desc.Run(tx, args, out) }))
	return out.values
}

// createCommand returns the logged form of FT.CREATE with the given arguments.
func createCommand(arguments string) []string {
	words := strings.Fields(arguments)
	return []string{command.CreateIndex, words[0], string(schema.Encode(toArgs(words...)))}
}

func (s *shard) create(arguments string) { s.do(createCommand(arguments)...) }

func (s *shard) newBudget() *budget.Budget {
	return budget.New(&s.pool, time.Now().Add(queryTimeout), nil)
}

// start begins a query at the time of the shard's clock.
func (s *shard) start(name string, q Query, allowed Permissions, b *budget.Budget) (*Results, error) {
	q.Dialect, q.Slop = max(q.Dialect, 2), -1
	return s.replica.Search(name, &q, allowed, func() int64 { return s.clock }, b)
}

func readAll(r *Results) (all []Hit, err error) {
	for more := true; more && err == nil; {
		var hits []Hit
		hits, more, err = r.Next()
		all = append(all, hits...)
	}
	return all, err
}

// search runs a query to its end.
func (s *shard) search(name string, q Query, allowed Permissions) (hits []Hit, total int, err error) {
	b := s.newBudget()
	defer b.Release()
	r, err := s.start(name, q, allowed, b)
	if err != nil {
		return nil, 0, err
	}
	defer r.Close()
	hits, err = readAll(r)
	return hits, r.Total, err
}

func keysOf(hits []Hit) (keys []string) {
	for _, hit := range hits {
		keys = append(keys, hit.Key)
	}
	return keys
}

// wantTotal checks the number of documents that match a query.
func (s *shard) wantTotal(name, text string, want int) {
	s.t.Helper()
	if hits, total, err := s.search(name, Query{Text: text, Limit: -1}, nil); err != nil || total != want || len(hits) != want {
		s.t.Fatalf("%s: got %d hits, a total of %d and the error %v, want %d hits", text, len(hits), total, err, want)
	}
}

func (s *shard) wantRebuilds(want int32) {
	s.t.Helper()
	if got := s.rebuilds.Load(); got != want {
		s.t.Fatalf("got %d rebuilds, want %d; the last one: %v", got, want, s.rebuilds.lastMessage.Load())
	}
}
