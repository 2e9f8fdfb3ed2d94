package aof

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/lock"
)

// ShardLog is the log of one shard: a monotonic raft.LogStore.
type ShardLog struct {
	log *Log
	id  uint64

	notify atomic.Pointer[func()] // see NotifyDamage

	// write is held throughout a change to the shard's log, from appending the record to updating mu.entries, so that
	// records are in the order of the changes. The lock order is write, mu, Log.mu.
	write lock.Mutex[changeLock]
	mu    struct {
		lock.RWMutex[entriesLock]
		entries entries
	}
}

var (
	_ raft.LogStore          = (*ShardLog)(nil)
	_ raft.MonotonicLogStore = (*ShardLog)(nil)
)

func newShardLog(l *Log, id uint64, e entries) *ShardLog {
	s := &ShardLog{log: l, id: id}
	s.mu.entries = e
	return s
}

// IsMonotonic implements raft.MonotonicLogStore. The log never has gaps.
func (s *ShardLog) IsMonotonic() bool { return true }

// FirstIndex returns the first entry's index, or 0 if there is none.
func (s *ShardLog) FirstIndex() (uint64, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.mu.entries.firstIndex(), nil
}

// LastIndex returns the last entry's index, or 0 if there is none.
func (s *ShardLog) LastIndex() (uint64, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.mu.entries.lastIndex(), nil
}

// Bytes returns the size of the shard's live entries in the log.
func (s *ShardLog) Bytes() int64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.mu.entries.bytes
}

// Behind returns the index of the earliest entry that is within approximately the given number of log bytes before
// the entry at index. The distance includes interleaved entries of other shards, but not segments that hold no entry
// of this shard. Carried entries count at their new location. The result is at most index, and 0 if there are no
// entries.
func (s *ShardLog) Behind(index uint64, bytes int64) uint64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	e := &s.mu.entries
	if e.empty() || index <= e.first {
		return min(index, e.firstIndex())
	}
	end := int(min(index, e.lastIndex()) - e.first)
	segments := slices.Sorted(maps.Keys(e.bySegment)) // their numbers have gaps
	starts := make([]int64, len(segments)+1)
	for n, seq := range segments {
		starts[n+1] = starts[n] + max(e.bySegment[seq].segment.size, e.bySegment[seq].end)
	}
	positionOf := func(i int) int64 {
		p := e.locations.at(i)
		n, _ := slices.BinarySearch(segments, p.segment)
		return starts[n] + p.offset()
	}
	to := positionOf(end) - bytes
	return e.first + uint64(sort.Search(end, func(i int) bool { return positionOf(i) >= to }))
}

// Span returns the last index of the longest run of entries that follows index after and stays within the given
// limits on count and bytes. The run always includes its first entry, whatever its size. If no entry follows, Span
// returns after.
func (s *ShardLog) Span(after uint64, entries int, bytes int64) uint64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	e := &s.mu.entries
	from := max(after+1, e.first)
	if e.empty() || from > e.lastIndex() {
		return after
	}
	to := from
	bytes -= e.locations.at(int(to - e.first)).size()
	for to < e.lastIndex() && to-from+1 < uint64(entries) {
		if bytes -= e.locations.at(int(to + 1 - e.first)).size(); bytes < 0 {
			break
		}
		to++
	}
	return to
}

// countStep is the number of entries that BytesBelow sums per acquisition of the lock.
const countStep = 4096

// BytesBelow is like Bytes but counts only the entries below index.
func (s *ShardLog) BytesBelow(index uint64) (bytes int64) {
	for from := uint64(0); from < index; {
		s.mu.RLock()
		e := &s.mu.entries
		if from = max(from, e.firstIndex()); from == 0 {
			from = index
		}
		to := min(index, from+countStep, e.lastIndex()+1)
		for i := from; i < to; i++ {
			bytes += e.locations.at(int(i - e.first)).size()
		}
		s.mu.RUnlock()
		if to <= from {
			break
		}
		from = to
	}
	return bytes
}

// buffers is pooled scratch space for encoding and reading records.
type buffers struct {
	bytes     []byte
	locations []location
	mapped    []byte // the mapping that backs bytes, or nil if bytes is on the Go heap
}

// placeholderType is the Raft entry type that a placeholder has when read.
const placeholderType = uint8(raft.LogNoop)

