package keyspace

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/store"
)

func goOn() bool { return true }

// resident says whether a key is in the front.
func (h *house) resident(key string) bool {
	h.RLock()
	defer h.RUnlock()
	l := h.front.Find(h.mu.dbs[0], Slot([]byte(key)), h.hash([]byte(key)), []byte(key))
	return l.Known()
}

// used has keys 0 to hot-1 of n used in a few different seconds, and lists what is hot: a tenth.
func (h *house) used(n, hot int) HotList {
	for i := range n {
		h.set(fmt.Sprint("k", i), fmt.Sprint("v", i), 0)
	}
	for second := range uint32(5) {
		h.SetRecencyClock(1000 + second)
		for i := range hot {
			h.get(fmt.Sprint("k", i))
		}
	}
	return h.HotKeys(0.1, 1<<20, goOn)
}

// TestHotKeysAreLoadedAgain, and few others.
func TestHotKeysAreLoadedAgain(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer func() { h.close() }()
	const n, hot = 20_000, 1000
	h.set("long", strings.Repeat("long", 300_000), 0)
	list := h.used(n, hot)
	h.checkpoint()
	h.reopen()

	h.set("k1", "new", 0)
	h.del("k2")
	looked := 0
	if err := h.LoadHot(list, goOn, func(n int) { looked += n }); err != nil {
		t.Fatal(err)
	}
	found := 0
	for i := range hot {
		if h.resident(fmt.Sprint("k", i)) {
			found++
		}
	}
	s := h.Stats()
	if found < hot*95/100 || s.Entries > n*12/100 || looked > n*12/100 {
		t.Errorf("%d of %d hot keys are in memory, and %d entries in all; %d were looked at", found, hot, s.Entries, looked)
	}
	h.want("k1", "new")
	if _, ok := h.get("k2"); ok {
		t.Error("what was deleted is there again")
	}
	h.want("k3", "v3")
	if s.Keys[0] != n {
		t.Errorf("%d keys", s.Keys[0])
	}
	if !list.Whole() {
		t.Error("the list does not say that all was in memory")
	}
}

