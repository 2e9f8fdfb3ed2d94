package keyspace

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/test/long"
)

// chosen chooses and deletes victims until it has n, and returns their names in order.
func (h *testKeyspace) chosen(v *Victims, rule EvictionRule, n int) (names []string) {
	h.t.Helper()
	for empty := 0; len(names) < n && empty < 1000; empty++ {
		keys, exhausted, err := v.Choose(rule, 1<<40, n-len(names))
		if err != nil {
			h.t.Fatal(err)
		}
		if exhausted {
			break
		}
		h.write(func(tx *Tx) {
			for _, k := range keys {
				if !tx.Delete(k.DB, k.Key) {
					h.t.Fatalf("the chosen key %q does not exist", k.Key)
				}
			}
		})
		for _, k := range keys {
			empty = 0
			names = append(names, string(k.Key))
		}
	}
	return names
}

func newVictims(h *testKeyspace) *Victims {
	rng := rand.New(rand.NewPCG(5, 6))
	return h.NewVictims(rng.Uint64)
}

// populate writes n keys. Key i is last used at second i, and expires at expire(i).
func (h *testKeyspace) populate(n int, expire func(i int) int64) {
	h.t.Helper()
	for i := range n {
		h.SetRecencyClock(uint32(i))
		h.write(func(tx *Tx) {
			tx.Put(i%2, fmt.Appendf(nil, "k%d", i), Entry{Kind: value.String, Value: []byte("v"), Expire: expire(i)})
		})
	}
}

func never(int) int64 { return 0 }

func numberOf(name string) (i int) {
	if _, err := fmt.Sscanf(name, "k%d", &i); err != nil {
		panic(err)
	}
	return i
}

// When a tenth of the keys is evicted, most victims are among the keys that best match the rule.
func TestVictimsMatchRule(t *testing.T) {
	const n = 4000
	for _, c := range []struct {
		name     string
		rule     EvictionRule
		expected func(i int) bool
		share    float64
	}{
		{"lru", EvictionRule{LeastRecent, false, 5}, func(i int) bool { return i < n/5 }, 0.8},
		{"lru with 10 samples", EvictionRule{LeastRecent, false, 10}, func(i int) bool { return i < n/5 }, 0.95},
		{"lru with a TTL", EvictionRule{LeastRecent, true, 5}, func(i int) bool { return i%4 == 0 && i < n/5*4 }, 0.8},
		{"ttl", EvictionRule{SoonestDue, true, 5}, func(i int) bool { return i%4 == 0 && i > n/5 }, 0.8},
		{"random with a TTL", EvictionRule{AnyKey, true, 5}, func(i int) bool { return i%4 == 0 }, 1},
		{"random", EvictionRule{AnyKey, false, 5}, func(i int) bool { return i < n }, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := open(t, vfs.NewMem())
			defer h.close()
			h.populate(n, func(i int) int64 {
				if i%4 == 0 {
					return int64(1_000_000 - i)
				}
				return 0
			})
			h.SetRecencyClock(n)
			names := h.chosen(newVictims(h), c.rule, n/10)
			good := 0
			for _, name := range names {
				if c.expected(numberOf(name)) {
					good++
				}
			}
			if len(names) != n/10 || float64(good) < c.share*float64(len(names)) {
				t.Errorf("%d keys were chosen and %d match the rule, want %d and a share of %v", len(names), good, n/10, c.share)
			}
		})
	}
}

// Evicted keys stay in the front as tombstones until a checkpoint. If checkpoints lag, the tombstones outnumber the live
// keys, and must not take their place in the samples.
func TestTombstonesDoNotShrinkSamples(t *testing.T) {
	const live, entriesPerLiveKey = 1000, 10
	const n = live * entriesPerLiveKey
	h := open(t, vfs.NewMem())
	defer h.close()
	h.populate(n, never)
	h.checkpoint()
	h.write(func(tx *Tx) {
		for i := range n {
			if i%entriesPerLiveKey != 0 {
				tx.Delete(i%2, fmt.Appendf(nil, "k%d", i))
			}
		}
	})
	if got := h.Stats().Entries; got != n {
		t.Fatalf("the front has %d entries, want %d including the tombstones", got, n)
	}
	recent := 0
	names := h.chosen(newVictims(h), EvictionRule{Prefer: LeastRecent, Samples: 5}, live/4)
	for _, name := range names {
		if numberOf(name) >= n/2 {
			recent++
		}
	}
	if len(names) != live/4 || recent > live/100 {
		t.Errorf("%d of %d victims are in the recently used half, want at most %d of %d", recent, len(names), live/100, live/4)
	}
}

