package vector

import (
	"fmt"
	"math/bits"
	"slices"
	"sync/atomic"

	"github.com/larder-db/larder/internal/kv"
)

const (
	// maxSlots is the number of rows, live or dead, that a partition can hold.
	maxSlots = 128
	// maxGroupSize is the number of partitions that a group can hold.
	maxGroupSize = 40
)

// Index is an immutable version of an index's directory. It is safe for concurrent use.
type Index struct {
	*lineage
	version    uint64
	origin     []float32 // subtracted from vectors before quantization; nil until the first split
	groups     []*group
	centers    matrix // of groups
	vectors    int
	partitions int
}

// lineage is the state that all versions of an index share.
type lineage struct {
	prefix    []byte
	spec      Spec
	cache     *Cache
	forgotten atomic.Bool

	// The remaining fields belong to the Writer, and describe the latest version.
	latestVersion uint64
	groupOf       map[uint32]int32 // by partition ID
	nextPartition uint32
}

// A group is a set of nearby partitions.
type group struct {
	partitions []partition
	centers    matrix // of partitions

	// The versions that allocated partitions and centers. The Writer of that version may modify them in place.
	version, centersVersion uint64
}

// A partition is the directory's entry for a set of nearby vectors.
type partition struct {
	id     uint32
	slots  int32 // number of rows
	dead   slotSet
	radius float64
	cached *cacheEntry
}

func (p *partition) live() int { return int(p.slots) - p.dead.len() }

// A slotSet is a set of row indexes in a partition.
type slotSet [maxSlots / 64]uint64

func (s *slotSet) has(slot int) bool { return s[slot>>6]&(1<<(slot&63)) != 0 }
func (s *slotSet) add(slot int)      { s[slot>>6] |= 1 << (slot & 63) }
func (s *slotSet) len() int          { return bits.OnesCount64(s[0]) + bits.OnesCount64(s[1]) }

// Open loads the directory that is stored under prefix. If there is none, the index is empty.
func Open(r kv.Reader, prefix []byte, spec Spec, cache *Cache) (*Index, error) {
	if spec.Dim < 1 || spec.Dim > MaxDim || int(spec.Type) >= len(TypeNames) || int(spec.Metric) >= len(MetricNames) {
		return nil, fmt.Errorf("invalid vector field %+v", spec)
	}
	x := &Index{lineage: &lineage{prefix: slices.Clone(prefix), spec: spec, cache: cache, groupOf: map[uint32]int32{}}}
	x.centers = x.matrix(nil)
	if err := x.readDirectory(r); err != nil {
		return nil, err
	}
	return x, nil
}

// Len returns the number of vectors.
func (x *Index) Len() int { return x.vectors }

// Bytes estimates the heap size of the directory.
func (x *Index) Bytes() int64 {
	const overhead = 128 // a partition with its cacheEntry and its element of groupOf, or a group
	return int64(x.partitions+len(x.groups))*int64(x.stride()+overhead) + 4*int64(len(x.origin))
}

// RowUsage describes the stored rows of an index.
type RowUsage struct {
	Lower, Upper         []byte // the bounds of their keys
	LiveBytes, DeadBytes int64  // in the current partitions
}

// Rows returns the usage of the rows. Other bytes within its bounds belong to earlier versions of partitions.
func (x *Index) Rows() RowUsage {
	dead := 0
	for _, g := range x.groups {
		for i := range g.partitions {
			dead += g.partitions[i].dead.len()
		}
	}
	return RowUsage{x.plainKey(rowsKey), x.plainKey(rowsEnd), int64(x.vectors) * int64(x.stride()), int64(dead) * int64(x.stride())}
}

// Forget removes the partitions of all versions of the index from the cache. Searches still work, but cache nothing.
func (x *Index) Forget() {
	x.forgotten.Store(true)
	x.cache.removeAll(x.lineage)
}

// stride returns the size of a row.
func (l *lineage) stride() int { return l.spec.Dim + trailerBytes }

func (l *lineage) matrix(data []byte) matrix { return matrix{data, l.stride()} }