// maxPooled is the capacity in bytes of the largest buffer kept in the pool.
const maxPooled = 2 * maxWrite

var pool = sync.Pool{New: func() any { return new(buffers) }}

func (b *buffers) free() {
	b.unmap()
	if cap(b.bytes) > maxPooled {
		b.bytes = nil
	}
	b.bytes, b.locations = b.bytes[:0], b.locations[:0]
	pool.Put(b)
}

// GetLog reads an entry, or returns raft.ErrLogNotFound.
func (s *ShardLog) GetLog(index uint64, log *raft.Log) error {
	p, segment, ok := s.findAndPin(index)
	if !ok {
		return raft.ErrLogNotFound
	}
	err := readEntry(segment, p, s.id, index, log)
	segment.pin.RUnlock()
	return s.noteDamage(index, p, err)
}

// findAndPin looks up an entry and pins its segment. If ok is true, the caller must unpin the segment.
func (s *ShardLog) findAndPin(index uint64) (p location, segment *segment, ok bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if p, segment, ok = s.mu.entries.find(index); ok {
		segment.pin.RLock()
	}
	return p, segment, ok
}

// GetHead is like GetLog, but for a command it sets only the index, term and type. It then reads and verifies only
// the record header, so its cost does not depend on the entry's size.
func (s *ShardLog) GetHead(index uint64, log *raft.Log) error {
	p, segment, ok := s.findAndPin(index)
	if !ok {
		return raft.ErrLogNotFound
	}
	_, err := readSmallEntry(segment, p, s.id, index, 0, log)
	segment.pin.RUnlock()
	return s.noteDamage(index, p, err)
}

// GetSmallLog is GetLog for entries with at most maxSize bytes of data. For a larger command it sets only the index,
// the term and the type, and reports false.
func (s *ShardLog) GetSmallLog(index uint64, maxSize int, log *raft.Log) (complete bool, err error) {
	p, segment, ok := s.findAndPin(index)
	if !ok {
		return false, raft.ErrLogNotFound
	}
	complete, err = readSmallEntry(segment, p, s.id, index, maxSize, log)
	segment.pin.RUnlock()
	return complete, s.noteDamage(index, p, err)
}

func readSmallEntry(segment *segment, p location, shard, index uint64, maxSize int, log *raft.Log) (complete bool, err error) {
	var r record
	if p.size() > int64(maxSize) {
		r, err = segment.readHead(p, shard, index)
	} else {
		b := pool.Get().(*buffers)
		defer b.free()
		r, b.bytes, err = segment.read(p, shard, index, b.bytes)
		if err == nil && decodedSize(&r) <= maxSize {
			return true, decodeEntryAt(segment, p, &r, log)
		}
	}
	if err != nil {
		return false, err
	}
	if r.kind == kindPlaceholder || r.raftType != byte(raft.LogCommand) {
		return true, readEntry(segment, p, shard, index, log)
	}
	*log = raft.Log{Index: r.index, Term: r.term, Type: raft.LogCommand}
	return false, nil
}

func readEntry(segment *segment, p location, shard, index uint64, log *raft.Log) error {
	b := pool.Get().(*buffers)
	defer b.free()
	r, buf, err := segment.read(p, shard, index, b.bytes)
	b.bytes = buf
	if err != nil {
		return err
	}
	return decodeEntryAt(segment, p, &r, log)
}

func decodeEntryAt(segment *segment, p location, r *record, log *raft.Log) error {
	if r.kind == kindPlaceholder {
		r.raftType = placeholderType
	}
	if err := decodeEntry(r, log); err != nil {
		return segment.damage(p.offset(), err.Error())
	}
	return nil
}

// StoreLog stores an entry.
func (s *ShardLog) StoreLog(log *raft.Log) error { return s.StoreLogs([]*raft.Log{log}) }

// StoreLogs appends entries, which must directly follow the last entry. On success, all of them are as durable as the
// sync policy requires. On error, either none was stored or the log has failed.
func (s *ShardLog) StoreLogs(logs []*raft.Log) error {
	_, err := s.appendBatch(logs, true)
	return err
}

