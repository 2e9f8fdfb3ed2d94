package keyspace

import (
	"cmp"
	"math"
	"slices"

	"github.com/larder-db/larder/engine/store"
)

// A volatile policy evicts only keys with a TTL. If those are rare, a sample of consecutive keys has too few of them to tell old
// from new. The hand then takes their positions from the expiry index, and moves through that list instead of all keys. If the
// index is the longer read, it enlarges its sample instead. The records that a plan reads therefore grow only with the square
// root of the number of keys.

const (
	// minSampledCandidates is the number of evictable keys that a sample should have.
	minSampledCandidates = 256
	maxSampleRuns        = 1024
	// maxIndexRecords bounds the records of the expiry index that one plan reads.
	maxIndexRecords = 1 << 17
	indexStep       = 512
)

// timedKeys has the positions of the stored keys with a TTL, in order, by database. Some may be outdated.
type timedKeys struct {
	positions [Databases][]store.Position
	count     int
	sampled   int // positions that sampleTimedKeys has read
}

// sampleSize returns the number of runs of consecutive keys that a plan has to sample, and whether reading the expiry index is
// cheaper.
func (v *Victims) sampleSize() (runs int, prefersIndex bool) {
	v.ks.mu.RLock()
	defer v.ks.mu.RUnlock()
	var keys, candidates, indexed int64
	for db, sp := range v.ks.mu.dbs {
		indexed += sp.Timed() + sp.TimedFields()
		if db < Databases && v.covers(db) {
			keys += sp.Len()
			candidates += v.candidateCount(db)
		}
	}
	if candidates == 0 {
		return sampleRuns, false
	}
	records := minSampledCandidates * keys / candidates
	if records <= sampleRuns*coldRunLength {
		return sampleRuns, false
	}
	return int(min(records/coldRunLength, maxSampleRuns)), indexed <= min(records, maxIndexRecords)
}

// listTimedKeys reads the expiry index. It returns nil if that has too many records.
func (h *Hand) listTimedKeys() (*timedKeys, error) {
	v := h.victims
	databases := map[uint32]int{}
	v.ks.mu.RLock()
	for db, sp := range v.ks.mu.dbs[:Databases] {
		if v.candidateCount(db) > 0 {
			databases[sp.Number] = db
		}
	}
	v.ks.mu.RUnlock()

	t := new(timedKeys)
	var after store.DueKey
	for read := 0; ; read += indexStep {
		if read > maxIndexRecords {
			return nil, nil
		}
		records, err := v.ks.store.Due(math.MaxInt64, after, indexStep)
		if err != nil {
			return nil, err
		}
		for _, r := range records {
			if db, ok := databases[r.Namespace]; ok {
				t.positions[db] = append(t.positions[db], r.Position)
			}
		}
		if len(records) < indexStep {
			break
		}
		after = records[len(records)-1]
		h.reader.pause()
	}
	for db, list := range t.positions {
		slices.SortFunc(list, store.Position.Compare)
		t.positions[db] = slices.Compact(list)
		t.count += len(t.positions[db])
	}
	return t, nil
}

// sampleTimedKeys calls visit with runs of the listed keys: with all of them if they are few, and otherwise with evenly spaced ones.
func (h *Hand) sampleTimedKeys(t *timedKeys, visit func(db int, list []storedRecord)) error {
	stride := max(t.count/sampleRuns, coldRunLength)
	for db, positions := range t.positions {
		for part := range slices.Chunk(positions, stride) {
			n := max(len(part)*coldRunLength/stride, 1)
			from := int(h.victims.random() % uint64(len(part)-n+1))
			list, err := h.reader.readAt(h.victims.ks, db, part[from:from+n])
			if err != nil {
				return err
			}
			h.victims.ks.addNodeBytes(list)
			t.sampled += n
			visit(db, list)
		}
	}
	return nil
}

// listsMostCandidates reports whether t has most of the keys with a TTL, given how many of its sampled ones still exist. It lacks
// those that await their first checkpoint, so a hand that relied on it could leave only the keys in use to choose from.
func (v *Victims) listsMostCandidates(t *timedKeys, existing int) bool {
	v.ks.mu.RLock()
	defer v.ks.mu.RUnlock()
	var candidates int64
	for db := range Databases {
		candidates += v.candidateCount(db)
	}
	listed := int64(t.count) * int64(existing) / int64(max(t.sampled, 1))
	return listed >= candidates*3/4
}

// from returns up to n positions of a database, starting at the slot and hash of p.
func (t *timedKeys) from(db int, p store.Position, n int) []store.Position {
	list := t.positions[db]
	i, _ := slices.BinarySearchFunc(list, p, compareInNamespace)
	return list[i:min(i+n, len(list))]
}

func compareInNamespace(a, b store.Position) int {
	return cmp.Or(cmp.Compare(a.Slot, b.Slot), cmp.Compare(a.Hash, b.Hash))
}

// readAt is readForEviction for the keys at ascending positions of a database.
func (r *runReader) readAt(ks *Keyspace, db int, positions []store.Position) ([]storedRecord, error) {
	r.reset(len(positions))
	err := ks.store.HeadsAtEach(positions, func(i int, key []byte, head store.Head) error {
		return r.add(positions[i], key, head)
	})
	r.pause()
	slices.SortFunc(r.list, func(a, b storedRecord) int { return a.position.Compare(b.position) })
	notes, hasCold := ks.coldNotesOf(db)
	if err != nil || !hasCold {
		return r.list, err
	}
	lookups := make([]store.Lookup, len(r.list))
	for i, record := range r.list {
		lookups[i] = store.Lookup{Position: record.position, Key: record.key}
		lookups[i].Position.Namespace = notes
	}
	return r.list, ks.store.GetHeadBatch(lookups, func(i int, head store.Head) error {
		r.list[i].protected = isProtectingNote(head)
		return nil
	})
}
