package keyspace

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// A fill loads a cold key from the store into the front. It must never overwrite a newer entry, or insert a record that
// became stale while it was being read.
//
// Each slot has an epoch, which is incremented whenever one of its entries leaves the front. A fill saves the epoch and
// reads the store without the lock. It inserts the record only if the front still has no entry for the key and the
// epoch is unchanged. The record is then current: if a checkpoint had changed it in the meantime, the entry that the
// checkpoint wrote would still be resident, or its eviction would have incremented the epoch. A placeholder entry would
// give the same guarantee for one key, but the epoch covers a whole slot, as most fills do, and takes no memory.
//
// Batches of keys evict entries themselves, so within one slot they would keep invalidating each other. They also accept
// a record if no checkpoint has marked entries clean in the meantime: a changed entry cannot have been evicted then.
//
// If all data fits into memory, a fill loads the key's whole slot, which is one contiguous range of a few pages. The
// slot is then complete: a key without an entry in the front is known to be absent. But the values of a slot may be in
// many files, and are read one after the other while a client or Apply waits. So a fill gives up on a slot that is too
// large or too slow, and fills then load single keys for a while.

// SlotFill is the maximum number of stored keys in a slot that is loaded whole.
const SlotFill = 2048

const (
	maxSlotFillBytes = 4 << 20 // maximum size of a slot that is loaded whole
	maxSlotFillTime  = 10 * time.Millisecond
	// slotFillBackoff is the pause of slot fills after one has given up, as a multiple of the time that it has wasted.
	slotFillBackoff = 50
	maxFillAttempts = 8
)

// shouldFillSlot reports whether a miss should load the whole slot, given its number of stored keys. If the data does
// not fit into memory, the slot's other keys would only evict hotter ones.
func (ks *Keyspace) shouldFillSlot(stored uint32) bool {
	return stored <= SlotFill && !ks.memory.exceedsBudget.Load() && !ks.memory.slotFillsPaused.Load() && ks.HasRoom() &&
		int64(ks.fills.now()) >= ks.fills.slotsResumeAt.Load()
}

// PauseSlotFills sets whether a miss loads only its key, even if all data fits into memory. That is faster for a short
// burst of misses, and slower in the long run.
func (ks *Keyspace) PauseSlotFills(paused bool) { ks.memory.slotFillsPaused.Store(paused) }

// HasRoom reports whether the front has room for data that no client has requested. It needs no lock.
func (ks *Keyspace) HasRoom() bool {
	budget := ks.budget.Load()
	return budget == 0 || ks.front.Resident() < budget-budget/8
}

// maxFillsPerCall limits the fills that one caller starts at a time. A command may name a million cold keys.
const maxFillsPerCall = 1024

// AllWarm reports whether all keys are resident and there is no backlog. It needs no lock: keys become cold only
// through eviction or a reload, and a caller with a stale answer detects the cold key later.
func (ks *Keyspace) AllWarm() bool { return ks.front.AllComplete() && ks.backlog.Load() == nil }

// Prefetch starts loading the cold keys among keys, without waiting.
func (ks *Keyspace) Prefetch(keys []Key) { ks.prefetch(keys, false) }

// PrefetchForLog is Prefetch for the keys of a log entry, which precede those of clients.
func (ks *Keyspace) PrefetchForLog(keys []Key) { ks.prefetch(keys, true) }

func (ks *Keyspace) prefetch(keys []Key, urgent bool) {
	if ks.front.AllComplete() {
		return
	}
	var set ColdSet
	ks.mu.rLockDuringEntry()
	ks.CollectCold(&set, keys[:min(len(keys), maxFillsPerCall)])
	ks.mu.RUnlock()
	ks.startFetch(&set, classFor(&set, urgent), nil, nil)
}

// Warm applies the backlog of the keys' slots, loads the cold keys, and waits for them. They may be evicted again at
// any time.
func (ks *Keyspace) Warm(keys []Key) error { return ks.warm(keys, false) }