// Hot keys are loaded by direct lookups, whether their values are in the tables or in value files. An iterator would read
// ahead for each key.
func TestHotKeysAreLoadedByDirectLookups(t *testing.T) {
	h := &house{t: t, fs: vfs.NewMem(), now: 1000, cache: store.NewCache(1 << 20)}
	defer h.cache.Close()
	h.open()
	defer func() { h.close() }()
	const keys = 600
	valueOf := func(i int) string { return strings.Repeat(fmt.Sprint(i%10), 1+i%2*15*i) }
	for i := range keys {
		h.set(fmt.Sprint("k", i), valueOf(i), 0)
	}
	list := h.HotKeys(1, 1<<20, goOn)
	h.checkpoint()
	h.reopen()
	h.store.SetIndexLimit(1 << 20)
	before := h.cache.LookupCounts().Direct
	if err := h.LoadHot(list, goOn, func(int) {}); err != nil {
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

// TestHotNodesAreLoadedAgain: what is used of a large value are its nodes.
func TestHotNodesAreLoadedAgain(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer func() { h.close() }()
	h.set("long", strings.Repeat("long", 300_000), 0)
	h.set("other", "v", 0)
	list := h.HotKeys(1, 1<<20, goOn)
	h.checkpoint()
	h.reopen()
	if err := h.LoadHot(list, goOn, func(int) {}); err != nil {
		t.Fatal(err)
	}
	if s := h.Stats(); s.Entries != s.Keys[0]+s.Nodes || s.Nodes == 0 {
		t.Errorf("%d entries of %d keys and %d nodes", s.Entries, s.Keys[0], s.Nodes)
	}
}

// TestHotKeysHaveTheirBounds: neither the list nor what is loaded grows beyond what was asked for.
func TestHotKeysHaveTheirBounds(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer func() { h.close() }()
	h.used(20_000, 20_000)
	if n := h.HotKeys(1, 500, goOn).Len(); n > 600 || n < 400 {
		t.Errorf("%d entries are listed, not about 500", n)
	}
	if h.HotKeys(1, 500, func() bool { return false }) != nil {
		t.Error("a list that was given up is there")
	}
	list := h.HotKeys(1, 1<<20, goOn)
	h.checkpoint()
	h.reopen()
	h.SetBudget(512 << 10)
	if err := h.LoadHot(list, goOn, func(int) {}); err != nil {
		t.Fatal(err)
	}
	if n := h.front.Resident(); n > 512<<10 {
		t.Errorf("%d bytes are in memory", n)
	}
	steps := 0
	h.SetBudget(0)
	if err := h.LoadHot(list, func() bool { steps++; return steps < 3 }, func(int) {}); err != nil || steps != 3 {
		t.Errorf("it went on for %d steps: %v", steps, err)
	}
}

// TestQuickRestartsKeepTheList: a front that has only just been warmed up again lists as much as a full one.
func TestQuickRestartsKeepTheList(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer func() { h.close() }()
	list := h.used(20_000, 1000)
	first := list.Len()
	h.checkpoint()
	for range 3 {
		h.reopen()
		if err := h.LoadHot(list, goOn, func(int) {}); err != nil {
			t.Fatal(err)
		}
		list = h.HotKeys(0.1, 1<<20, goOn)
	}
	if n := list.Len(); n < first*9/10 || n > first*11/10 {
		t.Errorf("%d entries are listed, at first %d", n, first)
	}
}

// TestForeignHotLists are refused, or do no harm.
func TestForeignHotLists(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer func() { h.close() }()
	list := h.used(500, 100)
	h.checkpoint()
	foreign := append(HotList(nil), list...)
	foreign[0]++
	if err := h.LoadHot(foreign, goOn, func(int) {}); !errors.Is(err, ErrHotList) {
		t.Errorf("a list of another key space: %v", err)
	}
	for i := range list {
		h.chill()
		if err := h.LoadHot(list[:i], goOn, func(int) {}); err != nil && !errors.Is(err, ErrHotList) {
			t.Fatalf("%d bytes of a list: %v", i, err)
		}
		bad := append(HotList(nil), list...)
		bad[i] ^= 0xff
		if err := h.LoadHot(bad, goOn, func(int) {}); err != nil && !errors.Is(err, ErrHotList) {
			t.Fatalf("byte %d of a list is another: %v", i, err)
		}
	}
	for i := range 500 {
		h.want(fmt.Sprint("k", i), fmt.Sprint("v", i))
	}
}

// FuzzHotList: any bytes behind the seed are refused, or load what is there.
func FuzzHotList(f *testing.F) {
	h := open(f, vfs.NewMem())
	f.Cleanup(func() { h.close() })
	f.Add([]byte(h.used(500, 100)[8:]))
	f.Add([]byte{1, 0, 0, 0, 0, 5, 6, 0, 0, 0, 0, 64, 0, 0, 0, 0})
	h.checkpoint()
	f.Fuzz(func(t *testing.T, b []byte) {
		h.chill()
		if err := h.LoadHot(append(binary.LittleEndian.AppendUint64(nil, h.mu.seed), b...), goOn, func(int) {}); err != nil && !errors.Is(err, ErrHotList) {
			t.Fatal(err)
		}
		if s := h.Stats(); s.Keys[0] != 500 || s.Entries > 500 {
			t.Fatalf("%d keys, %d entries", s.Keys[0], s.Entries)
		}
	})
}

// TestSlotsAreNotLoadedWholeWhereMemoryIsShort: the keys beside the one that is asked for would push out hotter ones.
func TestSlotsAreNotLoadedWholeWhereMemoryIsShort(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer func() { h.close() }()
	const n = 3000
	for i := range n {
		h.set(fmt.Sprint("{slot}", i%900, i), strings.Repeat("v", 100), 0)
	}
	list := h.HotKeys(0.001, 1<<20, goOn)
	h.checkpoint()
	for _, c := range []struct {
		budget int64
		whole  bool
	}{{n * 400, true}, {n * 50, false}} {
		h.reopen()
		h.SetBudget(c.budget)
		if err := h.LoadHot(list, goOn, func(int) {}); err != nil {
			t.Fatal(err)
		}
		h.memory.avgEntrySize.Store(150)
		h.Measure()
		if got := !h.memory.exceedsBudget.Load(); got != c.whole {
			t.Errorf("with %d bytes: everything fits: %t", c.budget, got)
		}
	}
}

// TestFollowersFrontHasWhatTheLeadersClientsUse, though it was full of other keys, and keeps it while others come.
func TestFollowersFrontHasWhatTheLeadersClientsUse(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer func() { h.close() }()
	const n, hot, budget = 20_000, 1000, 512 << 10
	list := h.used(n, hot)
	h.checkpoint()
	h.chill()
	h.SetBudget(budget)
	h.memory.avgEntrySize.Store(80)
	h.Measure() // not all data fits, so keys are loaded alone
	churn := func(second uint32, to int) {
		h.SetRecencyClock(second)
		for i := hot; i < to; i++ {
			h.get(fmt.Sprint("k", i))
			h.Upkeep()
		}
	}
	here := func() (found int) {
		for i := range hot {
			if h.resident(fmt.Sprint("k", i)) {
				found++
			}
		}
		return found
	}
	churn(2000, n)
	if here() > 0 || h.Used() < budget*3/4 {
		t.Fatalf("the front is not full of others: %d of %d bytes", h.Used(), budget)
	}
	h.SetRecencyClock(2010)
	for range 2 { // the second time they are there
		if done, err := h.FollowHot(list, goOn, func(int) {}); !done || err != nil || here() < hot*95/100 {
			t.Errorf("%d of %d are there: %t, %v", here(), hot, done, err)
		}
	}
	if used := h.Used(); used > budget*11/10 {
		t.Errorf("%d bytes are in use", used)
	}
	churn(2011, 3*hot)
	if here() < hot*9/10 {
		t.Errorf("%d of %d stay", here(), hot)
	}
	h.SetBudget(64 << 10)
	if _, err := h.FollowHot(list, goOn, func(int) {}); err != nil || h.Used() > 96<<10 {
		t.Errorf("a small front takes up %d bytes: %v", h.Used(), err)
	}
	for i := range n {
		h.set(fmt.Sprint("k", i), "dirty", 0)
	}
	if done, err := h.FollowHot(list, goOn, func(int) {}); done || err != nil {
		t.Errorf("there is no room before a checkpoint: %t, %v", done, err)
	}
}

// TestWhatWasReadOfAnotherStateIsNotEntered: a follower may be sent a snapshot while it loads what is hot.
func TestWhatWasReadOfAnotherStateIsNotEntered(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer func() { h.close() }()
	h.set("k", "old", 0)
	h.checkpoint()
	h.chill()
	place := hotEntry{part: uint32(Slot([]byte("k"))), Position: store.Position{Slot: Slot([]byte("k")), Hash: h.hash([]byte("k"))}}
	missing, _ := h.touchHot([]hotEntry{place}, 5)
	var read hotRecords
	if err := h.store.KeysAt([]store.Position{missing[0].Position}, func(i int, key, record []byte) error {
		read.add(i, key, record)
		return nil
	}); err != nil || len(read.ends) != 1 {
		t.Fatal(len(read.ends), err)
	}
	if err := h.Reload(func() error { return nil }); err != nil {
		t.Fatal(err)
	}
	h.set("k", "new", 0)
	h.checkpoint()
	h.chill()
	if late, _, err := h.insertHotRecords(missing, &read, 5); err != nil || len(late) != 1 {
		t.Fatalf("%d are to be read again: %v", len(late), err)
	}
	h.want("k", "new")
}

// TestWhatIsLoadedWholeIsHotAgain: of the entries that come with their slots, the hottest that the list names are known.
func TestWhatIsLoadedWholeIsHotAgain(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer func() { h.close() }()
	const n, hot = 20_000, 1000
	list := h.used(n, hot)
	h.checkpoint()
	listed := func() (found int) {
		again := h.HotKeys(0.05, 1<<20, goOn)
		h.checkpoint()
		h.reopen()
		if err := h.LoadHot(again, goOn, func(int) {}); err != nil {
			t.Fatal(err)
		}
		for i := range hot {
			if h.resident(fmt.Sprint("k", i)) {
				found++
			}
		}
		return found
	}
	for _, told := range []bool{false, true} {
		h.reopen()
		h.SetRecencyClock(2000)
		for at, more := 0, true; more; {
			var err error
			if at, more, err = h.LoadSome(0, at, func() {}); err != nil {
				t.Fatal(err)
			}
		}
		h.SetRecencyClock(2100) // loading takes a while
		if told {
			if err := h.UseHot(list, goOn); err != nil {
				t.Fatal(err)
			}
		}
		if found := listed(); (found > hot/5) != told { // an eighth of the list is told apart from the rest
			t.Errorf("told %t: %d of %d are hot again", told, found, hot)
		}
	}
}
