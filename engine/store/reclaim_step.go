package store

import (
	"bytes"
	"context"
	"encoding/binary"
	"maps"
	"math"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/larder-db/larder/internal/lock"
)

// A store that has little room frees its garbage in steps of a bounded size. Rolling eviction deletes many keys in one
// narrow range. Checkpoints count their deletions by range, so every replica finds that range without knowing how the
// keys were chosen, and compacts it while its share of garbage is highest.
//
// A checkpoint spans all keys, and Pebble compacts whole tables. So that one range can be compacted without the others,
// all tables of a large namespace then end at the same few slots.

const (
	slotCount     = 1 << slotBits
	countedRanges = 1024 // per namespace, for counting deletions
	tableRanges   = 16   // per large namespace, which no table crosses

	// A namespace is large if it fills this many tables, and 1/largeNamespaceDivisor of all of the store's files.
	minLargeNamespace     = 2
	largeNamespaceDivisor = 8

	// Shares of garbage from which a range of keys, or the deadline index, is worth a compaction.
	minRangeGarbage = 1.0 / 10
	minIndexGarbage = 1.0 / 3
)

// deletionCounts has the number of deleted records in each of the countedRanges of some namespaces.
type deletionCounts map[uint32]*[countedRanges]uint32

func (d deletionCounts) of(ns uint32) *[countedRanges]uint32 {
	if d[ns] == nil {
		d[ns] = new([countedRanges]uint32)
	}
	return d[ns]
}

// spaceState is the state of the stepwise reclamation.
type spaceState struct {
	commits    atomic.Uint64 // odd while a checkpoint changes the tables
	large      atomic.Pointer[[]uint32]
	tableBytes atomic.Int64 // as of the last measureFilters

	mu struct {
		lock.Leaf
		deletions deletionCounts // since each range was last compacted by a step
		cursor    []byte         // where CompactNext continues
		// decaying sums over recent checkpoints: the bytes that they were given, and the size of their files
		given, written int64
	}
}

// SetCrowded declares that the store is close to a limit on its size, and has room for compactions of about stepBytes.
// Checkpoints then prepare for CompactDeletions. With 0, the default, the store is not crowded.
func (s *Store) SetCrowded(stepBytes int64) { s.fs.stepBytes.Store(stepBytes) }

// prepareCheckpoint determines the large namespaces, and returns the counts in which a checkpoint records its deletions.
// They are nil unless the store is crowded.
func (s *Store) prepareCheckpoint() deletionCounts {
	var large []uint32
	defer func() { s.space.large.Store(&large) }()
	if s.fs.stepBytes.Load() == 0 {
		return nil
	}
	sizes, total := map[uint32]int64{}, s.values.current.Load().bytes
	_ = s.eachTable(func(t *pebble.SSTableInfo) { // without the list, tables are only divided less well
		if first := t.Smallest.UserKey; first[0] == kindKeys && len(first) >= slotSize {
			sizes[binary.BigEndian.Uint32(first[1:])] += int64(t.Size)
			total += int64(t.Size)
		}
	})
	for ns, size := range sizes {
		if size >= max(total/largeNamespaceDivisor, minLargeNamespace*s.options.TableSize) {
			large = append(large, ns)
		}
	}
	return deletionCounts{}
}

func (sp *spaceState) isLarge(ns uint32) bool {
	large := sp.large.Load()
	return large != nil && slices.Contains(*large, ns)
}

// tableLimit returns the stored key before which a table that begins at start must end, or nil. The deadline index
// always begins a table, so that Usage can tell the two kinds of records apart.
func (sp *spaceState) tableLimit(start []byte) []byte {
	if len(start) > 0 && start[0] >= kindDue {
		return nil
	}
	limit, large := []byte{kindDue}, sp.large.Load()
	if large == nil {
		return limit
	}
	for _, ns := range *large {
		for slot := 0; slot <= slotCount; slot += slotCount / tableRanges {
			if key := appendSlot(nil, ns, uint16(slot)); bytes.Compare(start, key) < 0 && bytes.Compare(key, limit) < 0 {
				limit = key
			}
		}
	}
	return limit
}

// minExpansionSample is the size from which a checkpoint is large enough for its fixed overhead not to matter.
const minExpansionSample = 128 << 10

// noteCheckpoint records the deletions of a checkpoint, the bytes that it was given, and the size of its files.
func (sp *spaceState) noteCheckpoint(deletions deletionCounts, given, written int64) {
	sp.mu.Lock()
	defer sp.mu.Unlock()
	if given >= minExpansionSample {
		sp.mu.given += given - sp.mu.given/4
		sp.mu.written += written - sp.mu.written/4
	}
	if deletions == nil || sp.mu.deletions == nil {
		sp.mu.deletions = deletions
		return
	}
	for ns, counts := range deletions {
		sums := sp.mu.deletions.of(ns)
		for i, n := range counts {
			sums[i] += n
		}
	}
}

// expansion returns Usage.Expansion.
func (sp *spaceState) expansion() float64 {
	sp.mu.Lock()
	defer sp.mu.Unlock()
	if sp.mu.given == 0 {
		return 1
	}
	return min(max(float64(sp.mu.written)/float64(sp.mu.given), 0.02), 2)
}

// deletedRange is a group of counted ranges.
type deletedRange struct {
	ns        uint32
	from, to  int // indexes of counted ranges
	deletions uint32
}

