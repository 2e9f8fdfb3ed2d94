package keyspace

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/test/long"
)

func proceed() bool { return true }

// resident reports whether a key is in the front.
func (h *testKeyspace) resident(key string) bool {
	h.RLock()
	defer h.RUnlock()
	l := h.front.Find(h.mu.dbs[0], Slot([]byte(key)), h.hash([]byte(key)), []byte(key))
	return l.Known()
}

// populateHot writes n keys, reads the first hot of them in several seconds, and returns the list of the hottest tenth.
func (h *testKeyspace) populateHot(n, hot int) HotList {
	for i := range n {
		h.set(fmt.Sprint("k", i), fmt.Sprint("v", i), 0)
	}
	for second := range uint32(5) {
		h.SetRecencyClock(1000 + second)
		for i := range hot {
			h.get(fmt.Sprint("k", i))
		}
	}
	return h.HotKeys(0.1, 1<<20, proceed)
}

// After a restart, LoadHot loads the hot keys and few others.
func TestHotKeysAreLoadedAgain(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer func() { h.close() }()
	const n, hot = 20_000, 1000
	h.set("long", strings.Repeat("long", 300_000), 0)
	list := h.populateHot(n, hot)
	h.checkpoint()
	h.reopen()

	h.set("k1", "new", 0)
	h.del("k2")
	examined := 0
	if err := h.LoadHot(list, proceed, func(n int) { examined += n }); err != nil {
		t.Fatal(err)
	}
	found := 0
	for i := range hot {
		if h.resident(fmt.Sprint("k", i)) {
			found++
		}
	}
	s := h.Stats()
	if found < hot*95/100 || s.Entries > n*12/100 || examined > n*12/100 {
		t.Errorf("%d of %d hot keys are resident among %d entries, and %d were examined; want 95%% of them and few others", found, hot, s.Entries, examined)
	}
	h.want("k1", "new")
	if _, ok := h.get("k2"); ok {
		t.Error("a deleted key has reappeared")
	}
	h.want("k3", "v3")
	if s.Keys[0] != n {
		t.Errorf("%d keys, want %d", s.Keys[0], n)
	}
	if !list.Whole() {
		t.Error("the list does not record that all data was resident")
	}
}

// Hot keys are loaded by direct lookups, whether their values are in the tables or in value files. An iterator would read
// ahead for each key.
func TestHotKeysAreLoadedByDirectLookups(t *testing.T) {
	h := &testKeyspace{t: t, fs: vfs.NewMem(), now: 1000, cache: store.NewCache(1 << 20)}
	defer h.cache.Close()
	h.open()
	defer func() { h.close() }()
	const keys = 600
	valueOf := func(i int) string { return strings.Repeat(fmt.Sprint(i%10), 1+i%2*15*i) }
	for i := range keys {
		h.set(fmt.Sprint("k", i), valueOf(i), 0)
	}
	list := h.HotKeys(1, 1<<20, proceed)
	h.checkpoint()
	h.reopen()
	h.store.SetIndexLimit(1 << 20)
	before := h.cache.LookupCounts().Direct
	if err := h.LoadHot(list, proceed, func(int) {}); err != nil {
		t.Fatal(err)
	}
	if direct := h.cache.LookupCounts().Direct - before; direct < keys {
		t.Errorf("got %d direct lookups, want at least %d", direct, keys)
	}
	for i := range keys {
		if key := fmt.Sprint("k", i); !h.resident(key) {
			t.Fatalf("%s is not in memory", key)
		} else {
			h.want(key, valueOf(i))
		}
	}
}

// The hot list includes the nodes of large values.
func TestHotNodesAreLoadedAgain(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer func() { h.close() }()
	h.set("long", strings.Repeat("long", 300_000), 0)
	h.set("other", "v", 0)
	list := h.HotKeys(1, 1<<20, proceed)
	h.checkpoint()
	h.reopen()
	if err := h.LoadHot(list, proceed, func(int) {}); err != nil {
		t.Fatal(err)
	}
	if s := h.Stats(); s.Entries != s.Keys[0]+s.Nodes || s.Nodes == 0 {
		t.Errorf("%d entries for %d keys and %d nodes, want all of them resident", s.Entries, s.Keys[0], s.Nodes)
	}
}

