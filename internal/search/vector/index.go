package vector

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/RoaringBitmap/roaring/v2"
	"github.com/cockroachdb/pebble/v2"

	"github.com/larder-db/larder/internal/search/budget"
)

func decodeFloats(dst []float32, src []byte) {
	for i := range dst {
		dst[i] = math.Float32frombits(binary.LittleEndian.Uint32(src[4*i:]))
	}
}

func allFinite(v []float32) bool {
	return !slices.ContainsFunc(v, func(x float32) bool { return x-x != 0 })
}

// Distance returns the distance between two vectors of the same length.
func (s Spec) Distance(a, b []float32) float64 {
	var ab, aa, bb, l2 float64
	for i := range a {
		x, y := float64(a[i]), float64(b[i])
		ab, aa, bb, l2 = ab+x*y, aa+x*x, bb+y*y, l2+(x-y)*(x-y)
	}
	switch {
	case s.Metric == L2:
		return l2
	case s.Metric == IP:
		return 1 - ab
	case aa == 0 || bb == 0:
		return 1
	}
	return max(0, 1-ab/math.Sqrt(aa*bb))
}

// Cache holds decoded partitions for all indexes of a node.
type Cache struct{}

// NewCache returns a cache without a limit.
func NewCache() *Cache { return &Cache{} }

// SetLimit sets the size of the cache. 0 means no limit.
func (c *Cache) SetLimit(bytes int64) {}

// Bytes returns the memory that the cache uses.
func (c *Cache) Bytes() int64 { return 0 }

// Index is an immutable version of an index.
type Index struct {
	prefix []byte
	spec   Spec
	ids    *roaring.Bitmap
}

// Open loads the index that is stored under prefix.
func Open(r pebble.Reader, prefix []byte, spec Spec, cache *Cache) (*Index, error) {
	x := &Index{prefix: slices.Clip(slices.Clone(prefix)), spec: spec, ids: roaring.New()}
	it, err := r.NewIter(&pebble.IterOptions{LowerBound: append(x.prefix, 'i'), UpperBound: append(x.prefix, 'j')})
	if err != nil {
		return nil, err
	}
	for it.First(); it.Valid(); it.Next() {
		x.ids.Add(binary.BigEndian.Uint32(it.Key()[len(it.Key())-4:]))
	}
	return x, it.Close()
}

// Len returns the number of vectors.
func (x *Index) Len() int { return int(x.ids.GetCardinality()) }

// Bytes returns the heap size of the directory.
func (x *Index) Bytes() int64 { return int64(x.ids.GetSizeInBytes()) }

// Forget releases the index's cache entries.
func (x *Index) Forget() {}

// Writer builds the next version of an index.
type Writer struct {
	next  Index
	batch *pebble.Batch
}

// Writer returns a writer that adds its changes to b.
func (x *Index) Writer(b *pebble.Batch) *Writer {
	return &Writer{Index{x.prefix, x.spec, x.ids.Clone()}, b}
}

// Add inserts a vector whose ID is not in the index.
func (w *Writer) Add(id uint32, v []float32) error { return w.Put(id, v) }

// Put inserts or replaces a vector.
func (w *Writer) Put(id uint32, v []float32) error {
	w.next.ids.Add(id)
	return w.batch.Set(binary.BigEndian.AppendUint32(append(w.next.prefix, 'i'), id), nil, nil)
}

// Delete removes a vector, if it exists.
func (w *Writer) Delete(id uint32) error {
	w.next.ids.Remove(id)
	return w.batch.Delete(binary.BigEndian.AppendUint32(append(w.next.prefix, 'i'), id), nil)
}

// Finish returns the new version.
func (w *Writer) Finish() (*Index, error) { return &w.next, nil }

// Request describes a search.
type Request struct {
	Vector          []float32
	K               int // 0 for a range search
	Radius, Epsilon float64
	EFRuntime       int
	Exact           bool
	Allow, Deny     *roaring.Bitmap
	Distance        func(id uint32) (d float64, ok bool, err error)
}

// Neighbor is a result of a search.
type Neighbor struct {
	ID       uint32
	Distance float64
}

// Search returns neighbors by ascending distance, then ID.
func (x *Index) Search(r pebble.Reader, req Request, b *budget.Budget) ([]Neighbor, error) {
	var found []Neighbor
	for it := x.ids.Iterator(); it.HasNext(); {
		id := it.Next()
		if req.Allow != nil && !req.Allow.Contains(id) || req.Deny != nil && req.Deny.Contains(id) {
			continue
		}
		if err := b.Tick(); err != nil {
			return nil, err
		}
		d, ok, err := req.Distance(id)
		if err != nil {
			return nil, err
		}
		if ok && (req.K > 0 || d <= req.Radius) {
			found = append(found, Neighbor{id, d})
		}
	}
	slices.SortFunc(found, func(a, b Neighbor) int { return cmp.Or(cmp.Compare(a.Distance, b.Distance), cmp.Compare(a.ID, b.ID)) })
	if req.K > 0 {
		found = found[:min(req.K, len(found))]
	}
	return found, nil
}
