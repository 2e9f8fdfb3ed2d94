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
}

// runReader reads runs of stored keys. Each read invalidates the result of the previous one.
type runReader struct {
	list   []storedRecord
	buffer []byte // keys and heads
}

// maxReaderBuffer is the capacity up to which a runReader keeps its buffer.
const maxReaderBuffer = 256 << 10

// read returns up to maxKeys keys of a namespace, starting at from. The only values that it reads from value files are
// the roots of large collections.
func (r *runReader) read(ks *Keyspace, from store.Position, maxKeys int) (_ []storedRecord, err error) {
	if r.list, r.buffer = slices.Grow(r.list[:0], maxKeys), r.buffer[:0]; cap(r.buffer) > maxReaderBuffer {
		r.buffer = nil
	}
	scanErr := ks.store.ScanHeads(store.InNamespace(from.Namespace).From(from), func(p store.Position, key []byte, head store.Head) bool {
		var it front.Item
		var valueSize int
		if it, valueSize, err = decodeHead(head); err != nil {
			return false
		}
		size := front.EntryBytes(len(key), valueSize, it.Expire)
		if it.Enc == value.Large {
			size += ks.storedNodeBytes(p, key, head)
		}
		head.Bytes = r.clone(head.Bytes[:min(len(head.Bytes), maxKeptHead)])
		r.list = append(r.list, storedRecord{key: r.clone(key), head: head, position: p, expire: it.Expire, bytes: size, limiter: isLimiter(&it)})
		return len(r.list) < maxKeys
	})
	return r.list, cmp.Or(scanErr, err)
}

func (r *runReader) clone(b []byte) []byte {
	r.buffer = append(r.buffer, b...)
	return slices.Clip(r.buffer[len(r.buffer)-len(b):])
}

// storedNodeBytes returns the size of the nodes of a stored large collection, or 0 if its root cannot be read.
func (ks *Keyspace) storedNodeBytes(p store.Position, key []byte, head store.Head) int64 {
	record := head.Bytes
	if !head.Complete() {
		record, _, _ = ks.store.Get(p, key, nil) // without a record, decoding fails
	}
	it, err := decodeRecord(record)
	if err != nil {
		return 0
	}
	return nodeBytes(it)
}
