package keyspace

import (
	"errors"
	"sync/atomic"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
)

// The weight of a slot estimates its size before compression. The numbers of its keys and nodes are always known. MeasureSlots
// samples their average sizes in each slot, and the weights are then scaled to the size of their database. So a weight follows
// changes in the number of keys at once, and changes in their size with the next measurement.

const (
	// nodeWeight is the typical size of a node of a large collection, in bytes.
	nodeWeight = 3000
	// maxSlotSample is the number of records after which a measurement skips the rest of a slot.
	maxSlotSample = 1024
	// slotSampleStep is the number of records that one step of a measurement reads.
	slotSampleStep = 256
)

// slotAverages has the results of MeasureSlots for each database, or nil.
type slotAverages [Databases]atomic.Pointer[databaseAverages]

// databaseAverages is immutable.
type databaseAverages struct {
	namespace   uint32 // of the keys; it changes with FLUSHDB and SWAPDB
	keys, nodes []slotAverage
}

// slotAverage is the average size of a slot's records. Lists of them are sorted, and omit empty slots.
type slotAverage struct {
	slot  uint16
	bytes float32
}

// SlotWeightsIn estimates the size of each slot of some databases before compression. It assumes that the keys of slots that
// MeasureSlots has not seen have their database's average size. Importing and foreign slots have the weight 0. It does no I/O.
func (ks *Keyspace) SlotWeightsIn(databases DatabaseSet) []int64 {
	weights, scratch := make([]int64, SlotCount), make([]float64, SlotCount)
	for db := range Databases {
		if databases.Has(db) {
			ks.addSlotWeights(weights, scratch, db)
		}
	}
	return weights
}

// addSlotWeights adds the weights of a database and of its notes. It overwrites sizes.
func (ks *Keyspace) addSlotWeights(weights []int64, sizes []float64, db int) {
	ks.RLock()
	defer ks.RUnlock()
	for _, db := range []int{db, notesDB(db)} {
		if ks.mu.dbs[db].Len() == 0 {
			continue
		}
		scale, table := ks.estimateSlotsLocked(sizes, db), ks.SlotsOf(db)
		for slot, size := range sizes {
			if size > 0 && table.visible(uint16(slot)) {
				weights[slot] += max(int64(size*scale), 1)
			}
		}
	}
}

// estimateSlotsLocked stores the size of each slot of a database that has keys. It returns the factor that makes their sum
// equal to the size of the database, or 1 if that is unknown.
func (ks *Keyspace) estimateSlotsLocked(sizes []float64, db int) (scale float64) {
	sp := ks.mu.dbs[db]
	bytes, _ := sp.Size()
	perNode := int64(nodeWeight)
	if bytes > 0 {
		perNode = min(perNode, bytes/max(sp.Nodes.Len(), 1))
	}
	perKey := max((bytes-perNode*sp.Nodes.Len())/sp.Len(), 1)
	var measured databaseAverages
	if db < Databases {
		if m := ks.slotAverages[db].Load(); m != nil && m.namespace == sp.Number {
			measured = *m
		}
	}
	clear(sizes)
	sum := addSlotSizes(sizes, sp, measured.keys, float64(perKey))
	sum += addSlotSizes(sizes, sp.Nodes, measured.nodes, float64(perNode))
	if bytes == 0 || sum == 0 {
		return 1
	}
	return float64(bytes) / sum
}

// addSlotSizes adds the size of each slot of a namespace to sizes, and returns their sum. The records of slots without an average
// count with the size fallback.
func addSlotSizes(sizes []float64, sp *front.Space, averages []slotAverage, fallback float64) (sum float64) {
	if sp.Len() == 0 {
		return 0
	}
	for slot := range uint16(SlotCount) {
		average := fallback
		if len(averages) > 0 && averages[0].slot == slot {
			average, averages = float64(averages[0].bytes), averages[1:]
		}
		size := float64(average * float64(sp.SlotLen(slot)))
		sizes[slot] += size
		sum += size
	}
	return sum
}

// SlotKeys returns the number of keys in each slot of a database from first to last, including expired keys that have not been deleted
// yet. Importing and foreign slots have none. It does no I/O.
func (ks *Keyspace) SlotKeys(db, first, last int) []int64 {
	counts := make([]int64, last-first+1)
	ks.RLock()
	defer ks.RUnlock()
	sp, table := ks.mu.dbs[db], ks.SlotsOf(db)
	for i := range counts {
		if slot := uint16(first + i); table.visible(slot) {
			counts[i] = int64(sp.SlotLen(slot))
		}
	}
	return counts
}

// MeasureSlots samples the sizes of the records in each slot of a database, for SlotWeightsIn. It reads no value file, and loads
// no key. proceed is called between bounded steps, and abandons the work by returning false.
func (ks *Keyspace) MeasureSlots(db int, proceed func() bool) (err error) {
	ks.RLock()
	sp := ks.mu.dbs[db]
	keys, nodes := sp.Len(), sp.Nodes.Len()
	ks.RUnlock()
	if keys == 0 {
		ks.slotAverages[db].Store(nil)
		return nil
	}
	m := &databaseAverages{namespace: sp.Number}
	m.keys, err = ks.sampleSlots(func() *front.Space { return ks.mu.dbs[db] }, proceed)
	if err == nil && nodes > 0 {
		m.nodes, err = ks.sampleSlots(func() *front.Space { return ks.mu.dbs[db].Nodes }, proceed)
	}
	switch {
	case err == nil:
		ks.slotAverages[db].Store(m)
	case errors.Is(err, errAbandoned), errors.Is(err, store.ErrReplacing):
		return nil
	}
	return err
}

// sampleSlots returns the average size of the first records in each slot of a namespace. space is called under the lock.
func (ks *Keyspace) sampleSlots(space func() *front.Space, proceed func() bool) (averages []slotAverage, err error) {
	var tx Tx
	tx.Begin(ks, Detached, 0, 0, 0)
	tx.scanLists, tx.reusesBuffers = new(scanLists), true
	var sampled int // records of the last slot in averages
	for at := (front.Position{}); at.Slot < SlotCount; {
		if !proceed() {
			return nil, errAbandoned
		}
		var list []scannedEntry
		if list, at, err = tx.readRange(space, at.Slot, at.Hash, slotSampleStep, slotSampleStep, false); err != nil {
			return nil, err
		}
		for i := range list {
			r := &list[i]
			if r.absent {
				continue
			}
			if len(averages) == 0 || averages[len(averages)-1].slot != r.position.Slot {
				averages, sampled = append(averages, slotAverage{slot: r.position.Slot}), 0
			}
			sampled++
			last := &averages[len(averages)-1]
			last.bytes += (float32(front.DataBytes(len(r.key), int(r.valueBytes), r.entry.Expire)) - last.bytes) / float32(sampled)
		}
		if sampled >= maxSlotSample && averages[len(averages)-1].slot == at.Slot {
			at = front.Position{Slot: at.Slot + 1}
		}
	}
	return averages, nil
}
