package keyspace

import (
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
)

// filterStep is the number of stored keys that a filter build reads between two acquisitions of the lock.
const filterStep = 512

// SetFilterLimit lets the keyspace use up to maxBytes of the Go heap for filters of the cold keys (front/filter.go),
// and returns the memory in use for them. A limit of 0, the default, disables the filters.
func (ks *Keyspace) SetFilterLimit(maxBytes int64) (used int64) {
	ks.mu.Lock()
	defer ks.mu.Unlock()
	ks.store.SetExpectHits(maxBytes > ks.Stored())
	return ks.front.SetFilterLimit(maxBytes)
}

// NeedsFilters reports whether BuildFilter has work. It needs no lock.
func (ks *Keyspace) NeedsFilters() bool { return ks.memory.needsFilters.Load() }

// BuildFilter builds one of the filters that would save lookups of absent keys, from a scan of a 64th of a database's
// slots. It reports whether there was one to build. proceed is called between bounded steps, and ends the build by
// returning false.
func (ks *Keyspace) BuildFilter(proceed func() bool) (found bool, err error) {
	ks.mu.Lock()
	build, found := ks.front.BeginFilterBuild()
	ks.publishAndUnlock()
	if !found {
		return false, nil
	}
	complete, err := ks.scanForFilter(build, proceed)
	ks.mu.Lock()
	defer ks.mu.Unlock()
	ks.front.EndFilterBuild(build, complete)
	return true, err
}

// scanForFilter adds the stored keys of the build's slots to its filter, and reports whether it has added all of them.
func (ks *Keyspace) scanForFilter(build front.FilterBuild, proceed func() bool) (complete bool, err error) {
	bounds := store.InSlots(build.Space.Number, build.From, build.To)
	positions := make([]store.Position, 0, filterStep)
	for more := true; more; {
		positions, more = positions[:0], false
		if err := ks.store.ScanHeads(bounds, func(p store.Position, _ []byte, _ store.Head) bool {
			if more = len(positions) >= filterStep && p != positions[len(positions)-1]; more {
				bounds = bounds.From(p)
			} else {
				positions = append(positions, p)
			}
			return !more
		}); err != nil {
			return false, err
		}
		ks.mu.Lock()
		for _, p := range positions {
			ks.front.AddToFilter(build, p.Slot, p.Hash)
		}
		dropped := build.Space.Dead()
		ks.mu.Unlock()
		if dropped || !proceed() {
			return false, nil
		}
	}
	return true, nil
}