// The hot list and the loaded data stay within their limits.
func TestHotKeysAreBounded(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer func() { h.close() }()
	h.populateHot(20_000, 20_000)
	if n := h.HotKeys(1, 500, proceed).Len(); n > 600 || n < 400 {
		t.Errorf("%d entries are listed, want about 500", n)
	}
	if h.HotKeys(1, 500, func() bool { return false }) != nil {
		t.Error("HotKeys returned a list although it was cancelled")
	}
	list := h.HotKeys(1, 1<<20, proceed)
	h.checkpoint()
	h.reopen()
	h.SetBudget(512 << 10)
	if err := h.LoadHot(list, proceed, func(int) {}); err != nil {
		t.Fatal(err)
	}
	if n := h.front.Resident(); n > 512<<10 {
		t.Errorf("%d bytes are resident, want at most 512 KiB", n)
	}
	steps := 0
	h.SetBudget(0)
	if err := h.LoadHot(list, func() bool { steps++; return steps < 3 }, func(int) {}); err != nil || steps != 3 {
		t.Errorf("LoadHot ran %d steps (%v), want it to stop at 3", steps, err)
	}
}

// A front that has only just been warmed up lists as many entries as a full one.
func TestQuickRestartsKeepTheList(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer func() { h.close() }()
	list := h.populateHot(20_000, 1000)
	first := list.Len()
	h.checkpoint()
	for range 3 {
		h.reopen()
		if err := h.LoadHot(list, proceed, func(int) {}); err != nil {
			t.Fatal(err)
		}
		list = h.HotKeys(0.1, 1<<20, proceed)
	}
	if n := list.Len(); n < first*9/10 || n > first*11/10 {
		t.Errorf("%d entries are listed, want about the original %d", n, first)
	}
}

// Foreign and damaged lists are rejected or harmless.
func TestForeignHotLists(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer func() { h.close() }()
	list := h.populateHot(500, 100)
	h.checkpoint()
	foreign := append(HotList(nil), list...)
	foreign[0]++
	if err := h.LoadHot(foreign, proceed, func(int) {}); !errors.Is(err, ErrHotList) {
		t.Errorf("a list from another keyspace: got %v, want ErrHotList", err)
	}
	for i := range list {
		h.dropCleanEntries()
		if err := h.LoadHot(list[:i], proceed, func(int) {}); err != nil && !errors.Is(err, ErrHotList) {
			t.Fatalf("a list truncated to %d bytes: %v", i, err)
		}
		bad := append(HotList(nil), list...)
		bad[i] ^= 0xff
		if err := h.LoadHot(bad, proceed, func(int) {}); err != nil && !errors.Is(err, ErrHotList) {
			t.Fatalf("a list with byte %d inverted: %v", i, err)
		}
	}
	for i := range 500 {
		h.want(fmt.Sprint("k", i), fmt.Sprint("v", i))
	}
}

// Any bytes after the seed are either rejected, or load only existing keys.
func FuzzHotList(f *testing.F) {
	h := open(f, vfs.NewMem())
	f.Cleanup(func() { h.close() })
	f.Add([]byte(h.populateHot(500, 100)[8:]))
	f.Add([]byte{1, 0, 0, 0, 0, 5, 6, 0, 0, 0, 0, 64, 0, 0, 0, 0})
	h.checkpoint()
	f.Fuzz(func(t *testing.T, b []byte) {
		h.dropCleanEntries()
		if err := h.LoadHot(append(binary.LittleEndian.AppendUint64(nil, h.mu.seed), b...), proceed, func(int) {}); err != nil && !errors.Is(err, ErrHotList) {
			t.Fatal(err)
		}
		if s := h.Stats(); s.Keys[0] != 500 || s.Entries > 500 {
			t.Fatalf("%d keys and %d entries, want 500 and at most 500", s.Keys[0], s.Entries)
		}
	})
}

// Slots are not loaded whole if memory is short, because a key's neighbors would displace hotter keys.
func TestSlotsAreNotLoadedWholeIfMemoryIsShort(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer func() { h.close() }()
	const n = 3000
	for i := range n {
		h.set(fmt.Sprint("{slot}", i%900, i), strings.Repeat("v", 100), 0)
	}
	list := h.HotKeys(0.001, 1<<20, proceed)
	h.checkpoint()
	for _, c := range []struct {
		budget int64
		whole  bool
	}{{n * 400, true}, {n * 50, false}} {
		h.reopen()
		h.SetBudget(c.budget)
		if err := h.LoadHot(list, proceed, func(int) {}); err != nil {
			t.Fatal(err)
		}
		h.memory.avgEntrySize.Store(150)
		h.Measure()
		if got := !h.memory.exceedsBudget.Load(); got != c.whole {
			t.Errorf("budget %d: all data fits = %t, want %t", c.budget, got, c.whole)
		}
	}
}

