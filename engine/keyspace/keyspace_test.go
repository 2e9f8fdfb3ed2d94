package keyspace

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"go.uber.org/goleak"

	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/test/long"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// testKeyspace is a keyspace with its store and a clock.
type testKeyspace struct {
	*Keyspace
	t     testing.TB
	fs    vfs.FS
	cache *store.Cache // may be nil
	store *store.Store
	now   int64
	index uint64

	minValueSize int // see store.Options
}

func open(t testing.TB, fs vfs.FS) *testKeyspace {
	t.Helper()
	h := &testKeyspace{t: t, fs: fs, now: 1000}
	h.open()
	return h
}

func (h *testKeyspace) open() {
	h.t.Helper()
	var err error
	h.store, err = store.Open(store.Options{FS: h.fs, Dir: "db", Cache: h.cache, MinValueSize: h.minValueSize, Logger: slog.New(slog.NewTextHandler(io.Discard, nil))})
	if err != nil {
		h.t.Fatal(err)
	}
	h.Keyspace, err = Open(Options{Store: h.store, Random: func() uint64 { return 99 }, Reserve: 8 << 30})
	if err != nil {
		h.t.Fatal(err)
	}
	m, _ := h.store.Meta()
	h.index = m.Index
}

func (h *testKeyspace) close() {
	h.t.Helper()
	if err := errors.Join(h.Keyspace.Close(), h.store.Close()); err != nil {
		h.t.Fatal(err)
	}
}

func (h *testKeyspace) reopen() {
	h.t.Helper()
	h.close()
	h.open()
}

// write runs do as a log entry would.
func (h *testKeyspace) write(do func(tx *Tx)) {
	h.t.Helper()
	h.Lock()
	defer h.Unlock()
	var tx Tx
	tx.Begin(h.Keyspace, Writing, 0, h.Advance(h.now), 1)
	do(&tx)
	if tx.Err() != nil {
		h.t.Fatal(tx.Err())
	}
}

func (h *testKeyspace) set(key, val string, expire int64) {
	h.t.Helper()
	h.write(func(tx *Tx) { tx.Put(0, []byte(key), Entry{Kind: value.String, Value: []byte(val), Expire: expire}) })
}

func (h *testKeyspace) del(key string) {
	h.t.Helper()
	h.write(func(tx *Tx) { tx.Delete(0, []byte(key)) })
}

// get reads a key like a client: under the shared lock, or detached if the key is cold.
func (h *testKeyspace) get(key string) (val string, ok bool) {
	h.t.Helper()
	var tx Tx
	h.RLock()
	tx.Begin(h.Keyspace, Reading, 0, h.now, 1)
	e, ok := tx.Get(0, []byte(key))
	val = string(e.Value)
	h.RUnlock()
	if !tx.Cold() {
		return val, ok
	}
	_, err := h.Detach([]Key{{0, []byte(key)}}, false, 0, h.now, 1, func(tx *Tx) {
		e, ok = tx.Get(0, []byte(key))
		val = string(e.Value)
	})
	if err != nil {
		h.t.Fatal(err)
	}
	return val, ok
}

func (h *testKeyspace) want(key, want string) {
	h.t.Helper()
	if got, ok := h.get(key); !ok || got != want {
		h.t.Fatalf("%q is %.50q (%t), want %.50q", key, got, ok, want)
	}
}

func (h *testKeyspace) checkpoint() {
	h.t.Helper()
	c, err := h.BeginCheckpoint()
	if err != nil {
		h.t.Fatal(err)
	}
	h.index++
	if err := c.Commit(h.index, 1, nil, 0); err != nil {
		h.t.Fatal(err)
	}
}

func (h *testKeyspace) dropCleanEntries() {
	h.SetBudget(1)
	for h.Upkeep() {
	}
	h.SetBudget(0)
}

// blockingFS is a file system that, once armed, blocks the next read of a table.
type blockingFS struct {
	vfs.FS
	armed   atomic.Bool
	reached chan struct{}
	proceed chan struct{}
}

