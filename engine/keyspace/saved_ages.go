package keyspace

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"github.com/larder-db/larder/engine/front"
)

// Only the front knows in which order keys were used. A node saves that order beside the list of hot keys, and passes it to new
// replicas. Like that list, it is not part of the replicated state. The encoding is the hash seed (8 bytes, little-endian),
// followed by a front.SavedUses.

var errForeignAges = errors.New("the saved ages of keys belong to another keyspace")

// RanksColdKeys reports whether the keyspace remembers the uses of keys that have left memory. It needs no lock.
func (ks *Keyspace) RanksColdKeys() bool {
	return ks.usage.hasAges.Load() || ks.usage.hasHistory.Load()
}

// SavedAges encodes the order in which all keys were used. If that takes more than about maxBytes, it omits the idlest keys. It calls
// pace every few dozen microseconds. It returns nil if pace returns false, or unless RanksColdKeys.
func (ks *Keyspace) SavedAges(maxBytes int64, pace func() bool) []byte {
	if !ks.RanksColdKeys() {
		return nil
	}
	stats, begun := ks.Stats(), ks.usage.clock.Load()
	stride := int(min(stats.Entries/hotSampleSize+1, front.Slots/16))
	var sample []uint32 // idle times
	if !ks.eachUsedKey(stride, pace, func(_ *front.Loc, use uint32) { sample = append(sample, idleAt(use, begun)) }) {
		return nil
	}
	slices.Sort(sample)
	var keys int64
	for _, n := range stats.Keys {
		keys += n
	}
	ks.mu.RLock()
	seed, saved := ks.mu.seed, ks.front.NewSavedUses(maxBytes, float64(len(sample)*stride)/float64(max(keys, 1)))
	ks.mu.RUnlock()
	if saved == nil {
		return nil
	}
	saved.Allocate()
	rank := ks.usage.evictionRank()
	for more := true; more; {
		ks.mu.RLock()
		more = ks.front.CopyColdUses(saved, rank)
		ks.mu.RUnlock()
		if !pace() {
			return nil
		}
	}
	if !ks.eachUsedKey(1, pace, func(l *front.Loc, use uint32) {
		idle := idleAt(use, begun)
		moreRecent, _ := slices.BinarySearch(sample, idle)
		saved.AddResident(l, front.WithFrequency(begun-idle, uint8(use)), float64(moreRecent)/float64(max(len(sample), 1)), rank)
	}) {
		return nil
	}
	return saved.Append(binary.LittleEndian.AppendUint64(nil, seed), ks.usage.clock.Load())
}

// idleAt is front.Idle for a word that may be up to an hour later than at.
func idleAt(use, at uint32) uint32 {
	const hour = 3600
	return max(front.Idle(use, at+hour), hour) - hour
}

// eachUsedKey calls visit for the resident keys of every stride-th slot that have been used since they were loaded. The location has
// only the namespace and the hash. It returns false if pace has stopped the scan.
func (ks *Keyspace) eachUsedKey(stride int, pace func() bool, visit func(l *front.Loc, use uint32)) bool {
	unchanged := func(use uint32) uint32 { return use }
	return ks.eachHot(stride, math.MaxUint32, unchanged, pace, func(part uint32, batch []front.Heat) {
		if isNodes(part) {
			return
		}
		var l front.Loc
		ks.mu.RLock()
		l.Space, l.Slot = ks.resolvePartLocked(part)
		ks.mu.RUnlock()
		for _, x := range batch {
			if !front.IsUnused(x.Rank) {
				l.Hash = x.Hash
				visit(&l, x.Rank)
			}
		}
	})
}

// AdoptAges ranks the cold keys, and those that have only been loaded, by a result of SavedAges.
func (ks *Keyspace) AdoptAges(b []byte) error {
	if len(b) < 8 || binary.LittleEndian.Uint64(b) != ks.Seed() {
		return errForeignAges
	}
	saved, err := front.ParseSavedUses(b[8:], ks.usage.clock.Load())
	if err != nil {
		return err
	}
	ks.mu.Lock()
	defer ks.mu.Unlock()
	ks.front.AdoptUses(saved)
	return nil
}
