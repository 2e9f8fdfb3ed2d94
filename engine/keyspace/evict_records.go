package keyspace

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
)

// storedRecord describes a key in the store, without its value unless that is inline. A key that awaits its first checkpoint
// has no head.
type storedRecord struct {
	key       []byte
	head      store.Head
	position  store.Position
	kind      value.Kind
	expire    int64
	bytes     int64 // the memory that it would occupy in the front
	padding   int64 // the part of bytes that does not count towards the size of its database
	isLarge   bool  // it has nodes
	limiter   bool  // it is a rate limiter, as far as its head shows
	protected bool  // see readForEviction
	partial   bool  // bytes lacks the nodes of a large collection, whose root is in a value file; see addNodeBytes
}

// runReader reads runs of stored keys. Each read invalidates the result of the previous one.
type runReader struct {
	list   []storedRecord
	buffer []byte // keys and heads
	pace   func() // see Hand.SetPace; may be nil
}

const (
	// maxReaderBuffer is the capacity up to which a runReader keeps its buffer.
	maxReaderBuffer = 256 << 10
	recordsPerPace  = 32
)

// read returns up to maxKeys keys of a namespace, starting at from. It reads no value file.
func (r *runReader) read(ks *Keyspace, from store.Position, maxKeys int) (_ []storedRecord, err error) {
	r.reset(maxKeys)
	scanErr := ks.store.ScanHeads(store.InNamespace(from.Namespace).From(from), func(p store.Position, key []byte, head store.Head) bool {
		if err = r.add(p, key, head); err != nil {
			return false
		}
		if len(r.list)%recordsPerPace == 1 {
			r.pause()
		}
		return len(r.list) < maxKeys
	})
	return r.list, cmp.Or(scanErr, err)
}

// frontStep is the number of resident entries that addUnsaved examines under one acquisition of the lock.
const frontStep = 64

// addUnsaved merges the keys of a database that only the front has into the result of read, which had the same arguments.
func (r *runReader) addUnsaved(ks *Keyspace, db int, from store.Position, maxKeys int) []storedRecord {
	stored, end := r.list, store.Position{Slot: front.Slots}
	if len(stored) == maxKeys {
		end = stored[maxKeys-1].position
	}
	rest := stored
	add := func(e front.Record) {
		p := store.Position{Namespace: from.Namespace, Slot: e.Slot, Hash: e.Hash}
		for len(rest) > 0 && compareInNamespace(rest[0].position, p) < 0 {
			rest = rest[1:]
		}
		isStored := len(rest) > 0 && bytes.Equal(rest[0].key, e.Key)
		if !isStored && !e.Tombstone && e.ColdSize == 0 && compareInNamespace(p, end) < 0 {
			record := storedRecord{key: r.clone(e.Key), position: p}
			record.describe(e.Item)
			r.list = append(r.list, record)
		}
	}
	for at := from; compareInNamespace(at, end) < 0 && len(r.list)-len(stored) < maxKeys; r.pause() {
		ks.mu.RLock()
		to := front.Position{Slot: front.Slots}
		if sp := ks.mu.dbs[db]; sp.Number == from.Namespace { // the database may have been flushed or swapped
			to = ks.front.Range(sp, at.Slot, at.Hash, frontStep, add)
		}
		ks.mu.RUnlock()
		at.Slot, at.Hash = to.Slot, to.Hash
	}
	if len(r.list) > len(stored) {
		slices.SortFunc(r.list, func(a, b storedRecord) int { return compareInNamespace(a.position, b.position) })
		r.list = r.list[:min(len(r.list), maxKeys)]
	}
	return r.list
}

// describe updates the record from the key's entry in the front.
func (r *storedRecord) describe(it front.Item) {
	r.kind, r.expire, r.limiter = it.Kind, it.Expire, isLimiter(&it)
	r.bytes, r.partial = front.EntryBytes(len(r.key), len(it.Value), it.Expire)+nodeBytes(it), false
	r.padding, r.isLarge = paddingOf(len(r.key), len(it.Value), it.Expire), it.Enc == value.Large
}

func paddingOf(key, val int, expire int64) int64 {
	return front.EntryBytes(key, val, expire) - front.DataBytes(key, val, expire)
}

// refreshRecordLocked updates a record with the changes that the front has, and returns the key's location there.
func (ks *Keyspace) refreshRecordLocked(db int, r *storedRecord) (l front.Loc, exists bool) {
	sp := ks.mu.dbs[db]
	l = ks.front.Find(sp, r.position.Slot, r.position.Hash, r.key)
	switch {
	case l.Known():
		it := ks.front.Item(&l)
		if it.Tombstone {
			return l, false
		}
		r.describe(it)
	case l.HasHead():
		r.expire = ks.front.Item(&l).Expire
	case sp.Complete(l.Slot):
		return l, false
	}
	return l, true
}

// reset empties the list, and makes room for n records.
func (r *runReader) reset(n int) {
	r.list, r.buffer = slices.Grow(r.list[:0], n), r.buffer[:0]
	if cap(r.buffer) > maxReaderBuffer {
		r.buffer = nil
	}
}

// add appends a copy of a record to the list.
func (r *runReader) add(p store.Position, key []byte, head store.Head) error {
	it, valueSize, err := decodeHead(head)
	if err != nil {
		return err
	}
	record := storedRecord{key: r.clone(key), position: p, kind: it.Kind, expire: it.Expire, limiter: isLimiter(&it)}
	record.bytes = front.EntryBytes(len(key), valueSize, it.Expire)
	record.padding, record.isLarge = paddingOf(len(key), valueSize, it.Expire), it.Enc == value.Large
	if record.isLarge && head.Complete() {
		record.bytes += storedNodeBytes(head.Bytes)
	} else {
		record.partial = record.isLarge
	}
	record.head = head
	record.head.Bytes = r.clone(head.Bytes[:min(len(head.Bytes), maxKeptHead)])
	r.list = append(r.list, record)
	return nil
}

func (r *runReader) pause() {
	if r.pace != nil {
		r.pace()
	}
}

func (r *runReader) clone(b []byte) []byte {
	r.buffer = append(r.buffer, b...)
	return slices.Clip(r.buffer[len(r.buffer)-len(b):])
}

// addNodeBytes completes the sizes of the partial records, with one batch of reads. A root that cannot be read counts as
// an empty collection.
func (ks *Keyspace) addNodeBytes(records []storedRecord) {
	var lookups []store.Lookup
	var partial []*storedRecord
	for i := range records {
		if r := &records[i]; r.partial {
			lookups, partial, r.partial = append(lookups, store.Lookup{Position: r.position, Key: r.key}), append(partial, r), false
		}
	}
	if len(lookups) > 0 {
		_ = ks.store.GetBatch(lookups, func(i int, root []byte) error { // the eviction of the key reports the damage
			partial[i].bytes += storedNodeBytes(root)
			return nil
		})
	}
}

// storedNodeBytes returns the size of the nodes of a large collection, given its store record, or 0 if that is malformed.
func storedNodeBytes(record []byte) int64 {
	it, err := decodeRecord(record)
	if err != nil {
		return 0
	}
	return nodeBytes(it)
}