// Frequently used keys are kept, even if other keys were used more recently.
func TestLFUEvictsLeastFrequentFirst(t *testing.T) {
	const n = 2000
	h := open(t, vfs.NewMem())
	defer h.close()
	h.CountUses(true, front.LFU{LogFactor: 0, DecayMinutes: 1})
	h.populate(n, never)
	var tx Tx
	for i := range n / 2 {
		for range 10 {
			h.RLock()
			tx.Begin(h.Keyspace, Reading, 0, h.now, uint64(i))
			tx.Get(i%2, fmt.Appendf(nil, "k%d", i))
			h.RUnlock()
		}
	}
	h.write(func(tx *Tx) {
		if _, freq, ok := tx.Recency(0, []byte("k0")); !ok || freq != 10 { // 5 decayed to 0 in 33 minutes
			t.Errorf("k0 has the frequency %d (%t), want 10", freq, ok)
		}
	})
	frequent := 0
	for _, name := range h.chosen(newVictims(h), EvictionRule{LeastFrequent, false, 5}, n/4) {
		if numberOf(name) < n/2 {
			frequent++
		}
	}
	if frequent > n/40 {
		t.Errorf("%d frequently used keys were evicted, want at most %d", frequent, n/40)
	}
	h.SetRecencyClock(n + 20*60)
	h.write(func(tx *Tx) {
		if _, freq, ok := tx.Recency(0, []byte("k0")); ok && freq != 0 {
			t.Errorf("the frequency is %d after 20 minutes, want 0", freq)
		}
	})
}

// The few keys with a TTL are found among many without one. Afterwards, Choose reports that none are left.
func TestRareKeysWithTTLAreFound(t *testing.T) {
	const n = 30_000 / raceFactor
	h := open(t, vfs.NewMem())
	defer h.close()
	h.populate(n, func(i int) int64 {
		if i%(n/5) == 7 {
			return 1 << 40
		}
		return 0
	})
	v := newVictims(h)
	for _, p := range []Preference{LeastRecent, AnyKey, SoonestDue} {
		names := h.chosen(v, EvictionRule{p, true, 5}, 1)
		if len(names) != 1 || numberOf(names[0])%(n/5) != 7 {
			t.Fatalf("chose %q, want one key with a TTL", names)
		}
	}
	if names := h.chosen(v, EvictionRule{LeastFrequent, true, 5}, 10); len(names) != 2 {
		t.Fatalf("chose %q, want the last two keys with a TTL", names)
	}
	if keys, exhausted, err := v.Choose(EvictionRule{LeastRecent, true, 5}, 1, 1); err != nil || len(keys) > 0 || !exhausted {
		t.Errorf("Choose returned %v, %t, %v, want no keys and exhaustion", keys, exhausted, err)
	}
	if _, exhausted, err := v.Choose(EvictionRule{LeastRecent, false, 5}, 1, 1); err != nil || exhausted {
		t.Errorf("Choose without the TTL condition reported exhaustion or failed: %v", err)
	}
}

// With every preference, each key can eventually be evicted exactly once, whether it is resident or cold.
func TestAllKeysCanBeEvicted(t *testing.T) {
	n := long.Shrink(2000, 400)
	for _, p := range []Preference{LeastRecent, LeastFrequent, AnyKey, SoonestDue} {
		h := open(t, vfs.NewMem())
		h.populate(n, func(i int) int64 { return int64(1_000_000 + i%7) })
		h.checkpoint()
		h.reopen()
		for i := range n / 4 {
			h.want(fmt.Sprintf("k%d", i*2), "v")
		}
		v := newVictims(h)
		names := h.chosen(v, EvictionRule{p, p == SoonestDue, 5}, n/4)
		if len(names) != n/4 {
			t.Fatalf("preference %d: chose %d keys, want %d", p, len(names), n/4)
		}
		rest := h.chosen(v, EvictionRule{p, p == SoonestDue, 5}, 2*n)
		all := map[string]bool{}
		for _, name := range append(names, rest...) {
			all[name] = true
		}
		if len(all) != n || len(names)+len(rest) != n {
			t.Errorf("preference %d: chose %d and %d keys, want each of %d keys once", p, len(names), len(rest), n)
		}
		h.close()
	}
}

// All data is loaded into memory, for any distribution over slots and any number of concurrent loaders.
func TestLoadSome(t *testing.T) {
	for _, loaders := range []int{1, 3} {
		t.Run(fmt.Sprint(loaders), func(t *testing.T) { checkLoadAll(t, loaders) })
	}
}

