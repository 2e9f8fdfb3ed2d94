package collection

import (
	"math/bits"
	"sync/atomic"

	"github.com/larder-db/larder/engine/value"
)

// A directory maps the leading bits of a hash to a leaf of one large hash or set, so that a read skips the pages.
//
// It is only a hint, and writes never update it. A read accepts the leaf if that contains the key, or contains a smaller
// and a greater key. Either proves the answer, because every leaf of a collection with one tree is a contiguous part of
// that tree. Otherwise the read searches the tree, and corrects the directory. So a directory needs no lock, and may be
// stale or even belong to another collection with the same number.
//
// The hash space is divided into equal buckets, about two per leaf, and each bucket into bucketUnits units. A bucket's
// entry describes the leaf that contains the bucket's first hash. An entry is 0 if that leaf is unknown, or else:
//
//	bits 36–62  the leaf's node ID
//	bits 18–35  units from the leaf's lower bound to the start of the bucket
//	bits 0–17   units from the start of the bucket to the leaf's upper bound; at least 1
type directory struct {
	collection uint64
	unit       uint64          // number of hashes in a unit
	entries    []atomic.Uint64 // one for each bucket, and a last one that stays 0
}

const (
	bucketUnitBits = 10
	bucketUnits    = 1 << bucketUnitBits
	extentBits     = 18
	maxExtent      = 1<<extentBits - 1
	dirEntrySize   = 8

	// minDirectoryHeight is the height from which a tree gets a directory. The only page of a lower tree stays in the
	// CPU cache.
	minDirectoryHeight = 3

	// minBytesPerBucket keeps a directory within 1% of its collection's size.
	minBytesPerBucket = 100 * dirEntrySize
)

// leafRange is a leaf and the range [from, to) of its hashes, in units.
type leafRange struct {
	id       uint32
	from, to int
}

// bucketsFor returns the number of buckets for a collection's directory.
func bucketsFor(r *root) int { return int(max(min(2*int64(r.nodes), r.size/minBytesPerBucket), 1)) }

// directorySize returns the memory that a directory uses, in bytes.
func directorySize(buckets int) int64 { return dirEntrySize * int64(buckets+1) }

func newDirectory(collection uint64, buckets int) *directory {
	return &directory{collection, 1 << (hashBits - bucketUnitBits) / uint64(buckets), make([]atomic.Uint64, buckets+1)}
}

func (d *directory) buckets() int { return len(d.entries) - 1 }

// suits reports whether the directory's size is still appropriate for the collection.
func (d *directory) suits(r *root) bool {
	want := bucketsFor(r)
	return 4*d.buckets() >= 3*want && 4*d.buckets() <= 5*want
}

// toUnits converts a hash, or the upper bound of all hashes, to units.
func (d *directory) toUnits(hash uint64) int {
	units, _ := bits.Mul64(min(hash, 1<<hashBits), uint64(d.buckets())<<(bucketUnitBits+64-hashBits))
	return int(units)
}

// leafAt decodes the entry of a bucket. The range is empty if the leaf is unknown.
func (d *directory) leafAt(bucket int) leafRange {
	e, start := d.entries[bucket].Load(), bucket*bucketUnits
	return leafRange{uint32(e >> (2 * extentBits)), start - int(e>>extentBits&maxExtent), start + int(e&maxExtent)}
}

// find returns the leaf that probably contains a hash, and the approximate bounds of the leaf's hashes. d may be nil.
func (d *directory) find(hash uint64) (id uint32, minMajor, maxMajor uint64, ok bool) {
	if d == nil || hash >= 1<<hashBits {
		return 0, 0, 0, false
	}
	at := d.toUnits(hash)
	leaf := d.leafAt(at / bucketUnits)
	if at >= leaf.to {
		if leaf = d.leafAt(at/bucketUnits + 1); at < leaf.from {
			return 0, 0, 0, false
		}
	}
	return leaf.id, uint64(leaf.from) * d.unit, uint64(leaf.to) * d.unit, true
}

// record enters a leaf whose hashes range from minMajor to maxMajor. It erases adjacent entries that overlap the leaf,
// because they are older than a split or merge.
func (d *directory) record(id uint32, minMajor, maxMajor uint64) {
	from, to := d.toUnits(minMajor), d.toUnits(maxMajor)
	if from >= to || to-from > maxExtent || id >= 1<<value.NodeBits {
		return
	}
	first, end := (from+bucketUnits-1)/bucketUnits, (to+bucketUnits-1)/bucketUnits
	for b := first; b < end; b++ {
		e := uint64(id)<<(2*extentBits) | uint64(b*bucketUnits-from)<<extentBits | uint64(to-b*bucketUnits)
		if d.entries[b].Load() != e { // a store would take the cache line from the other CPUs
			d.entries[b].Store(e)
		}
	}
	for b := first - 1; b >= 0 && d.leafAt(b).to > from; b-- {
		d.entries[b].Store(0)
	}
	for b := end; b < d.buckets() && d.leafAt(b).from < to; b++ {
		d.entries[b].Store(0)
	}
}