func newBlockingFS() *blockingFS {
	s := &blockingFS{reached: make(chan struct{}), proceed: make(chan struct{})}
	s.FS = errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt && strings.HasSuffix(op.Path, ".sst") && s.armed.CompareAndSwap(true, false) {
			s.reached <- struct{}{}
			<-s.proceed
		}
		return nil
	}))
	return s
}

// A fill has read its key, which then changes, is checkpointed and leaves the front. The fill must not insert its stale record.
func TestFillNeverInsertsStaleRecord(t *testing.T) {
	store := func(h *testKeyspace) { h.checkpoint(); h.dropCleanEntries() }
	flush := func(h *testKeyspace) {
		h.write(func(tx *Tx) { tx.Flush(0) })
		for h.Upkeep() { // until the namespace is freed
		}
	}
	for name, test := range map[string]struct {
		change  func(h *testKeyspace, key string)
		deleted bool
	}{
		"changed":            {func(h *testKeyspace, key string) { h.set(key, "new", 0) }, false},
		"changed, stored":    {func(h *testKeyspace, key string) { h.set(key, "new", 0); h.checkpoint() }, false},
		"changed, cold":      {func(h *testKeyspace, key string) { h.set(key, "new", 0); store(h) }, false},
		"deleted":            {func(h *testKeyspace, key string) { h.del(key) }, true},
		"deleted, stored":    {func(h *testKeyspace, key string) { h.del(key); h.checkpoint() }, true},
		"deleted, cold":      {func(h *testKeyspace, key string) { h.del(key); store(h) }, true},
		"flushed":            {func(h *testKeyspace, _ string) { flush(h) }, true},
		"flushed, set":       {func(h *testKeyspace, key string) { flush(h); h.set(key, "new", 0) }, false},
		"flushed, set, cold": {func(h *testKeyspace, key string) { flush(h); h.set(key, "new", 0); store(h) }, false},
		"reloaded, set":      {func(h *testKeyspace, key string) { reload(h); h.set(key, "new", 0) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			fs := newBlockingFS()
			h := open(t, fs)
			defer h.close()
			first := ""
			for i := range 300 { // several blocks of one slot
				key := fmt.Sprint("{s}", i)
				h.set(key, fmt.Sprintf("old%0100d", i), 0)
				if first == "" || h.hash([]byte(key)) < h.hash([]byte(first)) {
					first = key
				}
			}
			h.checkpoint()
			h.reopen() // empties the front and the block cache; the next line caches only the first block
			if _, found, err := h.store.Get(h.position(h.mu.dbs[0], []byte(first)), []byte(first), nil); err != nil || !found {
				t.Fatalf("Get returned %t, %v, want the record", found, err)
			}
			fs.armed.Store(true)
			h.Prefetch([]Key{{0, []byte(first)}})
			<-fs.reached
			test.change(h, first)
			close(fs.proceed)
			h.fills.batches.Wait()
			if err := h.Warm([]Key{{0, []byte(first)}}); err != nil {
				t.Fatal(err)
			}
			h.wantEntriesOnce()
			if strings.HasPrefix(name, "flushed") && h.Stats().Entries > 1 {
				t.Fatalf("%d entries were inserted into a dropped namespace", h.Stats().Entries)
			}
			if got, ok := h.get(first); ok == test.deleted || ok && got != "new" {
				t.Fatalf("%q is %.10q (exists: %t) after the fill, want the new state", first, got, ok)
			}
		})
	}
}

// wantEntriesOnce checks that no key is in the front twice.
func (h *testKeyspace) wantEntriesOnce() {
	h.t.Helper()
	visited := map[string]bool{}
	err := h.Each(func(_ *Tx, db int, key []byte, _ Entry) error {
		k := fmt.Sprint(db, string(key))
		if visited[k] {
			return fmt.Errorf("%q was visited twice", k)
		}
		visited[k] = true
		return nil
	})
	if err != nil {
		h.t.Fatal(err)
	}
	if n := h.Stats().Keys[0]; int64(len(visited)) != n {
		h.t.Fatalf("%d keys were visited, but Stats reports %d", len(visited), n)
	}
}

