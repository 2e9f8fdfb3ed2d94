package index

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"github.com/RoaringBitmap/roaring/v2"
	"github.com/cockroachdb/pebble/v2"

	"github.com/larder-db/larder/internal/kv"
	"github.com/larder-db/larder/internal/varint"
	"github.com/larder-db/larder/search/schema"
	"github.com/larder-db/larder/search/vector"
)

// Index is the in-memory state of one index. It is immutable once a View has it.
type Index struct {
	Name, Spec string
	Def        *schema.Definition
	Stats
	// Unscanned has the slots whose keys may differ from the index. It is nil if there are none.
	Unscanned *Slots
	// Missing counts the unscanned slots that are not hidden. Queries must wait until it is 0.
	Missing int
	Refresh *Refresh // nil if none is in progress
	hidden  hiddenDocs

	number      uint32
	nextID      uint32
	free        *roaring.Bitmap   // the unused IDs below nextID
	totalLength uint64            // of all documents
	hasArrays   bool              // a numeric field of some document has had several values
	firstExpiry int64             // a lower bound of all expiry times
	vectors     [][]*vector.Index // by field number, then by the vector's position in its field; nil for other fields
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
	for v := range x.eachVectorIndex {
		n += v.Bytes()
	}
	return n
}

func (x *Index) eachVectorIndex(yield func(*vector.Index) bool) {
	for _, layers := range x.vectors {
		for _, v := range layers {
			if !yield(v) {
				return
			}
		}
	}
}

// forget releases the cached parts of the vector indexes.
func (x *Index) forget() {
	for v := range x.eachVectorIndex {
		v.Forget()
	}
}

func (x *Index) appendCounters(b []byte) []byte {
	arrays := uint64(0)
	if x.hasArrays {
		arrays = 1
	}
	b = varint.Append(b, uint64(x.nextID), x.totalLength, arrays, uint64(x.Docs), uint64(x.Postings), uint64(x.Failures))
	return x.Refresh.append(varint.AppendBytes(varint.AppendBytes(b, x.LastError), x.LastErrorKey))
}

func (x *Index) decodeCounters(value []byte) error {
	d := varint.Decoder{Rest: value}
	x.nextID, x.totalLength, x.hasArrays = uint32(d.Uvarint()), d.Uvarint(), d.Uvarint() == 1
	x.Docs, x.Postings, x.Failures = int64(d.Uvarint()), int64(d.Uvarint()), int64(d.Uvarint())
	x.LastError, x.LastErrorKey = string(d.Bytes()), string(d.Bytes())
	x.Refresh = decodeRefresh(&d)
	return decodeError(&d)
}

// openIndex reads the state of an index from r. An index without records is empty.
func openIndex(r kv.Reader, number uint32, name, spec string, cache *vector.Cache) (*Index, error) {
	def, err := schema.Decode([]byte(spec))
	if err != nil {
		return nil, err
	}
	x := &Index{Name: name, Spec: spec, Def: def, number: number, free: roaring.New()}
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
	if x.Missing = x.Unscanned.Len(); err == nil {
		err = x.openVectors(r, cache)
	}
	return x, err
}

// openVectors opens the vector indexes of the fields that x.vectors lacks. A document's vectors occupy consecutive
// layers, so the first empty layer is the last.
func (x *Index) openVectors(r kv.Reader, cache *vector.Cache) error {
	for _, f := range x.Def.Fields[len(x.vectors):] {
		var layers []*vector.Index
		for f.Type == schema.Vector {
			v, err := vector.Open(r, appendKey(nil, x.number, layerList(f, len(layers))), f.Vector, cache)
			if err != nil {
				return err
			}
			if v.Len() == 0 && len(layers) > 0 {
				break
			}
			layers = append(layers, v)
		}
		x.vectors = append(slices.Clip(x.vectors), layers)
	}
	return nil
}

// findFirstExpiry raises firstExpiry to the earliest expiry time. Queries then skip the tombstones of expired documents.
func (x *Index) findFirstExpiry(r kv.Reader) error {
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
func get(r kv.Reader, key []byte, visit func(value []byte) error) error {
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
func each(r kv.Reader, prefix []byte, visit func(key, value []byte) error) error {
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
