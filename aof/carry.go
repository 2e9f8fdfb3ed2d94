package aof

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

const (
	// Entries are carried only if the segments that they pin are at least carryFactor times their size, or must be erased.
	carryFactor = 4
	// maxCarry is the maximum number of bytes carried at once; a single entry may be larger. The copies go into a
	// single write, so that they share a segment, and that write blocks the writers of all shards.
	maxCarry = 2 << 20
	// maxRun is the maximum size in bytes of one read of adjacent entries.
	maxRun = 256 << 10
)

// carryAttempts is the maximum number of attempts that carry makes while the log changes concurrently.
const carryAttempts = 3

// errEntriesMoved means that entries were removed or relocated while they were being copied.
var errEntriesMoved = errors.New("the entries were removed or moved")

// carry copies the shard's entries from old segments to the current one, if they are small enough. The entry of an
// idle shard's last checkpoint must stay readable indefinitely, and would otherwise pin all later segments. Appends
// to the shard are blocked only while the copies are written. The caller must not hold s.write.
//
// After a copy, the shard should have no entry in an earlier segment than the copies. Otherwise a segment in between
// could be retired once its entries are truncated, and releases before 0.6.0 take the gap for damage.
//
// Damaged entries stay where they are until they are repaired or removed.
func (s *ShardLog) carry() error {
	for range carryAttempts {
		first, n, current := s.entriesToCarry()
		if n == 0 {
			return nil
		}
		err := s.carryTo(current, first, n)
		if errors.Is(err, ErrDamaged) {
			s.findDamage(first, n)
			return nil
		}
		if !errors.Is(err, errRotated) && !errors.Is(err, errEntriesMoved) {
			if err != nil {
				err = fmt.Errorf("copying old entries of shard %d to the current segment: %w", s.id, err)
			}
			return err
		}
	}
	return nil
}

// findDamage reads the n entries starting at first, so that the damaged ones are recorded.
func (s *ShardLog) findDamage(first uint64, n int) {
	for i := range uint64(n) {
		_ = s.GetLog(first+i, new(raft.Log))
	}
}

// entriesToCarry returns the first index and the count of the shard's leading entries that are outside the current
// segment, and that segment's number. n is 0 if the entries are not worth carrying.
func (s *ShardLog) entriesToCarry() (first uint64, n int, current uint32) {
	s.mu.RLock()
	oldest := s.mu.entries.oldest()
	s.mu.RUnlock()
	if oldest == nil {
		return 0, 0, 0
	}
	budget, current := s.log.carryBudget(oldest.seq)
	s.mu.RLock()
	defer s.mu.RUnlock()
	if len(s.mu.entries.damaged) > 0 {
		return 0, 0, current
	}
	locations, bytes := &s.mu.entries.locations, int64(0)
	for ; n < locations.n && locations.at(n).segment != current; n++ {
		bytes += locations.at(n).size()
		if bytes > budget || bytes > maxCarry && n > 0 {
			return 0, 0, current
		}
	}
	return s.mu.entries.firstIndex(), n, current
}

// carryBudget returns how many bytes are worth copying to release the segments from oldest on, and the number of the
// current segment.
func (l *Log) carryBudget(oldest uint32) (bytes int64, current uint32) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.mu.segments[:len(l.mu.segments)-1] {
		if s.seq >= oldest {
			bytes += s.onDisk()
		}
	}
	bytes /= carryFactor
	if oldest <= l.mu.erasedThrough {
		bytes = max(bytes, maxCarry)
	}
	return bytes, l.currentLocked().seq
}

// carryTo copies the n entries starting at first to segment current. It returns errRotated if that segment is no
// longer the current one, and errEntriesMoved if the entries changed concurrently.
func (s *ShardLog) carryTo(current uint32, first uint64, n int) error {
	b, run := pool.Get().(*buffers), pool.Get().(*buffers)
	defer b.free()
	defer run.free()
	// Copy in descending order, so that each copy is contiguous with the copies before it if the log is replayed
	// after the originals are gone.
	for len(b.locations) < n {
		if err := s.copyRun(first, first+uint64(n-len(b.locations))-1, b, run); err != nil {
			return err
		}
	}
	s.write.Lock()
	defer s.write.Unlock()
	for i, p := range b.locations {
		if now, _, ok := s.mu.entries.find(first + uint64(n-i) - 1); !ok || now != p {
			return errEntriesMoved
		}
	}
	w, err := s.log.appendIn(current, b.bytes, n)
	if err != nil {
		return err
	}
	var out []freedEntries
	offset := w.offset
	s.mu.Lock()
	for i, p := range b.locations {
		moved := newLocation(w.segment.seq, offset, p.size())
		out = s.mu.entries.carry(first+uint64(n-i)-1, w.segment, moved, out)
		offset += p.size()
	}
	s.mu.Unlock()
	s.log.release(out)
	return nil
}

// copyRun appends to b the record of entry last and those of the physically adjacent entries before it, down to first
// at most, marked as carried. The payloads are unchanged. There may be tens of thousands of records, so they are
// fetched with a single read, using run as the buffer.
func (s *ShardLog) copyRun(first, last uint64, b, run *buffers) error {
	from := len(b.locations)
	segment, size := s.findRun(first, last, b)
	if segment == nil {
		return errEntriesMoved
	}
	defer segment.pin.RUnlock()
	if segment.file == nil {
		return ErrClosed
	}
	if int64(cap(run.bytes)) < size {
		run.bytes = make([]byte, size)
	}
	raw, start := run.bytes[:size], b.locations[len(b.locations)-1].offset()
	if err := segment.readAt(raw, start); err != nil {
		return err
	}
	for i, p := range b.locations[from:] {
		at := len(b.bytes)
		b.bytes = append(b.bytes, raw[p.offset()-start:][:p.size()]...)
		header := b.bytes[at:]
		r, err := segment.check(header, p, s.id, last-uint64(i))
		if err != nil {
			return err
		}
		header[44] = byte(kindCarried)
		if r.kind == kindPlaceholder {
			header[45] = placeholderType
		}
		binary.LittleEndian.PutUint32(header[12:], 0) // clear the original's watermark
	}
	return nil
}

// findRun appends to b, in descending order, the locations of the physically adjacent entries that end with last. It
// returns their total size and their segment, which is pinned and must be unpinned by the caller. The segment is nil
// if entry last does not exist.
func (s *ShardLog) findRun(first, last uint64, b *buffers) (in *segment, size int64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	p, in, ok := s.mu.entries.find(last)
	if !ok {
		return nil, 0
	}
	for b.locations, size = append(b.locations, p), p.size(); last > first; last-- {
		before, _, ok := s.mu.entries.find(last - 1)
		if !ok || before.segment != p.segment || before.offset()+before.size() != p.offset() || size+before.size() > maxRun {
			break
		}
		b.locations, size, p = append(b.locations, before), size+before.size(), before
	}
	in.pin.RLock()
	return in, size
}