// A follower loads the leader's hot keys, even if its front is full of other keys, and keeps them while others are loaded.
func TestFollowerLoadsLeadersHotKeys(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	h := open(t, vfs.NewMem())
	defer func() { h.close() }()
	const n, hot, budget = 20_000, 1000, 512 << 10
	list := h.populateHot(n, hot)
	h.checkpoint()
	h.dropCleanEntries()
	h.SetBudget(budget)
	h.memory.avgEntrySize.Store(80)
	h.Measure() // not all data fits, so keys are loaded individually
	churn := func(second uint32, to int) {
		h.SetRecencyClock(second)
		for i := hot; i < to; i++ {
			h.get(fmt.Sprint("k", i))
			h.Upkeep()
		}
	}
	residentHot := func() (found int) {
		for i := range hot {
			if h.resident(fmt.Sprint("k", i)) {
				found++
			}
		}
		return found
	}
	churn(2000, n)
	if residentHot() > 0 || h.Used() < budget*3/4 {
		t.Fatalf("the front is not full of other keys: %d of %d bytes are used", h.Used(), budget)
	}
	h.SetRecencyClock(2010)
	for range 2 { // they are already resident in the second pass
		if done, err := h.FollowHot(list, proceed, func(int) {}); !done || err != nil || residentHot() < hot*95/100 {
			t.Errorf("%d of %d hot keys are resident after FollowHot returned %t, %v; want 95%%", residentHot(), hot, done, err)
		}
	}
	if used := h.Used(); used > budget*11/10 {
		t.Errorf("%d bytes are used, want at most %d", used, budget*11/10)
	}
	churn(2011, 3*hot)
	if residentHot() < hot*9/10 {
		t.Errorf("%d of %d hot keys stayed resident, want 90%%", residentHot(), hot)
	}
	h.SetBudget(64 << 10)
	if _, err := h.FollowHot(list, proceed, func(int) {}); err != nil || h.Used() > 96<<10 {
		t.Errorf("a front with a budget of 64 KiB uses %d bytes (%v), want at most 96 KiB", h.Used(), err)
	}
	for i := range n {
		h.set(fmt.Sprint("k", i), "dirty", 0)
	}
	if done, err := h.FollowHot(list, proceed, func(int) {}); done || err != nil {
		t.Errorf("FollowHot on a front full of dirty keys returned %t, %v, want false", done, err)
	}
}

// A follower may install a snapshot while it loads hot keys. Records that were read from the old state must not be inserted.
func TestHotRecordsOfReplacedStateAreNotInserted(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer func() { h.close() }()
	h.set("k", "old", 0)
	h.checkpoint()
	h.dropCleanEntries()
	entry := hotEntry{part: uint32(Slot([]byte("k"))), Position: store.Position{Slot: Slot([]byte("k")), Hash: h.hash([]byte("k"))}}
	missing, _ := h.touchHot([]hotEntry{entry}, 5)
	var read hotRecords
	if err := h.store.GetBatch([]store.Lookup{{Position: missing[0].Position, Key: []byte("k")}}, func(i int, record []byte) error {
		read.add(i, []byte("k"), record)
		return nil
	}); err != nil || len(read.ends) != 1 {
		t.Fatalf("read %d records (%v), want 1", len(read.ends), err)
	}
	if err := h.Reload(func() error { return nil }); err != nil {
		t.Fatal(err)
	}
	h.set("k", "new", 0)
	h.checkpoint()
	h.dropCleanEntries()
	if late, _, err := h.insertHotRecords(missing, &read, 5); err != nil || len(late) != 1 {
		t.Fatalf("%d records must be read again (%v), want 1", len(late), err)
	}
	h.want("k", "new")
}

// After all data has been loaded, UseHot restores the ranking of the list's hottest entries.
func TestUseHotRestoresRanking(t *testing.T) {
	long.Costly(t, "loads 20 000 keys four times")
	h := open(t, vfs.NewMem())
	defer func() { h.close() }()
	const n, hot = 20_000, 1000
	list := h.populateHot(n, hot)
	h.checkpoint()
	listed := func() (found int) {
		again := h.HotKeys(0.05, 1<<20, proceed)
		h.checkpoint()
		h.reopen()
		if err := h.LoadHot(again, proceed, func(int) {}); err != nil {
			t.Fatal(err)
		}
		for i := range hot {
			if h.resident(fmt.Sprint("k", i)) {
				found++
			}
		}
		return found
	}
	for _, useHot := range []bool{false, true} {
		h.reopen()
		h.SetRecencyClock(2000)
		for at, more := 0, true; more; {
			var err error
			if at, more, err = h.LoadSome(0, at, func() {}); err != nil {
				t.Fatal(err)
			}
		}
		h.SetRecencyClock(2100) // loading takes time
		if useHot {
			if err := h.UseHot(list, proceed); err != nil {
				t.Fatal(err)
			}
		}
		if found := listed(); (found > hot/5) != useHot { // only the top eighth of the list is ranked above the rest
			t.Errorf("UseHot called: %t; %d of %d keys are hot again", useHot, found, hot)
		}
	}
}
