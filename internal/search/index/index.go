package index

import (
	"encoding/binary"
	"errors"
	"math"
	"math/bits"

	"github.com/RoaringBitmap/roaring/v2"
	"github.com/cockroachdb/pebble/v2"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/search/schema"
	"github.com/larder-db/larder/internal/search/vector"
)

// Index is the in-memory state of one index. It is immutable once a View has it.
type Index struct {
	Name, Spec string
	Def        *schema.Definition
	Stats
	// Unscanned has the slots whose keys may differ from the index. Queries must wait until it is empty.
	Unscanned *Slots

	number      uint32
	nextID      uint32
	free        *roaring.Bitmap // the unused IDs below nextID
	totalLength uint64          // of all documents
	hasArrays   bool            // a numeric field of some document has had several values
	firstExpiry int64           // a lower bound of all expiry times
	vectors     []*vector.Index // by field number; nil for other fields
}

// Stats are the counters of an index.
type Stats struct {
	Docs, Postings int64
	// Failures counts the attempts to index a document that have failed. The other fields describe the last one.
	Failures                int64
	LastError, LastErrorKey string
}

// Number returns a number that no other index of the Store has had.
func (x *Index) Number() uint32 { return x.number }

// Bytes returns the approximate heap size of the index.
func (x *Index) Bytes() int64 {
	n := int64(len(x.Spec)) + int64(x.free.GetSizeInBytes())
	for _, v := range x.vectors {
		if v != nil {
			n += v.Bytes()
		}
	}
	return n
}

// forget releases the cached parts of the vector indexes.
func (x *Index) forget() {
	for _, v := range x.vectors {
		if v != nil {
			v.Forget()
		}
	}
}

// Slots is a set of slots.
type Slots [keyspace.SlotCount / 64]uint64

// Has reports whether slot is in the set.
func (s *Slots) Has(slot int) bool { return s[slot/64]>>(slot%64)&1 != 0 }

// Set adds or removes the slots in [from, to).
func (s *Slots) Set(from, to int, member bool) {
	for slot := from; slot < to; slot++ {
		if member {
			s[slot/64] |= 1 << (slot % 64)
		} else {
			s[slot/64] &^= 1 << (slot % 64)
		}
	}
}

// Len returns the number of slots in the set, which may be nil.
func (s *Slots) Len() (n int) {
	if s == nil {
		return 0
	}
	for _, word := range s {
		n += bits.OnesCount64(word)
	}
	return n
}

// FirstRange returns the first run [from, to) of consecutive slots.
func (s *Slots) FirstRange() (from, to int) {
	for from < keyspace.SlotCount && !s.Has(from) {
		from++
	}
	for to = from; to < keyspace.SlotCount && s.Has(to); {
		to++
	}
	return from, to
}

func (x *Index) appendCounters(b []byte) []byte {
	arrays := uint64(0)
	if x.hasArrays {
		arrays = 1
	}
	b = appendUvarints(b, uint64(x.nextID), x.totalLength, arrays, uint64(x.Docs), uint64(x.Postings), uint64(x.Failures))
	return appendBytes(appendBytes(b, x.LastError), x.LastErrorKey)
}

func (x *Index) decodeCounters(value []byte) error {
	d := decoder{b: value}
	x.nextID, x.totalLength, x.hasArrays = uint32(d.uvarint()), d.uvarint(), d.uvarint() == 1
	x.Docs, x.Postings, x.Failures = int64(d.uvarint()), int64(d.uvarint()), int64(d.uvarint())
	x.LastError, x.LastErrorKey = string(d.bytes()), string(d.bytes())
	return d.err()
}

// openIndex reads the state of an index from r. An index without records is empty.
func openIndex(r pebble.Reader, number uint32, name, spec string, cache *vector.Cache) (*Index, error) {
	def, err := schema.Decode([]byte(spec))
	if err != nil {
		return nil, err
	}
	x := &Index{Name: name, Spec: spec, Def: def, number: number, free: roaring.New(), vectors: make([]*vector.Index, len(def.Fields))}
	err = errors.Join(
		get(r, metaKey(kindCounters, number), x.decodeCounters),
		get(r, metaKey(kindBackfill, number), func(value []byte) error {
			x.Unscanned = new(Slots)
			_, err := binary.Decode(value, binary.LittleEndian, x.Unscanned)
			return err
		}),
		each(r, appendKey(nil, number, []byte{kindFree}), func(key, value []byte) error {
			_, chunk := splitPostingKey(key)
			x.free.AddMany(appendChunkIDs(nil, chunk, value))
			return nil
		}),
		x.findFirstExpiry(r))
	for _, f := range def.Fields {
		if f.Type == schema.Vector && err == nil {
			x.vectors[f.Number], err = vector.Open(r, appendKey(nil, number, fieldList(kindVector, f)), f.Vector, cache)
		}
	}
	return x, err
}

// findFirstExpiry raises firstExpiry to the earliest expiry time. Queries then skip the tombstones of expired documents.
func (x *Index) findFirstExpiry(r pebble.Reader) error {
	it, err := r.NewIter(&pebble.IterOptions{
		LowerBound: appendKey(nil, x.number, expiryList(x.firstExpiry, keyExpiry)),
		UpperBound: appendKey(nil, x.number, []byte{kindExpiry + 1}),
	})
	if err != nil {
		return err
	}
	x.firstExpiry = math.MaxInt64
	if it.First() {
		x.firstExpiry = int64(binary.BigEndian.Uint64(it.Key()[numberBytes+1:]))
	}
	return it.Close()
}

// get calls visit with the value of key, if there is one. The value is valid during the call.
func get(r pebble.Reader, key []byte, visit func(value []byte) error) error {
	value, closer, err := r.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	return errors.Join(visit(value), closer.Close())
}

// each calls visit for all keys with the prefix.
func each(r pebble.Reader, prefix []byte, visit func(key, value []byte) error) error {
	it, err := r.NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: successor(prefix)})
	if err != nil {
		return err
	}
	for ok := it.First(); ok && err == nil; ok = it.Next() {
		var value []byte
		if value, err = it.ValueAndErr(); err == nil {
			err = visit(it.Key(), value)
		}
	}
	return errors.Join(err, it.Close())
}
