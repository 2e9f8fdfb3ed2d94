package source

import (
	"bytes"
	"cmp"
	"iter"
	"sync"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/search/budget"
)

// Documents within these limits are copied whole, under the keyspace's shared lock. Larger ones are read from a
// snapshot, which costs far more to open, but reads only the fields that are needed.
const (
	maxCopiedBytes  = 64 << 10
	maxCopiedFields = 64
)

// hashFields is a hash in the keyspace, or a copy of one.
type hashFields interface {
	Get(field []byte) (value []byte, ok bool)
	All() iter.Seq2[[]byte, []byte]
}

// reader holds the buffers of one Read.
type reader struct {
	document Document
	found    bool
	copied   copiedHash
}

var readers = sync.Pool{New: func() any { return new(reader) }}

// Read calls visit with the document at key as of the time now, at which 0 means that nothing has expired. It does
// nothing if the key is absent or has another type. The read counts as an access of the key only if touch is set.
//
// b is the budget of a query, which may have to wait for other reads of large documents. The indexer passes nil. visit
// must not call Read.
//
// A query sees no writes of a stopped script. The indexer may, and the indexes are then rebuilt.
func Read(ks *keyspace.Keyspace, key []byte, now int64, touch bool, b *budget.Budget, visit func(d *Document) error) error {
	if b == nil {
		return readOnce(ks, key, now, touch, nil, visit)
	}
	for {
		exposures, err := ks.AwaitUndoWith(b.Await)
		if err != nil {
			return err
		}
		visited := false
		err = readOnce(ks, key, now, touch, b, func(d *Document) error {
			if ks.Exposures() != exposures {
				return nil
			}
			visited = true
			return visit(d)
		})
		if visited || ks.Exposures() == exposures {
			return err
		}
	}
}

// readOnce is Read without regard to stopped scripts.
func readOnce(ks *keyspace.Keyspace, key []byte, now int64, touch bool, b *budget.Budget, visit func(d *Document) error) error {
	r := readers.Get().(*reader)
	defer func() {
		r.document = Document{}
		readers.Put(r)
	}()
	var wait keyspace.Waiter
	if b != nil {
		wait = b.Await
	}
	fits := false
	ok, err := ks.CopyKey(key, now, touch, wait, func(tx *keyspace.Tx) { fits = r.copy(tx, key) })
	switch {
	case err != nil:
		return err
	case !ok || !fits:
		return readLarge(ks, key, now, touch, b, visit)
	case r.found:
		return visit(&r.document)
	}
	return nil
}

// copy copies the document at key, if there is one. It returns false if the document is too large.
func (r *reader) copy(tx *keyspace.Tx, key []byte) (fits bool) {
	e, _ := tx.Get(keyspace.IndexedDB, key)
	c := &r.copied
	r.document, r.found = Document{key: key, expire: e.Expire}, e.Kind == value.Hash || e.Kind == value.JSON
	c.data, c.ends = c.data[:0], c.ends[:0]
	switch {
	case !r.found:
		return true
	case e.Kind == value.JSON:
		if fits = !e.Long() && len(e.Value) <= maxCopiedBytes; fits {
			c.data = append(c.data, e.Value...)
			r.document.tree = c.data
		}
		return fits
	case e.Enc == value.Large:
		if _, _, size := collection.Nodes(e.Value); size > maxCopiedBytes {
			return false
		}
	}
	r.document.hash, r.document.fieldExpire = c, value.FirstDeadline(e.Kind, e.Enc, e.Value)
	for field, v := range tx.Hash(keyspace.IndexedDB, key).All() {
		if len(c.ends) == 2*maxCopiedFields || len(c.data)+len(field)+len(v) > maxCopiedBytes {
			return false
		}
		c.data = append(append(c.data, field...), v...)
		c.ends = append(c.ends, len(c.data)-len(v), len(c.data))
	}
	return true
}

// ReadImporting is Read for the indexer, and for a slot that may be importing. If complete is false, some nodes of the
// document have not arrived, and the caller must discard the values that visit has seen.
func ReadImporting(ks *keyspace.Keyspace, key []byte, visit func(d *Document) error) (complete bool, err error) {
	var visitErr error
	complete, err = ks.ReadImportingKey(key, func(tx *keyspace.Tx) {
		e, _ := tx.Peek(keyspace.IndexedDB, key)
		visitErr = visitSnapshot(tx, key, e, visit)
	})
	return complete, cmp.Or(err, visitErr)
}

// readLarge is Read from a snapshot of the key. A query closes its snapshot while it waits for its turn, because each
// open snapshot keeps its own copy of the nodes that leave the front. It waits at most twice, if the document grows.
func readLarge(ks *keyspace.Keyspace, key []byte, now int64, touch bool, b *budget.Budget, visit func(d *Document) error) error {
	t := turn{budget: b}
	defer t.release()
	for {
		var visitErr error
		var size int64
		admitted := true
		err := ks.ReadKey(key, now, touch, func(tx *keyspace.Tx) {
			e, _ := tx.Peek(keyspace.IndexedDB, key)
			size = documentBytes(tx, key, e)
			if admitted = t.tryAcquire(size); admitted {
				visitErr = visitSnapshot(tx, key, e, visit)
			}
		})
		if err != nil || admitted {
			return cmp.Or(err, visitErr)
		}
		if err := t.acquire(size); err != nil {
			return err
		}
		touch = false
	}
}

// visitSnapshot passes the document in e, which is the entry of key in a snapshot, to visit.
func visitSnapshot(tx *keyspace.Tx, key []byte, e keyspace.Entry, visit func(d *Document) error) error {
	d := Document{key: key, expire: e.Expire}
	switch {
	case e.Kind == value.Hash:
		d.hash = tx.Hash(keyspace.IndexedDB, key)
		d.fieldExpire = value.FirstDeadline(e.Kind, e.Enc, e.Value)
	case e.Kind != value.JSON:
		return nil
	case !e.Long() || tx.LongString(keyspace.IndexedDB, key).Len() <= MaxJSONBytes:
		d.tree = tx.Whole(keyspace.IndexedDB, key, e)
	default:
		d.pieces = tx.LongString(keyspace.IndexedDB, key)
	}
	if tx.Err() != nil {
		return nil // the read of the snapshot returns the error
	}
	return visit(&d)
}

// documentBytes returns the stored size of the document in e.
func documentBytes(tx *keyspace.Tx, key []byte, e keyspace.Entry) int64 {
	switch {
	case e.Kind == value.JSON && e.Long():
		return int64(tx.LongString(keyspace.IndexedDB, key).Len())
	case e.Kind == value.Hash && e.Enc == value.Large:
		_, _, size := collection.Nodes(e.Value)
		return size
	}
	return int64(len(e.Value))
}

// copiedHash implements hashFields. data has each field followed by its value, and ends has the end of each.
type copiedHash struct {
	data []byte
	ends []int
}

func (c *copiedHash) All() iter.Seq2[[]byte, []byte] {
	return func(yield func(field, value []byte) bool) {
		for i, start := 0, 0; i < len(c.ends); i, start = i+2, c.ends[i+1] {
			if !yield(c.data[start:c.ends[i]], c.data[c.ends[i]:c.ends[i+1]]) {
				return
			}
		}
	}
}

func (c *copiedHash) Get(field []byte) (value []byte, ok bool) {
	for name, v := range c.All() {
		if bytes.Equal(name, field) {
			return v, true
		}
	}
	return nil, false
}