// WarmForLog is Warm for the keys of a log entry, which precede those of clients.
func (ks *Keyspace) WarmForLog(keys []Key) error { return ks.warm(keys, true) }

func (ks *Keyspace) warm(keys []Key, urgent bool) error {
	if err := ks.applyBacklog(keys); err != nil {
		return err
	}
	return ks.fetch(keys, urgent, diskTimer{})
}

// Fetch is like WarmForLog, but does not apply the backlog. The backlog itself uses it.
func (ks *Keyspace) Fetch(keys []Key) error { return ks.fetch(keys, true, diskTimer{}) }

func (ks *Keyspace) fetch(keys []Key, urgent bool, timer diskTimer) error {
	if ks.front.AllComplete() {
		return nil
	}
	for chunk := range slices.Chunk(keys, maxFillsPerCall) {
		if err := ks.fetchChunk(chunk, urgent, timer); err != nil {
			return err
		}
	}
	return nil
}

// fetchChunk loads the cold keys among keys, and retries as long as each attempt halves their number. It is not an
// error if some keys stay cold.
func (ks *Keyspace) fetchChunk(keys []Key, urgent bool, timer diskTimer) error {
	var set ColdSet
	for try, previous := 0, 0; try < maxFillAttempts; try++ {
		ks.mu.rLockDuringEntry()
		ks.CollectCold(&set, keys)
		ks.mu.RUnlock()
		cold := set.Len()
		if cold == 0 || try > 0 && cold > previous/2+1 { // done, or the keys evict each other
			break
		}
		if previous = cold; slices.ContainsFunc(set.entries, func(e coldEntry) bool { return e.wholeSlot }) {
			previous *= 2 // a fill that gives up on its slot loads only one key
		}
		began := ks.fills.now()
		err := ks.fetchAndWait(&set, urgent)
		if timer.observe(began); err != nil {
			return err
		}
	}
	return nil
}

// load synchronously loads the cold key or node at l, and updates l. The transaction holds the exclusive lock.
func (tx *Tx) load(l *front.Loc) error {
	record, found, err := tx.storedRecord(l)
	if err == nil {
		err = tx.ks.insertRecordLocked(l, record, found)
	}
	if err == nil {
		*l = tx.ks.front.Find(l.Space, l.Slot, l.Hash, l.Key)
	}
	return err
}

// noteWait records that the transaction has waited for the store since the given time. After a slow read, Apply admits
// readers at its next safe point or command.
func (tx *Tx) noteWait(began time.Duration) {
	tx.recentWaits.add(&tx.ks.fills, began)
	if tx.storeWaits++; !tx.ks.fills.wasSlow(began) {
		return
	}
	if tx.diskWaits++; tx.admitsReaders {
		tx.ks.admission.commands = admitInterval
		tx.pause.hasWaited, tx.pause.pointsLeft = true, 0
	}
}

// DiskWaits returns the number of slow reads for which the transaction has waited since Begin.
func (tx *Tx) DiskWaits() int { return tx.diskWaits }

// insertRecordLocked validates a store record and inserts it at l as a clean entry. If found is false, it inserts a
// tombstone. Nodes of deleted collections are skipped.
func (ks *Keyspace) insertRecordLocked(l *front.Loc, record []byte, found bool) error {
	return ks.insertRecordWithUseLocked(l, record, found, ks.filledUse())
}

// insertRecordWithUseLocked is insertRecordLocked with an explicit recency word.
func (ks *Keyspace) insertRecordWithUseLocked(l *front.Loc, record []byte, found bool, use uint32) error {
	it, err := checkRecord(l.Space, record, found)
	return ks.insertItemLocked(l, it, err, use)
}

// checkRecord decodes and validates a store record of a namespace. If found is false, it returns a tombstone.
func checkRecord(sp *front.Space, record []byte, found bool) (it front.Item, err error) {
	if !found {
		return front.Item{Tombstone: true}, nil
	}
	switch it, err = decodeRecord(record); {
	case err != nil:
	case sp.OfNodes():
		err = collection.CheckNode(it.Value)
	case it.Kind > value.String || it.Enc == value.Large:
		err = checkValue(it)
	}
	return it, err
}