func reload(h *testKeyspace) {
	h.t.Helper()
	if err := h.Reload(func() error { return nil }); err != nil {
		h.t.Fatal(err)
	}
}

// A checkpoint that fails makes the server refuse writes, so it must wait for a reload instead.
func TestCheckpointWaitsForReload(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	for range 100 { // the scheduler decides whether the two calls overlap
		calling, begun := make(chan struct{}), make(chan error, 1)
		err := h.Reload(func() error {
			go func() {
				close(calling)
				c, err := h.BeginCheckpoint()
				if err == nil {
					c.Cancel()
				}
				begun <- err
			}()
			<-calling
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := <-begun; err != nil {
			t.Fatalf("BeginCheckpoint during Reload returned %v, want nil", err)
		}
	}
}

func TestReloadIsRefusedDuringCheckpoint(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.set("k", "v", 0)
	c, err := h.BeginCheckpoint()
	if err != nil {
		t.Fatal(err)
	}
	if err := h.Reload(func() error { return nil }); !errors.Is(err, ErrCheckpointing) {
		t.Fatalf("Reload returned %v, want ErrCheckpointing", err)
	}
	if _, err := h.BeginCheckpoint(); !errors.Is(err, ErrCheckpointing) {
		t.Fatalf("a second BeginCheckpoint returned %v, want ErrCheckpointing", err)
	}
	c.Cancel()
	h.want("k", "v")
	reload(h)
	if _, ok := h.get("k"); ok {
		t.Fatal("a key that is in no checkpoint survived Reload")
	}
}

// A durable checkpoint releases the lock between the steps that mark its entries clean. Writers may then change entries that it has not
// reached yet.
func TestCheckpointYieldsWhileCleaningEntries(t *testing.T) {
	const n = 8 * settleStep
	h := open(t, vfs.NewMem())
	defer h.close()
	for i := range n {
		h.set(strconv.Itoa(i), "old", 0)
	}
	c, err := h.BeginCheckpoint()
	if err != nil {
		t.Fatal(err)
	}
	pauses := 0
	c.Pace = func() {
		if m, _ := h.store.Meta(); m.Index != 1 {
			return
		}
		h.set(strconv.Itoa(pauses*settleStep/2), "new", 0)
		pauses++
	}
	if err := c.Commit(1, 1, nil, 0); err != nil {
		t.Fatal(err)
	}
	if pauses < n/settleStep/2 {
		t.Errorf("the checkpoint paused %d times, want at least %d", pauses, n/settleStep/2)
	}
	if got := h.Stats().DirtyKeys; got != int64(pauses) {
		t.Errorf("%d keys are dirty, want the %d that were set", got, pauses)
	}
	h.checkpoint()
	h.reopen()
	for i := range pauses {
		h.want(strconv.Itoa(i*settleStep/2), "new")
	}
	h.want(strconv.Itoa(n-1), "old")
}

// dueKeys calls Due often enough to cover all keys, and returns the expired ones.
func (h *testKeyspace) dueKeys() map[string]bool {
	h.t.Helper()
	found := map[string]bool{}
	for range 60 {
		keys, err := h.Due(h.now, 20, 50)
		if err != nil {
			h.t.Fatal(err)
		}
		for _, k := range keys {
			found[string(k.Key)] = true
		}
	}
	return found
}

func (h *testKeyspace) expire() (n int) {
	for k := range h.dueKeys() {
		h.write(func(tx *Tx) { tx.Peek(0, []byte(k)) }) // a write transaction deletes an expired key when it accesses it
		n++
	}
	return n
}

func TestDueFindsEveryKey(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	for i := range 300 {
		h.set(fmt.Sprint("timed", i), "v", int64(2000+i))
		h.set(fmt.Sprint("stays", i), "v", 0)
	}
	h.checkpoint()
	h.dropCleanEntries()
	for i := 300; i < 400; i++ {
		h.set(fmt.Sprint("timed", i), "v", int64(2000+i)) // only in the front
	}
	h.set("timed1", "no more", 0)
	h.del("timed2")
	h.set("timed3", "later", 9000)
	h.now = 2200 // keys 0 to 199 are due, except for three
	if n := h.expire(); n != 197 {
		t.Fatalf("%d keys are due, want 197", n)
	}
	h.checkpoint()
	h.dropCleanEntries()
	h.now = 2400 // the key with the deadline at 2399 is the last
	if n := h.expire(); n != 200 {
		t.Fatalf("%d keys are due, want 200", n)
	}
	if s := h.Stats(); s.Keys[0] != 302 || s.Timed[0] != 1 {
		t.Fatalf("%d keys and %d with a TTL, want 302 and 1", s.Keys[0], s.Timed[0])
	}
	h.dueKeys()
	h.checkpoint()
	if left, err := h.store.Due(1<<60, store.DueKey{}, 1000); err != nil || len(left) != 1 {
		t.Fatalf("%d index records are left (%v), want 1", len(left), err)
	}
}

// A single search finds an expired key among many live ones, whatever happened to the previous expired key.
func TestDueFindsKeyInOneSearch(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	for i := range 20000 {
		h.set(fmt.Sprint("lives", i), "v", 1_000_000+int64(i))
	}
	for i := range 5 {
		key := fmt.Sprint("short", i)
		h.set(key, "v", h.now+10)
		h.now += 11
		keys, err := h.Due(h.now, 100, 1<<16)
		if err != nil || len(keys) != 1 || string(keys[0].Key) != key {
			t.Fatalf("Due returned %v, want %s (%v)", keys, key, err)
		}
		switch i {
		case 0:
			h.del(key)
		case 1:
			h.checkpoint()
			h.del(key)
		default:
			h.write(func(tx *Tx) { tx.SetExpire(0, []byte(key), 0) })
		}
	}
}

// The search for expired keys reads the store and the front during concurrent checkpoints, without a deadlock.
func TestDueDuringCheckpoints(t *testing.T) {
	h := open(t, vfs.NewMem())
	for i := range 2000 {
		h.set(fmt.Sprint("timed", i), "v", int64(2000+i))
	}
	h.checkpoint()
	stop, searched := make(chan struct{}), make(chan error, 1)
	go func() {
		for {
			select {
			case <-stop:
				searched <- nil
				return
			default:
			}
			if _, err := h.Due(9000, 200, 50); err != nil {
				searched <- err
				return
			}
		}
	}()
	done := make(chan struct{})
	go func() {
		defer close(done)
		for range long.Shrink(300, 50) {
			h.checkpoint()
		}
		if err := h.Reload(func() error { return nil }); err != nil {
			t.Error(err)
		}
		close(stop)
		if err := <-searched; err != nil {
			t.Error(err)
		}
	}()
	select {
	case <-done:
		h.close()
	case <-time.After(time.Minute):
		t.Fatal("the search and a checkpoint are deadlocked")
	}
}

// A key that expires while it is dirty enters the index after a pass has gone beyond its deadline. It must not be trimmed.
func TestIndexTrimKeepsLateRecords(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.set("k", "v", 2000)
	h.now = 3000
	c, err := h.BeginCheckpoint()
	if err != nil {
		t.Fatal(err)
	}
	h.dueKeys()
	if err := c.Commit(1, 1, nil, 0); err != nil {
		t.Fatal(err)
	}
	h.index = 1
	h.checkpoint()
	h.dueKeys()
	h.checkpoint()
	h.dropCleanEntries()
	if due := h.dueKeys(); !due["k"] {
		t.Fatal("the expired key was not found")
	}
}

func (h *testKeyspace) scan(cursor uint64, count int, mode Mode) (keys []string, next uint64) {
	h.t.Helper()
	var tx Tx
	if mode == Riding {
		h.Lock()
		defer h.Unlock()
		tx.Begin(h.Keyspace, Riding, 0, h.now, 1)
		next = tx.Scan(0, cursor, count, func(key []byte, _ Entry) { keys = append(keys, string(key)) })
		if tx.Err() != nil {
			h.t.Fatal(tx.Err())
		}
		return keys, next
	}
	_, err := h.Detach(nil, false, 0, h.now, 1, func(tx *Tx) {
		next = tx.Scan(0, cursor, count, func(key []byte, _ Entry) { keys = append(keys, string(key)) })
	})
	if err != nil {
		h.t.Fatal(err)
	}
	return keys, next
}

// A key that exists throughout a scan is returned exactly once, whatever happens between the calls.
func TestScanReturnsEachKeyOnce(t *testing.T) {
	for _, tag := range []string{"", "{one slot}"} {
		h := open(t, vfs.NewMem())
		r := rand.New(rand.NewPCG(5, 5))
		n := long.Shrink(3000, 600) / raceFactor
		for i := range n {
			h.set(fmt.Sprint(tag, "stays", i), "v", 0)
			h.set(fmt.Sprint(tag, "comes and goes", i), "v", 0)
		}
		for round := range 3 {
			visited := map[string]int{}
			calls := 0
			for cursor := uint64(0); ; calls++ {
				keys, next := h.scan(cursor, 10, []Mode{Riding, Detached}[calls%2])
				for _, k := range keys {
					visited[k]++
				}
				if cursor = next; cursor == 0 {
					break
				}
				k := fmt.Sprint(tag, "comes and goes", r.IntN(n))
				switch r.IntN(40) {
				case 0:
					h.checkpoint()
				case 1:
					h.dropCleanEntries()
				case 2:
					h.checkpoint()
					h.reopen()
				case 3:
					if err := h.Warm([]Key{{0, fmt.Append(nil, tag, "stays", r.IntN(n))}}); err != nil {
						t.Fatal(err)
					}
				case 4, 5, 6, 7, 8:
					h.set(k, "again", 0)
				default:
					h.del(k)
				}
			}
			for i := range n {
				if k := fmt.Sprint(tag, "stays", i); visited[k] != 1 {
					t.Fatalf("round %d: %q was returned %d times, want once", round, k, visited[k])
				}
			}
			for k, times := range visited {
				if times > 1 && strings.Contains(k, "goes") && times > calls {
					t.Fatalf("%q was returned %d times", k, times)
				}
			}
		}
		h.close()
	}
}

// A scan step is bounded even if all keys are cold, and even if they are all in one slot.
func TestScanOfColdKeysIsBounded(t *testing.T) {
	for _, tag := range []string{"", "{one slot}"} {
		h := open(t, vfs.NewMem())
		const n = 5000
		for i := range n {
			h.set(fmt.Sprint(tag, i), strings.Repeat("v", 100), 0)
		}
		h.checkpoint()
		h.reopen()
		visited := 0
		for cursor := uint64(0); ; {
			keys, next := h.scan(cursor, 10, Detached)
			if len(keys) > 12 {
				t.Fatalf("a step returned %d keys, want at most 12", len(keys))
			}
			visited += len(keys)
			if cursor = next; cursor == 0 {
				break
			}
		}
		if visited != n {
			t.Fatalf("the scan returned %d keys, want %d", visited, n)
		}
		h.close()
	}
}

// Each sees a snapshot, despite concurrent changes.
func TestEachSeesSnapshot(t *testing.T) {
	for _, tag := range []string{"", "{one slot}"} {
		h := open(t, vfs.NewMem())
		r := rand.New(rand.NewPCG(6, 6))
		const n = 4000 / raceFactor
		key := func() string { return fmt.Sprint(tag, r.IntN(n)) }
		want := map[string]string{}
		for i := range 3 * n {
			k := key()
			want[k] = fmt.Sprint("value", i)
			h.set(k, want[k], 0)
			if i == n {
				h.checkpoint()
				h.dropCleanEntries()
			}
		}
		got := map[string]string{}
		err := h.Each(func(_ *Tx, _ int, key2 []byte, e Entry) error {
			if _, again := got[string(key2)]; again {
				t.Fatalf("%q was visited twice", key2)
			}
			got[string(key2)] = string(e.Value)
			h.set(key(), "later", 0)
			h.del(key())
			switch r.IntN(300) {
			case 0:
				h.checkpoint()
			case 1:
				h.dropCleanEntries()
			case 2:
				h.write(func(tx *Tx) { tx.Swap(0, 1) })
			case 3:
				h.write(func(tx *Tx) { tx.Flush(0) })
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		if len(got) != len(want) {
			t.Fatalf("%d keys, want %d", len(got), len(want))
		}
		for k, v := range want {
			if got[k] != v {
				t.Fatalf("%q is %q, want %q", k, got[k], v)
			}
		}
		h.close()
	}
}

func TestRandomKeyIsRoughlyEven(t *testing.T) {
	long.Test(t, "draws thousands of cold keys")
	for _, tag := range []string{"", "{one slot}"} {
		for _, cold := range []bool{false, true} {
			h := open(t, vfs.NewMem())
			n := 1000 / raceFactor
			draws := 8 * n
			for i := range n {
				h.set(fmt.Sprint(tag, i), "v", 0)
				h.set(fmt.Sprint(tag, "gone", i), "v", 0)
			}
			h.checkpoint()
			for i := range n {
				h.del(fmt.Sprint(tag, "gone", i))
			}
			if cold {
				h.checkpoint()
				h.reopen()
			}
			drawn := map[string]int{}
			h.Lock()
			var tx Tx
			tx.Begin(h.Keyspace, Riding, 0, h.now, 5)
			for range draws {
				key, ok := tx.RandomKey(0)
				if !ok {
					t.Fatal(tx.Err())
				}
				drawn[string(key)]++
			}
			h.Unlock()
			maxDraws := 0
			for k, c := range drawn {
				maxDraws = max(maxDraws, c)
				if strings.Contains(k, "gone") {
					t.Fatalf("RandomKey returned the deleted key %q", k)
				}
			}
			if len(drawn) < n*98/100 || maxDraws > 5*draws/n {
				t.Errorf("%q, cold %t: %d of %d keys in %d draws, one of them %d times", tag, cold, len(drawn), n, draws, maxDraws)
			}
			h.close()
		}
	}
}

// Detach reports an expired key to the caller, and does not run the read.
func TestDetachReportsExpiredKeys(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.set("k", "v", 2000)
	h.checkpoint()
	h.dropCleanEntries()
	ran := false
	for now, want := range map[int64]bool{2000: false, 2001: true} {
		due, err := h.Detach([]Key{{0, []byte("k")}}, false, 0, now, 1, func(*Tx) { ran = true })
		if err != nil || due != want || ran == want {
			t.Errorf("at %d: due %t, %v, ran %t; want due = %t, and a run only if not due", now, due, err, ran, want)
		}
		ran = false
	}
}

// If an expired key cannot be deleted, DetachPast treats it as absent and still reads the other keys, even if they are repeatedly evicted
// while being copied.
func TestDetachPastSkipsExpiredKeys(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.set("live", "v", 0)
	h.checkpoint()
	h.set("due", "v", 2000) // dirty, so it cannot be evicted
	h.SetBudget(1)
	stop := make(chan struct{})
	var joined sync.WaitGroup
	joined.Go(func() {
		for {
			select {
			case <-stop:
				return
			default:
				h.Upkeep()
			}
		}
	})
	defer joined.Wait()
	defer close(stop)
	for range 20_000 / long.RaceFactor {
		var live, due bool
		err := h.DetachPast([]Key{{0, []byte("due")}, {0, []byte("live")}}, false, 0, 2001, 1, func(tx *Tx) {
			_, due = tx.Get(0, []byte("due"))
			_, live = tx.Get(0, []byte("live"))
		})
		if err != nil || due || !live {
			t.Fatalf("found the expired key: %t, the live key: %t (%v); want only the live one", due, live, err)
		}
	}
}

// Eviction keeps the front within its budget, and all keys stay readable.
func TestBudgetIsKept(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	h := open(t, vfs.NewMem())
	defer h.close()
	const n, budget = 20_000, 1 << 20
	for i := range n {
		h.set(fmt.Sprint("key", i), fmt.Sprintf("%0200d", i), 0)
	}
	h.SetBudget(budget)
	for h.Upkeep() {
	}
	if s := h.Stats(); s.Entries < n {
		t.Fatalf("E3: dirty entries were evicted: %d of %d are left", s.Entries, n)
	}
	h.checkpoint()
	for i := range n {
		h.want(fmt.Sprint("key", i), fmt.Sprintf("%0200d", i))
		for i%50 == 0 && h.Upkeep() {
		}
	}
	for h.Upkeep() {
	}
	if s := h.Stats(); s.Live > budget || s.DirtyKeys != 0 || !s.Cold || s.Keys[0] != n {
		t.Fatalf("Stats() = %+v, want all %d keys, none dirty, within a budget of %d", s, n, budget)
	}
}

// Readers, a writer, eviction and checkpoints run concurrently. The values that a reader sees never go backward.
func TestConcurrentUse(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	const keys, writes = 500, 6000
	h.SetBudget(100_000)
	var done atomic.Bool
	var all sync.WaitGroup
	loop := func(step func(r *rand.Rand)) {
		r := rand.New(rand.NewPCG(rand.Uint64(), 1))
		all.Go(func() {
			for !done.Load() {
				step(r)
			}
		})
	}
	for range 2 {
		seen := map[string]int{}
		loop(func(r *rand.Rand) {
			k := fmt.Sprint("key", r.IntN(keys))
			if v, ok := h.get(k); ok {
				n, err := strconv.Atoi(strings.TrimLeft(v, "x"))
				if err != nil || n < seen[k] {
					t.Errorf("%q was %d and is %q", k, seen[k], v)
					done.Store(true)
				}
				seen[k] = n
			} else if seen[k] > 0 {
				t.Errorf("%q was %d and is now missing", k, seen[k])
				done.Store(true)
			}
		})
	}
	loop(func(*rand.Rand) { h.Upkeep() })
	loop(func(*rand.Rand) {
		c, err := h.BeginCheckpoint()
		if err != nil {
			t.Error(err)
			return
		}
		if h.index++; h.index%4 == 0 {
			c.Cancel()
		} else if err := c.Commit(h.index, 1, nil, 0); err != nil {
			t.Error(err)
		}
	})
	loop(func(*rand.Rand) {
		last := -1
		err := h.Each(func(_ *Tx, _ int, _ []byte, e Entry) error {
			n, err := strconv.Atoi(strings.TrimLeft(string(e.Value), "x"))
			last = max(last, n)
			return err
		})
		if err != nil {
			t.Error(err)
		}
		if _, err := h.Due(h.now, 10, 10); err != nil {
			t.Error(err)
		}
	})
	r := rand.New(rand.NewPCG(1, 1))
	for i := range writes {
		if done.Load() {
			break
		}
		k := []byte(fmt.Sprint("key", r.IntN(keys)))
		h.Prefetch([]Key{{0, k}})
		h.set(string(k), strings.Repeat("x", r.IntN(300))+fmt.Sprint(i+1), 0)
	}
	done.Store(true)
	all.Wait()
}

// The next successful checkpoint deletes a flushed namespace from the store.
func TestFlushedNamespaceLeavesTheStore(t *testing.T) {
	var full atomic.Bool
	h := open(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpCreate && full.Load() {
			return errorfs.ErrInjected
		}
		return nil
	})))
	defer h.close()
	h.set("k", "v", 0)
	h.checkpoint()
	h.write(func(tx *Tx) { tx.Flush(0) })
	for _, cancel := range []bool{true, false} {
		c, err := h.BeginCheckpoint()
		if err != nil {
			t.Fatal(err)
		}
		if cancel {
			c.Cancel()
			continue
		}
		full.Store(true)
		if err := c.Commit(2, 1, nil, 0); !errors.Is(err, errorfs.ErrInjected) {
			t.Fatalf("Commit on a full disk returned %v, want the injected error", err)
		}
		full.Store(false)
	}
	h.checkpoint()
	if left := h.storedKeyNames(); len(left) > 0 {
		t.Errorf("the store has %q, want no keys", left)
	}
}
