package vector

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/larder-db/larder/internal/kv"
)

// A partition that deletes leave with fewer than minLiveRows is dissolved.
const minLiveRows = 12

// A partition is rewritten when it has more than one dead row per liveRowsPerDead live ones.
const liveRowsPerDead = 6

// writeWindow is the router's window for placing rows.
const writeWindow = 5

var errStaleWriter = errors.New("the vector index has a newer version")

// Writer builds the next version of an index. After an error other than an invalid vector, neither the Writer, its
// batch nor any later Writer of the index may be used.
type Writer struct {
	base  *Index
	next  *Index // nil until the first change
	batch kv.Batch
	*writeBuffers

	ownsCenters bool // next.centers is not shared with base
	// The directory records that Finish must write or delete.
	dirtyPartitions map[uint32]struct{}
	dirtyGroups     map[int]struct{}
}

// writeBuffers are reused between Writers, to keep small batches cheap.
type writeBuffers struct {
	loader    loader
	router    router
	point     point
	probe     probe
	newRow    row
	keyBuf    []byte
	recordBuf []byte
}

var writeBufferPool = sync.Pool{New: func() any { return new(writeBuffers) }}

// Writer returns a Writer that adds its changes to b, an indexed batch on a DB whose state corresponds to x. x must be the
// latest version, and only one Writer may be in use at a time.
func (x *Index) Writer(b kv.Batch) *Writer { return &Writer{base: x, batch: b} }

// begin creates the next version, unless it exists.
func (w *Writer) begin() error {
	if w.next != nil {
		return nil
	}
	if w.base.version != w.base.latestVersion {
		return errStaleWriter
	}
	next := *w.base
	next.version++
	next.latestVersion = next.version
	next.groups = slices.Clone(next.groups)
	w.next, w.writeBuffers = &next, writeBufferPool.Get().(*writeBuffers)
	w.ownsCenters, w.dirtyPartitions, w.dirtyGroups = false, map[uint32]struct{}{}, map[int]struct{}{}
	return nil
}

// Add inserts a vector whose ID is not in the index.
func (w *Writer) Add(id uint32, v []float32) error {
	if err := w.base.spec.check(v); err != nil {
		return err
	}
	if err := w.begin(); err != nil {
		return err
	}
	defer w.loader.release()
	w.point.set(v, w.next.spec.Metric, w.next.origin)
	w.newRow = resize(w.newRow, w.next.stride())
	w.newRow.quantize(id, &w.point)
	w.next.vectors++
	return w.insert(w.newRow)
}

// Remove removes a vector, and reports whether it existed.
func (w *Writer) Remove(id uint32) (found bool, err error) {
	key := w.base.key(nil, locationKey, id)
	partitionID, found, err := readLocation(w.batch, key)
	if err != nil || !found {
		return false, err
	}
	return true, w.removeRow(id, partitionID, key)
}

// removeRow removes a vector from its partition, and deletes the key of its location.
func (w *Writer) removeRow(id, partitionID uint32, key []byte) error {
	if err := w.begin(); err != nil {
		return err
	}
	defer w.loader.release()
	a, ok := w.find(partitionID)
	if !ok {
		return fmt.Errorf("%w: vector %d is in the unknown partition %d", ErrCorrupt, id, partitionID)
	}
	p := w.modify(a)
	_, ids, err := w.loader.load(w.batch, p)
	if err != nil {
		return err
	}
	// Earlier rows with the same ID are dead.
	slot := len(ids) - 1
	for slot >= 0 && ids[slot] != id {
		slot--
	}
	if slot < 0 || p.dead.has(slot) {
		return fmt.Errorf("%w: vector %d is not in partition %d", ErrCorrupt, id, partitionID)
	}
	p.dead.add(slot)
	w.next.vectors--
	if err := w.batch.DeleteSized(key, 4, nil); err != nil {
		return err
	}
	return w.shrink(a)
}

// Finish completes the batch, and returns the version that corresponds to the DB after the batch is committed. The
// previous version stays valid for older snapshots.
func (w *Writer) Finish() (*Index, error) {
	x := w.next
	if x == nil {
		return w.base, nil
	}
	for id := range w.dirtyPartitions {
		var record []byte
		if a, ok := w.find(id); ok {
			w.recordBuf = appendPartition(w.recordBuf[:0], a.group, x.partition(a), x.center(a))
			record = w.recordBuf
		}
		if err := w.write(partitionKey, id, record); err != nil {
			return nil, err
		}
	}
	for i := range w.dirtyGroups {
		var record []byte
		if i < len(x.groups) {
			record = x.centers.row(i)
		}
		if err := w.write(groupKey, uint32(i), record); err != nil {
			return nil, err
		}
	}
	w.router.index = nil
	writeBufferPool.Put(w.writeBuffers)
	w.base, w.next, w.writeBuffers = x, nil, nil
	return x, nil
}

// write sets a record, or deletes it if value is nil.
func (w *Writer) write(kind string, id uint32, value []byte) error {
	w.keyBuf = w.next.key(w.keyBuf, kind, id)
	if value == nil {
		return w.batch.DeleteSized(w.keyBuf, 0, nil) // Rows accounts for the garbage
	}
	return w.batch.Set(w.keyBuf, value, nil)
}