// WriteLogs is like StoreLogs, but returns once the entries are written and visible. If the policy requires a sync, the caller
// must not acknowledge them before it has called finishSync, which fails only if the log does. Otherwise finishSync is nil.
func (s *ShardLog) WriteLogs(logs []*raft.Log) (finishSync func() error, err error) {
	w, err := s.appendBatch(logs, false)
	if err != nil || !w.mustSync {
		return nil, err
	}
	return func() error { return s.log.awaitSync(w.position) }, nil
}

// appendBatch appends entries, and returns the result of their last write. acknowledge is that of Log.append.
func (s *ShardLog) appendBatch(logs []*raft.Log, acknowledge bool) (w appendResult, err error) {
	if len(logs) == 0 {
		return w, nil
	}
	s.write.Lock()
	defer s.write.Unlock()
	if err := s.validateBatch(logs); err != nil {
		return w, err
	}
	b := pool.Get().(*buffers)
	defer b.free()
	if w, err = s.writeEntries(logs, b, acknowledge); err != nil {
		return w, fmt.Errorf("storing entries %d to %d of shard %d: %w", logs[0].Index, logs[len(logs)-1].Index, s.id, err)
	}
	return w, nil
}

// validateBatch checks that the entries are contiguous with the log and with each other, and that none exceeds
// MaxEntrySize.
func (s *ShardLog) validateBatch(logs []*raft.Log) error {
	for i, log := range logs {
		if i == 0 && !s.mu.entries.canAppend(log.Index) || i > 0 && log.Index != logs[i-1].Index+1 {
			before := s.mu.entries.lastIndex()
			if i > 0 {
				before = logs[i-1].Index
			}
			return fmt.Errorf("entry %d of shard %d after entry %d: %w", log.Index, s.id, before, ErrNotContiguous)
		}
		if len(log.Data)+len(log.Extensions) > MaxEntrySize {
			return fmt.Errorf("entry %d of shard %d with %d bytes: %w", log.Index, s.id, len(log.Data)+len(log.Extensions), ErrTooLarge)
		}
	}
	return nil
}

// writeEntries appends the batch, in a single write unless it exceeds maxWrite, and then makes it visible to readers.
func (s *ShardLog) writeEntries(logs []*raft.Log, b *buffers, acknowledge bool) (w appendResult, err error) {
	var segments [1]*segment
	used := segments[:0] // the segment of each write; there is rarely more than one
	for i := 0; i < len(logs); {
		b.bytes = b.bytes[:0]
		b.reserve(encodedBound(logs[i]))
		from := len(b.locations)
		for i < len(logs) && (len(b.bytes) == 0 || len(b.bytes)+encodedBound(logs[i]) <= maxWrite) {
			start := len(b.bytes)
			b.bytes = appendEntry(b.bytes, s.id, logs[i])
			b.locations = append(b.locations, newLocation(0, int64(start), int64(len(b.bytes)-start)))
			i++
		}
		w, err = s.log.append(b.bytes, len(b.locations)-from, waitForRoom, acknowledge && i == len(logs))
		if err != nil {
			if from > 0 {
				err = s.rollBackBatch(logs[0].Index, b.locations[:from], used, err)
			}
			return w, err
		}
		for j := range b.locations[from:] {
			p := &b.locations[from+j]
			p.segment = w.segment.seq
			p.start += uint32(w.offset / alignment)
		}
		used = append(used, w.segment)
	}
	s.publish(logs[0].Index, b.locations, used)
	return w, nil
}

// rollBackBatch appends a truncate record for the written part of a batch whose remainder failed, so that a restart
// does not replay it. No reader has seen these entries. It returns cause, or fails the log if the record cannot be
// written.
func (s *ShardLog) rollBackBatch(first uint64, locations []location, used []*segment, cause error) error {
	r := record{kind: kindTruncate, shard: s.id, index: first}
	if _, err := s.log.append(appendControl(nil, r), 0, useReserve, true); err != nil {
		return s.log.fail(fmt.Errorf("cannot complete or roll back a partially written batch: %w", errors.Join(cause, err)))
	}
	var out []freedEntries
	for _, p := range locations {
		for used[0].seq != p.segment {
			used = used[1:]
		}
		out = append(out, freedEntries{used[0], 1})
	}
	s.log.release(out)
	return cause
}

