package aof

import (
	"encoding/binary"
	"errors"
	"fmt"
)

const (
	// carryFactor is how many times their own size entries must keep on disk to be worth carrying.
	carryFactor = 4
	// maxCarry bounds, in bytes, how much is carried at once; a single entry may be larger. It all goes into one
	// write, so that all copies are in one segment, and every shard's writers wait for that.
	maxCarry = 2 << 20
	// maxRun bounds, in bytes, how much is read at once of entries that lie next to each other.
	maxRun = 256 << 10
)

// carryAttempts is how often carry starts anew because the log has changed meanwhile.
const carryAttempts = 3

// errChanged says that entries are no longer where they were.
var errChanged = errors.New("the entries were removed or moved")

// carry copies the shard's entries from old segments to the current one, if they are few. The entry of a
// quiet shard's last checkpoint has to stay readable forever, and would pin the log otherwise. The shard takes
// entries meanwhile, but for the moment in which the copies are written: the caller does not hold write.
//
// Afterwards the shard has no entry in a segment before that of the copies. This must be so: otherwise a segment
// between could go later (its entries truncated), and what is read after that would have a gap.
func (s *ShardLog) carry() error {
	for range carryAttempts {
		first, n, current := s.old()
		if n == 0 {
			return nil
		}
		if err := s.carryTo(current, first, n); !errors.Is(err, errTurned) && !errors.Is(err, errChanged) {
			if err != nil {
				err = fmt.Errorf("copying old entries of shard %d to the current segment: %w", s.id, err)
			}
			return err
		}
	}
	return nil
}

// old counts the entries at the front that are not in the current segment; n is 0 if they are not worth carrying.
func (s *ShardLog) old() (first uint64, n int, current uint32) {
	s.mu.RLock()
	oldest := s.mu.entries.oldest()
	s.mu.RUnlock()
	if oldest == nil {
		return 0, 0, 0
	}
	pinned, current := s.log.bytesBefore(oldest.seq)
	s.mu.RLock()
	defer s.mu.RUnlock()
	places, bytes := &s.mu.entries.places, int64(0)
	for ; n < places.n && places.at(n).segment != current; n++ {
		bytes += places.at(n).size()
		if bytes > pinned/carryFactor || bytes > maxCarry && n > 0 {
			return 0, 0, current
		}
	}
	return s.mu.entries.firstIndex(), n, current
}

// carryTo copies n entries to the current segment, or returns errTurned if that is another by now.
func (s *ShardLog) carryTo(current uint32, first uint64, n int) error {
	b, run := pool.Get().(*buffers), pool.Get().(*buffers)
	defer b.free()
	defer run.free()
	// From the last to the first: if the originals are gone when the log is read again, each copy
	// joins those that were read before it.
	for len(b.places) < n {
		if err := s.copyRun(first, first+uint64(n-len(b.places))-1, b, run); err != nil {
			return err
		}
	}
	s.write.Lock()
	defer s.write.Unlock()
	for i, p := range b.places {
		if now, _, ok := s.mu.entries.find(first + uint64(n-i) - 1); !ok || now != p {
			return errChanged
		}
	}
	w, err := s.log.appendIn(current, b.bytes, n)
	if err != nil {
		return err
	}
	var out []freed
	offset := w.offset
	s.mu.Lock()
	for i, p := range b.places {
		moved := newPlace(w.segment.seq, offset, p.size())
		out, _ = s.mu.entries.carry(first+uint64(n-i)-1, w.segment, moved, out)
		offset += p.size()
	}
	s.mu.Unlock()
	s.log.release(out)
	return nil
}

// copyRun appends the records of an entry and of those before it that lie next to it, down to first, as carried ones. Their payloads
// stay as they are. They are read at once into run: there may be tens of thousands of them.
func (s *ShardLog) copyRun(first, last uint64, b, run *buffers) error {
	from := len(b.places)
	segment, size := s.findRun(first, last, b)
	if segment == nil {
		return errChanged
	}
	defer segment.pin.RUnlock()
	if segment.file == nil {
		return ErrClosed
	}
	if int64(cap(run.bytes)) < size {
		run.bytes = make([]byte, size)
	}
	raw, start := run.bytes[:size], b.places[len(b.places)-1].offset()
	if _, err := segment.file.ReadAt(raw, start); err != nil {
		return fmt.Errorf("reading %s at offset %d: %w", segment.path, start, err)
	}
	for i, p := range b.places[from:] {
		at := len(b.bytes)
		b.bytes = append(b.bytes, raw[p.offset()-start:][:p.size()]...)
		header := b.bytes[at:]
		r, err := segment.check(header, p, s.id, last-uint64(i))
		if err != nil {
			return err
		}
		header[44] = byte(kindCarried)
		if r.kind == kindStandIn {
			header[45] = standInType
		}
		binary.LittleEndian.PutUint32(header[12:], 0) // the voucher of its old place
	}
	return nil
}

// findRun appends the places of a run of entries, the last one first, and pins their segment, which the caller unpins; nil: there is no
// such entry.
func (s *ShardLog) findRun(first, last uint64, b *buffers) (in *segment, size int64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	p, in, ok := s.mu.entries.find(last)
	if !ok {
		return nil, 0
	}
	for b.places, size = append(b.places, p), p.size(); last > first; last-- {
		before, _, ok := s.mu.entries.find(last - 1)
		if !ok || before.segment != p.segment || before.offset()+before.size() != p.offset() || size+before.size() > maxRun {
			break
		}
		b.places, size, p = append(b.places, before), size+before.size(), before
	}
	in.pin.RLock()
	return in, size
}