func (r deletedRange) bounds() Range {
	const slots = slotCount / countedRanges
	return InSlots(r.ns, uint16(r.from*slots), uint16(r.to*slots))
}

// namespacesWithDeletions returns the namespaces that have counts.
func (sp *spaceState) namespacesWithDeletions() []uint32 {
	sp.mu.Lock()
	defer sp.mu.Unlock()
	return slices.Sorted(maps.Keys(sp.mu.deletions))
}

// mostDeletions divides a namespace into groups of the given number of counted ranges, and returns the group with the
// most deletions.
func (sp *spaceState) mostDeletions(ns uint32, width int) (best deletedRange) {
	sp.mu.Lock()
	defer sp.mu.Unlock()
	counts := sp.mu.deletions[ns]
	for from := 0; counts != nil && from < countedRanges; from += width {
		r := deletedRange{ns: ns, from: from, to: from + width}
		for _, n := range counts[r.from:r.to] {
			r.deletions += n
		}
		if r.deletions > best.deletions {
			best = r
		}
	}
	if best.deletions == 0 {
		delete(sp.mu.deletions, ns)
	}
	return best
}

func (sp *spaceState) forgetDeletions(r deletedRange) {
	sp.mu.Lock()
	defer sp.mu.Unlock()
	if counts := sp.mu.deletions[r.ns]; counts != nil {
		clear(counts[r.from:r.to])
	}
}

// CompactDeletions compacts the range of a crowded store in which recent checkpoints have deleted the largest share of
// the records, if that share is worth it, and reports whether it has done so. Calls must not be concurrent.
func (s *Store) CompactDeletions(ctx context.Context) (compacted bool, err error) {
	maxBytes := s.fs.stepBytes.Load()
	if err := s.usable(); err != nil || maxBytes == 0 {
		return false, err
	}
	keys, due, err := s.tableTotals()
	if err != nil {
		return false, err
	}
	// Each deletion is garbage, and so is the record that it hides.
	if due.bytes <= 2*maxBytes && due.deletions >= minDueTable && 2*float64(due.deletions) > minIndexGarbage*float64(due.entries) && !s.hasViews() {
		return true, s.compactRange(ctx, Range{[]byte{kindDue}, []byte{kindAbove}})
	}
	var best deletedRange
	bestShare := minRangeGarbage
	for _, ns := range s.space.namespacesWithDeletions() {
		r, size, err := s.densestRange(ns, maxBytes)
		if err != nil {
			return false, s.explain("read", err)
		}
		if size == 0 || size > 2*maxBytes { // the namespace was dropped, or a hash tag has put too much into few slots
			s.space.forgetDeletions(r)
		} else if share := float64(r.deletions) * keys.recordBytes() / float64(size); share > bestShare {
			best, bestShare = r, share
		}
	}
	if best.deletions == 0 {
		return false, nil
	}
	s.space.forgetDeletions(best)
	return true, s.compactRange(ctx, best.bounds())
}

// densestRange returns the range of a namespace that has the most deletions among those of about maxBytes, and its size.
func (s *Store) densestRange(ns uint32, maxBytes int64) (r deletedRange, size int64, err error) {
	total, err := s.tableBytes(InNamespace(ns))
	if err != nil {
		return r, 0, err
	}
	width := countedRanges
	if s.space.isLarge(ns) {
		width /= tableRanges
	}
	for width > 1 && int64(total)/countedRanges*int64(width) > maxBytes {
		width /= 2
	}
	if r = s.space.mostDeletions(ns, width); r.deletions == 0 {
		return r, 0, nil
	}
	total, err = s.tableBytes(r.bounds())
	return r, int64(total), err
}

func (s *Store) hasViews() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.openHandles.views > 0
}

// CompactNext compacts the next few tables of the last level, and all levels above them. Successive calls cycle through
// the store, and wrapped reports that this call has reached its end. Calls must not be concurrent.
func (s *Store) CompactNext(ctx context.Context) (wrapped bool, err error) {
	if err := s.usable(); err != nil {
		return false, err
	}
	cuts, err := s.reclaimBounds()
	if err != nil {
		return false, err
	}
	sp := &s.space
	sp.mu.Lock()
	step := Range{from: sp.mu.cursor, to: []byte{kindAbove}}
	sp.mu.cursor = nil
	if i := slices.IndexFunc(cuts, func(cut []byte) bool { return bytes.Compare(cut, step.from) > 0 }); i >= 0 {
		step.to, sp.mu.cursor = cuts[i], cuts[i]
	}
	wrapped = sp.mu.cursor == nil
	sp.mu.Unlock()
	if step.from == nil {
		step.from = []byte{0}
	}
	return wrapped, s.compactRange(ctx, step)
}

func (s *Store) compactRange(ctx context.Context, r Range) error {
	return s.await("compact", func() error { return s.db.Compact(ctx, r.from, r.to, false) })
}

// CollectOnce runs one pass of garbage collection if the value files have more than the given share of garbage, and
// returns the bytes that it has freed.
func (s *Store) CollectOnce(ctx context.Context, target float64) (freed int64, err error) {
	if err := s.usable(); err != nil || len(s.pickVictims(target, math.MaxUint64)) == 0 {
		return 0, err
	}
	return s.collectBest(ctx, target)
}
