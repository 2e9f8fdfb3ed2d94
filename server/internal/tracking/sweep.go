package tracking

import "slices"

// A client has no list of its tracked keys, so they stay in the table when it disconnects or turns tracking off. The table is sampled on
// each tick, and swept once such entries are a considerable part of it.

const (
	sampledItems    = 64
	departedDivisor = 8   // of the sample
	sweptPerLock    = 256 // pairs of a key and a client
)

// hasDeparted reports whether the client gets no invalidations.
func (c *registration) hasDeparted() bool { return c.isOff.Load() }

// StartSweepIfDue samples one stripe. It also shrinks a table whose limit has been lowered. One loop calls it on each tick.
// start must run its argument on another goroutine, and ending reports whether that should stop.
func (t *Table) StartSweepIfDue(start func(func()), ending func() bool) {
	if t.keys.Load() == 0 || t.isSweeping.Load() {
		return
	}
	t.lastSampled = (t.lastSampled + 1) % stripeCount
	needsSweep := t.stripes[t.lastSampled].needsSweep()
	if !needsSweep && !t.isFull() {
		return
	}
	t.isSweeping.Store(true)
	start(func() {
		defer t.isSweeping.Store(false)
		for i := 0; needsSweep && i < stripeCount && !ending(); i++ {
			t.sweep(&t.stripes[i])
		}
		t.shed()
	})
}

func (s *stripe) needsSweep() bool {
	s.Lock()
	defer s.Unlock()
	items, departed := 0, 0
	for _, list := range s.keys { // from a random key on
		for _, c := range list {
			if c.hasDeparted() {
				departed++
			}
		}
		items += len(list)
		if items >= sampledItems {
			break
		}
	}
	return departed > items/departedDivisor
}

// sweep removes the departed clients from a stripe. It releases the lock regularly, because Apply waits for it.
func (t *Table) sweep(s *stripe) {
	s.Lock()
	keys := make([]string, 0, len(s.keys))
	for key := range s.keys {
		keys = append(keys, key)
	}
	s.Unlock()
	for len(keys) > 0 {
		keys = t.sweepSome(s, keys)
	}
}

// sweepSome sweeps the first of the keys, and returns the others.
func (t *Table) sweepSome(s *stripe, keys []string) (rest []string) {
	s.Lock()
	defer s.Unlock()
	for items := 0; items < sweptPerLock && len(keys) > 0; keys = keys[1:] {
		old := s.keys[keys[0]]
		items += max(len(old), 1)
		if kept := slices.DeleteFunc(old, (*registration).hasDeparted); len(kept) < len(old) {
			t.replaceLocked(s, keys[0], old, slices.Clone(kept)) // without the spare capacity
		}
	}
	return keys
}