func checkLoadAll(t *testing.T, loaders int) {
	t.Helper()
	h := open(t, vfs.NewMem())
	defer func() { h.close() }()
	const n = 3000
	for i := range n {
		h.set(fmt.Sprintf("k%d", i), "v", 0)
		h.set(fmt.Sprintf("{big}%d", i), strings.Repeat("v", i%100), 0)
	}
	h.write(func(tx *Tx) { tx.SetNote(0, []byte("k2"), Note{Kind: Filled, Grace: 1000}) })
	h.checkpoint()
	h.reopen()
	h.set("k1", "new", 0)
	h.del("{big}7")
	if h.AllWarm() {
		t.Fatal("no data is cold after reopening")
	}
	var all sync.WaitGroup
	for first := range loaders {
		all.Go(func() {
			for db := range Databases {
				for at, more := first, true; more; {
					var err error
					if at, more, err = h.LoadEvery(db, at, loaders, func() {}); err != nil {
						t.Error(err)
						return
					}
				}
			}
		})
	}
	all.Wait()
	if !h.AllWarm() {
		t.Error("some data is still cold")
	}
	h.want("k1", "new")
	h.want("k2", "v")
	h.want("{big}99", strings.Repeat("v", 99))
	if _, ok := h.get("{big}7"); ok {
		t.Error("a deleted key has reappeared")
	}
	if s := h.Stats(); s.Keys[0] != 2*n-1 || s.Notes != 1 || s.Entries != 2*n+1 {
		t.Errorf("%d keys, %d notes and %d entries, want %d, 1 and %d", s.Keys[0], s.Notes, s.Entries, 2*n-1, 2*n+1)
	}
}

// A database may be flushed while it is being loaded.
func TestLoadSomeDuringFlush(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer func() { h.close() }()
	for range 20 {
		for i := range 300 {
			h.set(fmt.Sprintf("k%d", i), "v", 0)
		}
		h.checkpoint()
		h.reopen()
		ended := make(chan error)
		go func() {
			var err error
			for at, more := 0, true; more && err == nil; {
				at, more, err = h.LoadSome(0, at, func() { time.Sleep(100 * time.Microsecond) })
			}
			ended <- err
		}()
		time.Sleep(5 * time.Millisecond) // synchronizing instead would hide races from the race detector
		h.write(func(tx *Tx) { tx.Flush(0) })
		if err := <-ended; err != nil {
			t.Fatal(err)
		}
		if _, ok := h.get("k1"); ok || h.Stats().Keys[0] != 0 {
			t.Fatal("a flushed key has reappeared")
		}
	}
}

// When all data must stay in memory, slightly exceeding the budget evicts only tombstones.
func TestWholeKeepsCleanEntries(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.populate(2000, never)
	h.checkpoint()
	h.SetWhole(true)
	live := h.Stats().Live
	h.SetBudget(live)
	for range 100 {
		h.Upkeep()
	}
	if h.Stats().Entries != 2000 || !h.AllWarm() {
		t.Errorf("%d entries are left, want all 2000", h.Stats().Entries)
	}
	if used := h.Used(); used != live+live/12 {
		t.Errorf("%d bytes are used for %d live bytes, want a twelfth more", used, live)
	}
	h.SetBudget(live / 2)
	for h.Upkeep() {
	}
	if got := h.Stats().Live; got > live*3/4 || h.AllWarm() {
		t.Errorf("%d bytes are live under a budget of %d", got, live/2)
	}
	h.SetWhole(false)
	for h.Upkeep() {
	}
	if got := h.Stats().Live; got > live/2 {
		t.Errorf("%d bytes are live under a budget of %d", got, live/2)
	}
}

// Entries that change during a checkpoint use extra memory until it ends. Clean entries are not evicted to make up for that.
func TestWholeKeepsCleanEntriesDuringCheckpoint(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	const n = 1000
	value := strings.Repeat("v", 100)
	for i := range n {
		h.set(fmt.Sprint("clean", i), value, 0)
	}
	h.checkpoint()
	for i := range n {
		h.set(fmt.Sprint("dirty", i), value, 0)
	}
	h.SetWhole(true)
	h.SetBudget(h.Used())
	c, err := h.BeginCheckpoint()
	if err != nil {
		t.Fatal(err)
	}
	for i := range n {
		h.set(fmt.Sprint("dirty", i), value, 0)
	}
	if s := h.Stats(); withSlack(s.Live) <= softLimit(s.Budget) {
		t.Fatalf("%d bytes are live: the test does not put the front far over its budget", s.Live)
	}
	for range 1000 {
		h.Upkeep()
	}
	if s := h.Stats(); s.Entries != 2*n || !h.AllWarm() {
		t.Errorf("%d entries are left, want %d", s.Entries, 2*n)
	}
	h.index++
	if err := c.Commit(h.index, 1, nil, 0); err != nil {
		t.Fatal(err)
	}
}