// publish makes written entries visible to readers. used lists their segments in order.
func (s *ShardLog) publish(first uint64, locations []location, used []*segment) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, p := range locations {
		for used[0].seq != p.segment {
			used = used[1:]
		}
		s.mu.entries.push(first+uint64(i), used[0], p)
	}
}

// fail marks the log as permanently failed; see failLocked.
func (l *Log) fail(err error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failLocked(err)
}

// DeleteRange deletes the entries from min to max, which must be a prefix or a suffix of the log, or all of it.
func (s *ShardLog) DeleteRange(min, max uint64) error {
	prefix, err := s.deleteRange(min, max)
	if err == nil && prefix {
		err = s.carry()
	}
	return err
}

// deleteRange performs the deletion for DeleteRange, and reports whether it removed a proper prefix.
func (s *ShardLog) deleteRange(min, max uint64) (prefix bool, err error) {
	s.write.Lock()
	defer s.write.Unlock()
	e := &s.mu.entries
	switch first, last := e.firstIndex(), e.lastIndex(); {
	case e.empty() || min > max || max < first || min > last:
		return false, nil
	case max >= last:
		return false, s.truncate(min)
	case min <= first:
		return true, s.cut(max + 1)
	}
	return false, fmt.Errorf("deleting entries %d to %d of shard %d, which has %d to %d: %w",
		min, max, s.id, e.firstIndex(), e.lastIndex(), ErrNotContiguous)
}

// truncate drops the entries at and after index. The caller must hold s.write.
func (s *ShardLog) truncate(index uint64) error {
	r := record{kind: kindTruncate, shard: s.id, index: index}
	if _, err := s.log.append(appendControl(nil, r), 0, useReserve, true); err != nil {
		return fmt.Errorf("truncating shard %d from entry %d: %w", s.id, index, err)
	}
	s.mu.Lock()
	out := s.mu.entries.truncateFrom(index, nil)
	s.mu.Unlock()
	s.log.release(out)
	return nil
}

// CutBelow drops the entries below index, which must not exceed the last index. Remaining old entries that pin much
// more space than their own size are copied to the current segment. A cut is not synced, so the dropped entries may
// reappear after a crash.
func (s *ShardLog) CutBelow(index uint64) error {
	if err := s.cutBelow(index); err != nil {
		return err
	}
	return s.carry()
}

func (s *ShardLog) cutBelow(index uint64) error {
	s.write.Lock()
	defer s.write.Unlock()
	if s.mu.entries.empty() {
		return nil
	}
	if last := s.mu.entries.lastIndex(); index > last {
		return fmt.Errorf("removing the entries of shard %d before %d, but its last entry is %d: %w", s.id, index, last, ErrNotContiguous)
	}
	return s.cut(index)
}

// cut appends an unsynced cut record and drops the entries below index. The caller must hold s.write.
func (s *ShardLog) cut(index uint64) error {
	if index > s.mu.entries.firstIndex() {
		r := record{kind: kindCut, shard: s.id, index: index}
		if _, err := s.log.append(appendControl(nil, r), 0, useReserve, false); err != nil {
			return fmt.Errorf("removing the entries of shard %d before %d: %w", s.id, index, err)
		}
		s.mu.Lock()
		out := s.mu.entries.cutBelow(index, nil)
		s.mu.Unlock()
		s.log.release(out)
	}
	return nil
}

// Reset replaces all entries with a placeholder, which reads as a no-op entry with the given index and term, so that
// the log can continue at index+1. The change is on stable storage when Reset returns, regardless of the policy.
func (s *ShardLog) Reset(index, term uint64) error {
	if index == 0 {
		return fmt.Errorf("resetting shard %d to entry 0: %w", s.id, ErrNotContiguous)
	}
	s.write.Lock()
	defer s.write.Unlock()
	buf := appendControl(nil, record{kind: kindPlaceholder, shard: s.id, index: index, term: term})
	w, err := s.log.append(buf, 1, useReserve, true)
	if err == nil {
		err = s.log.Sync()
	}
	if err != nil {
		return fmt.Errorf("resetting shard %d to entry %d: %w", s.id, index, err)
	}
	s.mu.Lock()
	out := s.mu.entries.truncateFrom(0, nil)
	s.mu.entries.push(index, w.segment, newLocation(w.segment.seq, w.offset, int64(len(buf))))
	s.mu.Unlock()
	s.log.release(out)
	return nil
}
