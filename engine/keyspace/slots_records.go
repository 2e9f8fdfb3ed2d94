package keyspace

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/bloom"
	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/engine/value/countmin"
	"github.com/larder-db/larder/engine/value/cuckoo"
	"github.com/larder-db/larder/engine/value/document"
	"github.com/larder-db/larder/engine/value/tdigest"
	"github.com/larder-db/larder/engine/value/topk"
)

// The kinds of records in a slot export.
//
// A slot is copied record by record, in the form that the front and the store use: keys with their values or roots, and
// each node of a large collection separately. So no large value is decoded or rebuilt, everything that commands can
// observe stays the same (invariant E7), and only the changed nodes of a large collection are sent again. The copy is
// incomplete until its last record arrives, and is hidden from clients until then.
//
// Lengths and numbers are uvarints unless noted, and byte strings are prefixed with their length:
//
//	kind      1 byte
//	database  1 byte
//	then, depending on the kind:
//	  key                 key, age<<32 | idle time, access counter (1 byte), store record; see slots_recency.go
//	  deleted key         key
//	  node                slot, hash, contents
//	  deleted node        slot, hash
//	  deleted collection  slot, number
//	  library             a byte string, encoded as in the state (libraries.go)
//	  index               name, specification
//	  feed                a byte string, encoded as in the state (feeds_state.go)
//	  token shift         milliseconds; only if the source's tokens are ahead of the target's clock
//	  queue               nothing: the database is marked as a queue; from feature level 15
const (
	recordKey = 1 + iota
	recordDeletedKey
	recordNode
	recordDeletedNode
	recordDeletedCollection
	recordLibrary
	recordIndex
	recordFeed
	recordTokenShift
	recordQueue
)

// slotRecord is one record of a slot export. Its byte slices alias the source buffers.
type slotRecord struct {
	kind    byte
	db      int
	slot    uint16
	key     []byte
	recency movedRecency
	item    front.Item
	hash    uint64 // of a node
	number  uint64 // of a collection

	library    *Library
	index      IndexDefinition
	feed       *feed
	tokenShift int64
}

// isDefinition reports whether the record belongs to the whole shard or database, and not to a slot.
func (s *slotRecord) isDefinition() bool {
	switch s.kind {
	case recordLibrary, recordIndex, recordFeed, recordTokenShift, recordQueue:
		return true
	}
	return false
}

// append appends the encoded record to b.
func (s *slotRecord) append(b []byte) []byte {
	b = append(b, s.kind, byte(s.db))
	switch s.kind {
	case recordKey:
		b = appendBytes(b, s.key)
		b = append(binary.AppendUvarint(b, uint64(s.recency.age)<<32|uint64(s.recency.idle)), s.recency.uses)
		b = binary.AppendUvarint(b, uint64(recordLen(s.item)))
		return appendRecord(b, s.item)
	case recordDeletedKey:
		return appendBytes(b, s.key)
	case recordNode:
		b = appendNumbers(b, uint64(s.slot), s.hash)
		return appendBytes(b, s.item.Value)
	case recordDeletedNode:
		return appendNumbers(b, uint64(s.slot), s.hash)
	case recordLibrary:
		return appendBytes(b, s.library.append(nil))
	case recordIndex:
		return appendText(appendText(b, s.index.Name), s.index.Spec)
	case recordFeed:
		return appendBytes(b, s.feed.append(nil))
	case recordTokenShift:
		return appendNumbers(b, uint64(s.tokenShift))
	case recordQueue:
		return b
	}
	return appendNumbers(b, uint64(s.slot), s.number)
}

func appendBytes(b, data []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(data))), data...)
}

// recordLen returns the number of bytes that appendRecord appends for an item.
func recordLen(it front.Item) int {
	n := 1 + len(it.Value)
	if it.Expire != 0 {
		n += 8
	}
	return n
}

// ErrImport indicates malformed records in a slot import.
var ErrImport = errors.New("malformed records of a slot")

// recordReader decodes slot records. ok becomes false at the first malformed field.
type recordReader struct {
	b  []byte
	ok bool
}

