package keyspace

import (
	"cmp"
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
)

// storedRecord describes a key in the store, without its value unless that is inline.
type storedRecord struct {
	key       []byte
	head      store.Head
	position  store.Position
	expire    int64
	bytes     int64 // the memory that it would occupy in the front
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
	record := storedRecord{key: r.clone(key), position: p, expire: it.Expire, limiter: isLimiter(&it)}
	record.bytes = front.EntryBytes(len(key), valueSize, it.Expire)
	if it.Enc == value.Large && head.Complete() {
		record.bytes += storedNodeBytes(head.Bytes)
	} else {
		record.partial = it.Enc == value.Large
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
