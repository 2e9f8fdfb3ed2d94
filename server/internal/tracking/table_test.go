package tracking

import (
	"fmt"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/heapsize"
)

const manyEntries = 20_000

func trackedName(i int) []byte { return fmt.Appendf(nil, "user:profile:%020d", i) }

// read tracks the keys with the numbers from first up to end.
func (c *testConn) read(first, end int) {
	for i := first; i < end; i++ {
		c.readKey(string(trackedName(i)), false)
	}
}

func TestQueueIsBounded(t *testing.T) {
	h := newHost()
	c := h.track(Options{Broadcast: true})
	for i := range maxQueuedInvalidations + 1 {
		h.table.Invalidate(1, 0, trackedName(i), 0)
	}
	h.change(0, "last")
	c.expect(t, "invalidate _", "invalidate last")
}

// After the limit has been lowered, each new key evicts several old ones.
func TestTableShrinksToLoweredLimit(t *testing.T) {
	h := newHost()
	c := h.track(Options{})
	c.read(0, 5000)
	h.maxKeys = 1000
	c.read(5000, 6000)
	if _, keys, _, _ := h.table.Figures(); keys > 1100 {
		t.Errorf("the table has %d keys, want at most 1100", keys)
	}
}

func TestInvalidationIsRepeated(t *testing.T) {
	h, begun := newHost(), time.Unix(1, 0)
	c := h.track(Options{}, "k")
	h.table.RepeatLater(0, []byte("k"), begun)
	h.table.SendRepeats(begun.Add(repeatDelay))
	c.expect(t)
	h.table.SendRepeats(begun.Add(2 * repeatDelay))
	c.expect(t, "invalidate k")
}

// If the list of invalidations to repeat overflows, everything is invalidated instead, but not before the repeat is due.
func TestRepeatOverflowInvalidatesAllAfterDelay(t *testing.T) {
	h, begun := newHost(), time.Unix(1, 0)
	c := h.track(Options{})
	for range maxRepeats {
		h.table.RepeatLater(0, []byte("k"), begun.Add(-time.Millisecond))
	}
	h.table.RepeatLater(0, []byte("lost"), begun)
	h.table.SendRepeats(begun.Add(repeatDelay))
	c.expect(t)
	h.table.SendRepeats(begun.Add(2 * repeatDelay))
	c.expect(t, "invalidate _")
	h.table.SendRepeats(begun.Add(3 * repeatDelay))
	c.expect(t)
}

func TestKeyMemoryMatchesTheHeap(t *testing.T) {
	h := newHost()
	track := func(clients int) func() {
		return func() {
			for range clients {
				h.track(Options{}).read(0, manyEntries)
			}
		}
	}
	heapsize.Check(t, h.table.keyMemory.Bytes, track(1), track(10), func() {
		for i := range manyEntries {
			h.table.takeClients(0, trackedName(i), 0)
		}
	}, track(1), h.table.clear)
}

func TestShedKeysAreInvalidated(t *testing.T) {
	const limit, keys = 100 << 10, 5000
	h := newHost()
	h.table.limitMemory(2 * limit)
	clients := []*testConn{h.track(Options{}), h.track(Options{}), h.track(Options{})}
	for i := range clients {
		clients[len(clients)-1-i].read(0, keys)
	}
	if bytes := h.table.keyMemory.Bytes(); bytes > 2*limit || bytes < limit {
		t.Errorf("the table has %d bytes, want about %d", bytes, 2*limit)
	}
	h.table.limitMemory(limit)
	if bytes := h.table.keyMemory.Bytes(); bytes > limit || bytes < limit/2 {
		t.Errorf("the table has %d bytes after its limit was lowered, want about %d", bytes, limit)
	}
	for _, c := range clients {
		invalidated := map[string]bool{}
		for _, m := range c.take() {
			invalidated[words(m)] = true
		}
		for i := range keys {
			key := trackedName(i)
			if tracked := h.table.findKey(key, c.ID, false); tracked == invalidated["invalidate "+string(key)] {
				t.Fatalf("for client %d, key %d is tracked and invalidated: %v, want only one of them", c.ID, i, tracked)
			}
		}
	}
}

func TestSweepRemovesDepartedClients(t *testing.T) {
	h := newHost()
	stays, leaves := h.track(Options{}), h.track(Options{})
	stays.read(0, 1000)
	leaves.read(500, 2000)
	leaves.TurnOff()
	h.table.StartSweepIfDue(func(f func()) { f() }, func() bool { return false })
	if _, keys, items, _ := h.table.Figures(); keys != 1000 || items != 1000 {
		t.Errorf("%d keys and %d items remain, want 1000", keys, items)
	}
	stays.expect(t)
}

func TestPrefixMemoryMatchesTheHeap(t *testing.T) {
	var p prefixTable
	var prefixes []string
	heapsize.Check(t, p.memory.Bytes, func() {
		for i := range manyEntries {
			prefixes = append(prefixes, string(trackedName(i)))
		}
		p.add(prefixes, &registration{id: 1})
	}, func() {
		p.remove(prefixes, 1)
		prefixes = nil
	})
	if p.count.Load() != 0 || len(p.mu.lengths) != 0 {
		t.Errorf("%d prefixes with the lengths %v remain", p.count.Load(), p.mu.lengths)
	}
}
