package keyspace

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/larder-db/larder/engine/front"
)

// Only the front knows in which order keys were used. A node saves that order beside the list of hot keys, and passes it to new
// replicas. Like that list, it is not part of the replicated state. The encoding is the hash seed (8 bytes, little-endian),
// followed by a front.SavedUses.

var errForeignAges = errors.New("the saved ages of keys belong to another keyspace")

// SetRanking sets whether any policy evicts keys by their recency, and by their frequency. It needs no lock.
func (ks *Keyspace) SetRanking(byRecency, byFrequency bool) {
	ks.usage.ranksByRecency.Store(byRecency)
	ks.usage.ranksByFrequency.Store(byFrequency)
}

// RanksByUse reports whether SetRanking has named any order. It needs no lock.
func (ks *Keyspace) RanksByUse() bool {
	return ks.usage.ranksByRecency.Load() || ks.usage.ranksByFrequency.Load()
}

// SavedAges encodes the order in which all keys were used. If that takes more than about maxBytes, it omits the idlest keys. It calls
// pace every few dozen microseconds. It returns nil if pace returns false, or unless RanksByUse.
func (ks *Keyspace) SavedAges(maxBytes int64, pace func() bool) []byte {
	keys := int64(minHistoryKeys)
	for _, n := range ks.Stats().Keys {
		keys += n
	}
	var agesBytes, historyBytes int64
	if ks.usage.ranksByRecency.Load() {
		agesBytes = min(keys*front.AgeBytesPerKey, maxBytes)
	}
	if ks.usage.ranksByFrequency.Load() {
		historyBytes = min(keys*front.HistoryBytesPerKey, maxBytes)
	}
	if agesBytes+historyBytes == 0 {
		return nil
	}
	seed, saved := ks.Seed(), front.NewSavedUses(agesBytes, historyBytes)
	rank := ks.usage.evictionRank()
	for more := true; more; {
		ks.mu.RLock()
		more = ks.front.CopyColdUses(saved, rank)
		ks.mu.RUnlock()
		if !pace() {
			return nil
		}
	}
	if !ks.eachResidentKey(pace, func(l *front.Loc, use uint32) {
		if !front.IsUnused(use) {
			saved.AddResident(l, use, ks.usage.clock.Load(), rank)
		}
	}) {
		return nil
	}
	return saved.Append(binary.LittleEndian.AppendUint64(nil, seed), ks.usage.clock.Load())
}

// eachResidentKey calls visit for the keys in the front, without the lock. The location has only the namespace, the slot and the
// hash. It returns false if pace has stopped the scan.
func (ks *Keyspace) eachResidentKey(pace func() bool, visit func(l *front.Loc, use uint32)) bool {
	unchanged := func(use uint32) uint32 { return use }
	return ks.eachHot(1, math.MaxUint32, unchanged, pace, func(part uint32, batch []front.Heat) {
		if isNodes(part) {
			return
		}
		var l front.Loc
		ks.mu.RLock()
		l.Space, l.Slot = ks.resolvePartLocked(part)
		ks.mu.RUnlock()
		for _, x := range batch {
			l.Hash = x.Hash
			visit(&l, x.Rank)
		}
	})
}

// CanAdoptAges reports whether AdoptAges would cover all keys. If they must all be in memory, the front has no tables for cold keys,
// so they must have been loaded. It needs no lock.
func (ks *Keyspace) CanAdoptAges() bool {
	return ks.usage.hasAges.Load() || ks.usage.hasHistory.Load() || ks.AllWarm()
}

// AdoptAges ranks keys by a result of SavedAges, except those that have been used repeatedly since they were loaded. That includes
// keys that appear as new because the replica has written them while it caught up. pace is as for SavedAges.
func (ks *Keyspace) AdoptAges(b []byte, pace func() bool) error {
	if len(b) < 8 || binary.LittleEndian.Uint64(b) != ks.Seed() {
		return errForeignAges
	}
	saved, err := front.ParseSavedUses(b[8:], ks.usage.clock.Load())
	if err != nil {
		return err
	}
	ks.eachResidentKey(pace, func(at *front.Loc, own uint32) {
		if !front.IsUnused(own) && uint8(own) != front.NewFrequency {
			return
		}
		if use, ok := saved.UseOf(at); ok {
			ks.restoreUse(at, use)
		}
	})
	ks.mu.Lock()
	defer ks.mu.Unlock()
	ks.front.AdoptUses(saved)
	return nil
}

// restoreUse sets the recency word of a key from eachResidentKey, if that is still in the front.
func (ks *Keyspace) restoreUse(at *front.Loc, use uint32) {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	if at.Space.Dead() {
		return
	}
	if l := ks.front.At(at.Space, at.Slot, at.Hash); l.Known() {
		ks.front.Touch(&l, use)
	}
}
