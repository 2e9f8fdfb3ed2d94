package front

import (
	"fmt"
	"testing"

	"github.com/larder-db/larder/engine/value"
)

func spreadSlot(key []byte) uint16 { return uint16(strongHash(key)) % Slots }

// fillNumbered adds the clean entries 0 to n-1.
func fillNumbered(t *testing.T, f *Front, sp *Space, n int, use func(i int) uint32) {
	t.Helper()
	for i := range n {
		l := locate(f, sp, number(i))
		if err := f.Fill(&l, Item{Kind: value.String, Value: make([]byte, 100)}, use(i)); err != nil {
			t.Fatal(err)
		}
	}
}

func evictDownTo(f *Front, entries int, rank func(use uint32) uint32) {
	for f.Stats().Entries > int64(entries) {
		f.Evict(1, 8, rank)
	}
}

func TestEvictKeepsRecentEntries(t *testing.T) {
	for name, c := range map[string]struct {
		entries int
		slot    func([]byte) uint16
	}{"one entry per slot": {200, spreadSlot}, "a few per slot": {40_000 / raceFactor, spreadSlot}, "one slot": {10_000, oneSlot}} {
		t.Run(name, func(t *testing.T) {
			f := newFront(t, strongHash, c.slot)
			sp := f.AddSpace(0, nil, 0)
			fillNumbered(t, f, sp, c.entries, func(i int) uint32 { return FreshUse(uint32(i)) })
			evictDownTo(f, c.entries/2, func(use uint32) uint32 { return Idle(use, uint32(c.entries)) })
			for i := c.entries * 3 / 4; i < c.entries; i++ {
				if l := locate(f, sp, number(i)); !l.Known() {
					t.Fatalf("half of %d entries were evicted, and entry %d, of the newest quarter, is among them", c.entries, i)
				}
			}
		})
	}
}

func TestEvictDropsPartOfEqualEntries(t *testing.T) {
	f := newFront(t, strongHash, oneSlot)
	fillNumbered(t, f, f.AddSpace(0, nil, 0), 300, func(int) uint32 { return FreshUse(1) })
	f.Evict(1, 1, func(use uint32) uint32 { return Idle(use, 1) })
	if left := f.Stats().Entries; left < 200 || left == 300 {
		t.Errorf("%d of 300 entries are left, want about three quarters", left)
	}
}

func TestHistory(t *testing.T) {
	const n = 30_000 / raceFactor
	for name, c := range map[string]struct {
		bytes int64
		from  int // the oldest entry that is expected
	}{"room for all": {n * HistoryBytesPerKey * 2, 0}, "the smallest": {1, n - 2000}} {
		t.Run(name, func(t *testing.T) {
			f := newFront(t, strongHash, spreadSlot)
			sp, other := f.AddSpace(0, nil, 0), f.AddSpace(1, nil, 0)
			f.SetHistorySize(c.bytes)
			fillNumbered(t, f, sp, n, func(i int) uint32 { return FreshUse(uint32(i)) })
			rank := func(use uint32) uint32 { return Idle(use, n) }
			evictDownTo(f, n/2, rank)
			f.SetHistorySize(c.bytes * 3 / 2)
			evictDownTo(f, 0, rank)
			forgotten := 0
			for i := c.from; i < n; i++ {
				l := locate(f, sp, number(i))
				if use, ok := f.PastUse(&l); !ok {
					forgotten++
				} else if use != FreshUse(uint32(i)) {
					t.Fatalf("entry %d: recency word %x, want %x", i, use, FreshUse(uint32(i)))
				}
				l = locate(f, other, number(i))
				if _, ok := f.PastUse(&l); ok {
					t.Fatalf("entry %d has a history in another namespace", i)
				}
			}
			if forgotten > (n-c.from)/50 {
				t.Errorf("%d of the newest %d entries are missing from the history, want at most a fiftieth", forgotten, n-c.from)
			}
			if got, limit := f.HistoryBytes(), max(c.bytes*3/2, historyParts*historyBucketSize); got == 0 || got > limit {
				t.Errorf("the history has %d bytes, want at most %d", got, limit)
			}
		})
	}
}

func TestVictimsThatChangeAreKept(t *testing.T) {
	const entries = 300
	f := newFront(t, strongHash, oneSlot)
	rank := func(use uint32) uint32 { return Idle(use, 2) }
	chooseInNewFront := func(v *Victims) *Space {
		f.Clear()
		sp := f.AddSpace(0, nil, 0)
		fillNumbered(t, f, sp, entries, func(int) uint32 { return FreshUse(1) })
		if f.ChooseVictims(v, 1<<20, 8, rank); v.Len() == 0 {
			t.Fatal("no victims were chosen")
		}
		return sp
	}
	var v Victims
	for name, change := range map[string]func(l *Loc) error{
		"used": func(l *Loc) error {
			f.Touch(l, FreshUse(2))
			return nil
		},
		"written": func(l *Loc) error {
			_, err := f.Grow(l, 100, value.Natural, f.Recency(l))
			return err
		},
	} {
		sp := chooseInNewFront(&v)
		for i := range entries {
			l := locate(f, sp, number(i))
			if err := change(&l); err != nil {
				t.Fatal(err)
			}
		}
		if freed := f.DropVictims(&v, rank); freed != 0 || f.Stats().Entries != entries {
			t.Errorf("%s: %d bytes were freed and %d entries are left, want 0 and %d", name, freed, f.Stats().Entries, entries)
		}
	}
	chooseInNewFront(&v)
	f.Clear()
	if freed := f.DropVictims(&v, rank); freed != 0 {
		t.Errorf("%d bytes were freed in an empty front", freed)
	}
}

// BenchmarkEvictAmongDirtyEntries measures the eviction of an entry from a front in which a load has left few clean ones.
func BenchmarkEvictAmongDirtyEntries(b *testing.B) {
	const entries = 1 << 20
	for _, percent := range []int{5, 25, 100} {
		b.Run(fmt.Sprint(percent, "% clean"), func(b *testing.B) {
			f, err := New(Options{Reserve: 8 << 30, Hash: strongHash, Slot: spreadSlot})
			if err != nil {
				b.Fatal(err)
			}
			defer f.Close()
			sp, it := f.AddSpace(0, nil, 0), Item{Kind: value.String, Value: make([]byte, 100)}
			next := 0
			add := func(insert func(*Loc, Item, uint32) error) {
				next++
				l := locate(f, sp, number(next))
				if err := insert(&l, it, FreshUse(uint32(next>>12))); err != nil {
					b.Fatal(err)
				}
			}
			for i := range entries {
				if i%100 < percent {
					add(f.Fill)
				} else {
					add(f.Put)
				}
			}
			rank := func(use uint32) uint32 { return Idle(use, uint32(next>>12)) }
			for b.Loop() {
				add(f.Fill)
				for f.Stats().Entries > entries {
					f.Evict(16<<10, 64, rank)
				}
			}
		})
	}
}