func (r *recordReader) byte() byte {
	if len(r.b) == 0 {
		r.ok = false
		return 0
	}
	c := r.b[0]
	r.b = r.b[1:]
	return c
}

func (r *recordReader) number() uint64 {
	v, n := binary.Uvarint(r.b)
	if n <= 0 {
		r.ok, r.b = false, nil
		return 0
	}
	r.b = r.b[n:]
	return v
}

func (r *recordReader) bytes() []byte {
	n := r.number()
	if n > uint64(len(r.b)) {
		r.ok, r.b = false, nil
		return nil
	}
	b := r.b[:n:n]
	r.b = r.b[n:]
	return b
}

// slot decodes a slot number, and clears r.ok if it is out of range.
func (r *recordReader) slot() uint16 {
	n := r.number()
	if n >= front.Slots {
		r.ok = false
		return 0
	}
	return uint16(n)
}

// next decodes the next record, and validates it so that it can be stored safely.
func (r *recordReader) next() (s slotRecord, err error) {
	s.kind, s.db = r.byte(), int(r.byte())
	switch s.kind {
	case recordKey:
		s.key = r.bytes()
		n := r.number()
		s.recency = movedRecency{idle: uint32(n), age: uint32(n >> 32), uses: r.byte()}
		if s.item, err = decodeRecord(r.bytes()); err == nil {
			err = checkItem(s.item)
		}
		s.slot = Slot(s.key)
	case recordDeletedKey:
		s.key = r.bytes()
		s.slot = Slot(s.key)
	case recordNode:
		s.slot, s.hash = r.slot(), r.number()
		s.item.Value = r.bytes()
		err = collection.CheckNode(s.item.Value)
	case recordDeletedNode:
		s.slot, s.hash = r.slot(), r.number()
	case recordDeletedCollection:
		s.slot, s.number = r.slot(), r.number()
	case recordLibrary:
		l := stateReader{b: r.bytes(), ok: true}
		s.library = l.library()
		r.ok = r.ok && l.ok
	case recordIndex:
		s.index = IndexDefinition{Name: string(r.bytes()), Spec: string(r.bytes())}
	case recordFeed:
		f := stateReader{b: r.bytes(), ok: true}
		s.feed = f.feed()
		r.ok = r.ok && f.ok
	case recordTokenShift:
		s.tokenShift = int64(r.number())
	case recordQueue:
		r.ok = r.ok && s.db < Databases
	default:
		r.ok = false
	}
	if !r.ok || s.db >= totalDatabases || s.hash>>store.NodeHashBits != 0 || s.number > maxCollection {
		return s, ErrImport
	}
	if err != nil {
		return s, fmt.Errorf("%w: %w", ErrImport, err)
	}
	return s, nil
}

// maxCollection is the highest possible number of a large collection.
const maxCollection = 1<<(store.NodeHashBits-value.NodeBits) - 1

// checkItem returns an error unless the item has a known kind and a well-formed value.
func checkItem(it front.Item) error {
	if it.Kind == value.None || it.Kind > value.Newest {
		return fmt.Errorf("a value of kind %d", it.Kind)
	}
	return checkValue(it)
}

// checkValue returns an error unless a value is well-formed for its kind and encoding, so that later reads stay within
// its bounds.
func checkValue(it front.Item) error {
	switch {
	case it.Enc == value.Large || !it.Kind.IsWhole():
		return collection.CheckRoot(it.Value, it.Kind, it.Enc)
	case it.Kind == value.JSON:
		return document.Check(it.Value)
	case it.Kind == value.Bloom:
		return bloom.Check(it.Value)
	case it.Kind == value.Counts:
		_, err := countmin.Open((*bloom.Bytes)(&it.Value))
		return err
	case it.Kind == value.Top:
		_, err := topk.Open((*bloom.Bytes)(&it.Value))
		return err
	case it.Kind == value.TDigest:
		_, err := tdigest.Open((*bloom.Bytes)(&it.Value))
		return err
	case it.Kind == value.Cuckoo:
		_, err := cuckoo.Open((*bloom.Bytes)(&it.Value))
		return err
	}
	return nil
}