// insertItemLocked inserts the result of checkRecord at l, or returns its error. Nodes of deleted collections and keys
// of dropped ranges are skipped.
func (ks *Keyspace) insertItemLocked(l *front.Loc, it front.Item, checkErr error, use uint32) error {
	if l.Space.OfNodes() && ks.isDeadNodeLocked(l.Space.Number, l.Slot, l.Hash) || ks.mu.drops.all.contains(storePosition(l)) {
		return nil
	}
	if checkErr != nil {
		return checkErr
	}
	return ks.front.Fill(l, it, use)
}

// fetchKey fills one key on the caller's goroutine. The key stays cold if the slot's epoch changes during every
// attempt.
func (ks *Keyspace) fetchKey(sp *front.Space, key []byte) error {
	slot, hash := ks.front.Place(sp, key)
	for range maxFillAttempts {
		ks.mu.rLockDuringEntry()
		epoch := sp.Epoch(slot)
		ks.mu.RUnlock()
		record, found, err := ks.store.Get(store.Position{Namespace: sp.Number, Slot: slot, Hash: hash}, key, nil)
		if err != nil {
			return err
		}
		if done, err := ks.withEpoch(sp, slot, epoch, func() error {
			l := ks.front.Find(sp, slot, hash, key)
			if l.Known() {
				return nil
			}
			return ks.insertRecordLocked(&l, record, found)
		}); done || err != nil {
			return err
		}
	}
	return nil
}

// withEpoch runs fn under the exclusive lock if the slot's epoch still equals epoch. done is false if the epoch has
// changed and the caller should retry. If the namespace has been dropped or the slot is pinned, done is true but fn is not called.
func (ks *Keyspace) withEpoch(sp *front.Space, slot uint16, epoch uint32, fn func() error) (done bool, err error) {
	ks.mu.lockDuringEntry()
	defer ks.publishAndUnlock()
	if sp.Dead() || ks.front.Pins().Protects(slot) {
		return true, nil
	}
	if sp.Epoch(slot) != epoch {
		return false, nil
	}
	return true, fn()
}

var errSlotTooCostly = errors.New("the slot is too large or too slow to be loaded whole")

// loadedSlot buffers the keys and store records of a slot, back to back.
type loadedSlot struct {
	bytes []byte
	keys  []slotKey
}

// slotKey holds the end offsets of one key and its record in loadedSlot.bytes.
type slotKey struct {
	hash              uint64
	keyEnd, recordEnd int
}

// maxPooledSlotBytes is the capacity up to which a loadedSlot is reused.
const maxPooledSlotBytes = 256 << 10

var loadedPool = sync.Pool{New: func() any { return new(loadedSlot) }}

func (x *loadedSlot) add(hash uint64, key, record []byte) {
	x.bytes = append(append(x.bytes, key...), record...)
	x.keys = append(x.keys, slotKey{hash, len(x.bytes) - len(record), len(x.bytes)})
}

// release returns the buffer to the pool, unless it has grown too large.
func (x *loadedSlot) release() {
	if cap(x.bytes) <= maxPooledSlotBytes {
		loadedPool.Put(x)
	}
}