func (w *Writer) writeLocation(id, partitionID uint32) error {
	w.recordBuf = binary.LittleEndian.AppendUint32(w.recordBuf[:0], partitionID)
	return w.write(locationKey, id, w.recordBuf)
}

// route starts w.router at r.
func (w *Writer) route(r row) {
	w.probe.setRow(r)
	w.router.start(w.next, &w.probe, false, writeWindow)
}

// insert adds r to the nearest partition.
func (w *Writer) insert(r row) error {
	w.route(r)
	a, squared, ok := w.router.next()
	if !ok {
		return w.createPartition(w.newPartitionID(), w.next.matrix(r), nil)
	}
	if w.next.partition(a).slots < maxSlots {
		return w.appendRow(a, r, squared)
	}
	rows, err := w.liveRows(a)
	if err != nil {
		return err
	}
	rows.append(r)
	if err := w.writeLocation(r.id(), w.next.partition(a).id); err != nil {
		return err
	}
	if rows.len() <= maxFreshRows {
		return w.rewrite(a, rows)
	}
	return w.split(a, rows)
}

// appendRow adds r to a partition that has a free slot, and whose center is at the given squared distance.
func (w *Writer) appendRow(a address, r row, squared float64) error {
	p := w.modify(a)
	w.next.cache.appendRow(p.cached, int(p.slots)*len(r), r)
	p.slots++
	p.radius = max(p.radius, reach(squared, r.trailer(), w.next.center(a)))
	w.keyBuf = w.next.key(w.keyBuf, rowsKey, p.id)
	if err := w.batch.Merge(w.keyBuf, r, nil); err != nil {
		return err
	}
	return w.writeLocation(r.id(), p.id)
}

// reach bounds the distance between a center and the vector of a row at the given squared distance.
func reach(squared float64, t *trailer, center row) float64 {
	return root(squared) + t.maxError() + roundingSlack*center.trailer().norm()
}

// liveRows returns a copy of a partition's live rows, with room for one more.
func (w *Writer) liveRows(a address) (matrix, error) {
	p := w.next.partition(a)
	all, _, err := w.loader.load(w.batch, p)
	if err != nil {
		return matrix{}, err
	}
	live := w.next.matrix(make([]byte, 0, (p.live()+1)*all.stride))
	for i := range all.len() {
		if !p.dead.has(i) {
			live.append(all.row(i))
		}
	}
	return live, nil
}

// shrink dissolves a partition that has few rows left, or rewrites one that has many dead rows.
func (w *Writer) shrink(a address) error {
	p := w.next.partition(a)
	dissolve := p.live() < minLiveRows && w.next.partitions > 1
	if !dissolve && p.live() >= liveRowsPerDead*p.dead.len() {
		return nil
	}
	rows, err := w.liveRows(a)
	if err != nil {
		return err
	}
	if !dissolve && rows.len() > 0 {
		return w.rewrite(a, rows)
	}
	if err := w.dropPartition(a); err != nil {
		return err
	}
	for i := range rows.len() {
		if err := w.insert(rows.row(i)); err != nil {
			return err
		}
	}
	if w.next.partitions > 0 || w.next.origin == nil {
		return nil
	}
	// Future vectors may be unlike the deleted ones.
	w.next.origin = nil
	return w.batch.Delete(w.next.plainKey(originKey), nil)
}

// rewrite replaces the rows of a partition, and recomputes its center. The rows' locations must name the partition.
func (w *Writer) rewrite(a address, rows matrix) error {
	id := w.next.partition(a).id
	if err := w.dropPartition(a); err != nil {
		return err
	}
	return w.createPartition(id, rows, func(int) bool { return true })
}

// dropPartition deletes a partition and its rows, but not their locations. It invalidates all addresses.
func (w *Writer) dropPartition(a address) error {
	p := w.detach(a)
	w.removeGroupIfEmpty(a.group)
	w.next.cache.retire(p.cached)
	return w.write(rowsKey, p.id, nil)
}

// createPartition stores rows as a partition. It writes their locations, except where located is not nil and reports that
// they are correct. It invalidates all addresses.
func (w *Writer) createPartition(id uint32, rows matrix, located func(i int) bool) error {
	center := rows.mean(nil)
	p := partition{id: id, slots: int32(rows.len()), cached: &cacheEntry{owner: w.next.lineage}}
	w.probe.setRow(center)
	for i, squared := range w.probe.squaredDistances(nil, rows) {
		p.radius = max(p.radius, reach(squared, rows.trailer(i), center))
		if located != nil && located(i) {
			continue
		}
		if err := w.writeLocation(rows.trailer(i).id(), id); err != nil {
			return err
		}
	}
	w.addToNearestGroup(p, center)
	w.next.cache.offer(p.cached, rows)
	return w.write(rowsKey, id, rows.data)
}

// newPartitionID returns an ID that is not in the directory.
func (w *Writer) newPartitionID() uint32 {
	for {
		id := w.next.nextPartition
		w.next.nextPartition++
		if _, used := w.next.groupOf[id]; !used {
			return id
		}
	}
}