// Directories holds the directories of a shard's frequently read hashes and sets. They are local to a replica, and
// never affect a result. The zero value is empty. All methods are safe for concurrent use.
type Directories struct {
	slots [directorySlots]atomic.Pointer[directory] // indexed by collection number
	// demand estimates, for each slot, the reads that found no suitable directory since the last one was created.
	demand [directorySlots]atomic.Int64
	bytes  atomic.Int64
}

const (
	directorySlots = 64

	// demandSampling is the number of reads of which one is counted, so that readers rarely write to shared memory.
	demandSampling = 16

	// readsPerBucket is the demand at which a directory is created. It amortizes the cost of collections that displace
	// each other's directories.
	readsPerBucket = 2
)

// Bytes returns the memory that the directories use.
func (ds *Directories) Bytes() int64 { return ds.bytes.Load() }

// Remove frees the directory of the collection with the given number, if it has one.
func (ds *Directories) Remove(collection uint64) {
	if ds.of(collection) != nil {
		ds.replace(collection%directorySlots, nil)
	}
}

// Clear frees all directories.
func (ds *Directories) Clear() {
	for slot := range uint64(directorySlots) {
		ds.replace(slot, nil)
	}
}

// of returns a collection's directory, or nil.
func (ds *Directories) of(collection uint64) *directory {
	if d := ds.slots[collection%directorySlots].Load(); d != nil && d.collection == collection {
		return d
	}
	return nil
}

// replace puts d, which may be nil, into a slot.
func (ds *Directories) replace(slot uint64, d *directory) {
	if d != nil {
		ds.bytes.Add(directorySize(d.buckets()))
	}
	if old := ds.slots[slot].Swap(d); old != nil {
		ds.bytes.Add(-directorySize(old.buckets()))
	}
}

// addDemand counts demandSampling reads of a collection without a suitable directory. Once there are enough, it creates
// an empty directory, and frees others as necessary to stay within limit bytes.
func (ds *Directories) addDemand(r *root, limit int64) {
	slot, buckets := r.collection%directorySlots, bucketsFor(r)
	if directorySize(buckets) > limit {
		return
	}
	demand := ds.demand[slot].Add(demandSampling)
	if demand < readsPerBucket*int64(buckets) || !ds.demand[slot].CompareAndSwap(demand, 0) {
		return
	}
	ds.replace(slot, newDirectory(r.collection, buckets))
	for i := uint64(1); i < directorySlots && ds.Bytes() > limit; i++ {
		ds.replace((slot+i)%directorySlots, nil)
	}
}

// getLarge returns the element of a large collection that equals q, and whether it exists. It uses the collection's
// directory if possible. The root must be loaded.
func (h *hashed) getLarge(q *searchKey) (e []byte, ok bool) {
	t := h.tree()
	var dir *directory
	if h.root.heights[0] >= minDirectoryHeight && h.root.heights[1] == 0 {
		dir = h.directoryFor(q)
		if e, found, proven := t.getFromDirectory(dir, q); proven {
			return e, found
		}
	}
	pos, found := t.seek(q)
	if dir != nil && pos.ok {
		dir.record(pos.leaf, pos.minMajor, pos.maxMajor)
	}
	if !found {
		return nil, false
	}
	return pos.elem(), true
}

// directoryFor returns the directory to use for a read of q, or nil. It records the demand for a new one.
func (h *hashed) directoryFor(q *searchKey) *directory {
	ds := h.home.Directories()
	if ds == nil {
		return nil
	}
	dir := ds.of(h.root.collection)
	if q.major%demandSampling == 0 && (dir == nil || !dir.suits(&h.root)) {
		ds.addDemand(&h.root, h.home.DirectoryLimit())
	}
	return dir
}

// getFromDirectory searches for q in the leaf that dir suggests. dir may be nil. If proven is false, the caller must
// search the tree.
func (t *tree) getFromDirectory(dir *directory, q *searchKey) (e []byte, found, proven bool) {
	id, minMajor, maxMajor, ok := dir.find(q.major)
	if !ok {
		return nil, false, false
	}
	node := t.home.ResidentNode(id)
	if len(node) == 0 || node[0] != leafLevel {
		return nil, false, false
	}
	leaf := chunk(node[1:])
	if t.root.exceedsCache() {
		leaf.prefetchAround(q.major, minMajor, maxMajor)
	}
	at, found := t.search(leaf, q, minMajor, maxMajor)
	if found {
		return leaf.elem(at), true, true
	}
	return nil, false, 0 < at && at < leaf.count()
}