// fetchSlot fills all keys of a slot. If the slot is too costly or has a corrupt record, it fills only the given key.
// The slot stays cold if its epoch changes during every attempt.
func (ks *Keyspace) fetchSlot(sp *front.Space, slot uint16, key []byte) error {
	x := loadedPool.Get().(*loadedSlot)
	defer x.release()
	for range maxFillAttempts {
		ks.mu.rLockDuringEntry()
		epoch := sp.Epoch(slot)
		ks.mu.RUnlock()
		x.bytes, x.keys = x.bytes[:0], x.keys[:0]
		begun := ks.fills.now()
		complete, err := ks.store.LoadSlot(sp.Number, slot, SlotFill, func(hash uint64, key, record []byte) error {
			if len(x.bytes)+len(key)+len(record) > maxSlotFillBytes || len(x.keys) > 0 && ks.fills.now()-begun > maxSlotFillTime {
				return errSlotTooCostly
			}
			x.add(hash, key, record)
			return nil
		})
		elapsed := ks.fills.now() - begun
		ks.fills.observe(1, len(x.bytes), elapsed)
		ks.fills.slotCost.observe(elapsed, ks.fills.workerLimit())
		if errors.Is(err, errSlotTooCostly) {
			ks.fills.slotCost.average.Store(0)
			ks.fills.slotsResumeAt.Store(int64(begun + slotFillBackoff*min(elapsed, 10*maxSlotFillTime)))
		}
		if err != nil || !complete { // too large or corrupt; the key itself may be readable
			return ks.fetchKey(sp, key)
		}
		done, err := ks.withEpoch(sp, slot, epoch, func() error { return ks.insertSlotLocked(sp, slot, x) })
		if err != nil { // a record is corrupt; the key itself may be intact
			return ks.fetchKey(sp, key)
		}
		if done {
			return nil
		}
	}
	return nil
}

// insertSlotLocked inserts all records of a slot that have no entry yet, and marks the slot complete.
func (ks *Keyspace) insertSlotLocked(sp *front.Space, slot uint16, x *loadedSlot) error {
	if err := ks.front.Reserve(sp, slot, len(x.keys)); err != nil {
		return err
	}
	if err := ks.insertLoadedLocked(sp, slot, x); err != nil {
		return err
	}
	ks.front.SetComplete(sp, slot)
	return nil
}

// insertLoadedLocked inserts the records of x that have no entry yet.
func (ks *Keyspace) insertLoadedLocked(sp *front.Space, slot uint16, x *loadedSlot) error {
	at := 0
	for _, k := range x.keys {
		key, record := x.bytes[at:k.keyEnd], x.bytes[k.keyEnd:k.recordEnd]
		at = k.recordEnd
		l := ks.front.Find(sp, slot, k.hash, key)
		if l.Known() {
			continue
		}
		if err := ks.insertRecordLocked(&l, record, true); err != nil {
			return err
		}
	}
	return nil
}

// expireFlag is set in the first byte of a store record that has an expiry time. The layout of a record is:
//
//	head    1 byte   kind of value (bits 0–3), encoding (bits 4–5), expireFlag (bit 6)
//	expire  8 bytes  little-endian Unix milliseconds; only with expireFlag
//	value   the remaining bytes
const expireFlag = store.LongHead

// appendRecord appends the store record of an item to b; see expireFlag for the layout.
func appendRecord(b []byte, it front.Item) []byte {
	head := byte(it.Kind) | byte(it.Enc)<<4
	if it.Expire != 0 {
		head |= expireFlag
	}
	b = append(b, head)
	if it.Expire != 0 {
		b = binary.LittleEndian.AppendUint64(b, uint64(it.Expire))
	}
	return append(b, it.Value...)
}

// recordHead returns a store record without its value.
func recordHead(record []byte) []byte {
	if record[0]&expireFlag != 0 {
		return record[:store.MaxHeadSize]
	}
	return record[:1]
}

// decodeRecord parses a store record. The item's Value aliases b.
func decodeRecord(b []byte) (it front.Item, err error) {
	if len(b) < 1 || b[0]&expireFlag != 0 && len(b) < 9 {
		return it, fmt.Errorf("%w: a record of %d bytes", ErrState, len(b))
	}
	it.Kind, it.Enc = value.Kind(b[0]&15), value.Encoding(b[0]>>4&3)
	timed := b[0]&expireFlag != 0
	b = b[1:]
	if timed {
		it.Expire = int64(binary.LittleEndian.Uint64(b))
		b = b[8:]
	}
	it.Value = b
	return it, nil
}
