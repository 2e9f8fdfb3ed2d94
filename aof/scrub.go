package aof

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/larder-db/larder/internal/sys/uncached"
)

// ScrubNext verifies the header and the synced records of the next segment, which may be the prepared one. It reads from
// the disk, bypassing the page cache, and calls pace after each read. more is false if no segment was left. damage
// wraps ErrDamaged. Entries that it affects become damaged entries. After an error the cursor is unchanged.
func (l *Log) ScrubNext(c *uncached.Cursor, pace func(bytes int) error) (more bool, damage, err error) {
	l.mu.Lock()
	segments := l.allSegmentsLocked()
	numbers := make([]uint64, len(segments))
	for i, s := range segments {
		numbers[i] = uint64(s.seq)
	}
	number, ok := c.Next(numbers)
	if !ok {
		l.mu.Unlock()
		return false, nil, nil
	}
	s := segments[slices.Index(numbers, number)]
	end := max(min(s.end, l.mu.synced-s.base), segmentHeaderSize)
	if s != l.currentLocked() {
		end = s.end
	}
	l.mu.Unlock()

	if damage, err = l.verifySegment(s, end, pace); err != nil {
		return false, nil, err
	}
	c.Done = number
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.Contains(l.allSegmentsLocked(), s) { // it has been retired, and its file may have been reused
		damage = nil
	}
	return true, damage, nil
}

// allSegmentsLocked returns the log's segments, followed by the prepared one.
func (l *Log) allSegmentsLocked() []*segment {
	all := slices.Clone(l.mu.segments)
	if l.mu.next != nil {
		all = append(all, l.mu.next)
	}
	return all
}

// verifySegment verifies a segment up to end, through a descriptor of its own.
func (l *Log) verifySegment(s *segment, end int64, pace func(bytes int) error) (damage, err error) {
	f, err := uncached.Open(l.opts.FS, s.path, pace)
	if errors.Is(err, fs.ErrNotExist) {
		return s.damage(0, "the file is missing"), nil
	} else if err != nil {
		return nil, err
	}
	sc := &scanner{segment: s, file: f, size: f.Size()}
	header, ok, damage := sc.view(0, segmentHeaderContent)
	switch {
	case damage != nil:
	case !ok || !slices.Equal(header, s.encodeHeader()):
		damage = s.damage(0, "the segment's header is corrupt")
	case end == 0:
		damage = s.damage(0, "the end of the segment's records is unknown")
	case f.Size() < s.size:
		damage = s.damage(f.Size(), fmt.Sprintf("the file has %d bytes, but was created with %d", f.Size(), s.size))
	default:
		damage = l.verifyRecords(sc, end, f.Err)
	}
	if err := errors.Join(f.Err(), f.Close()); err != nil {
		return nil, err
	}
	if damage != nil && !errors.Is(damage, ErrDamaged) {
		damage = s.damage(0, damage.Error())
	}
	return damage, nil
}

// verifyRecords returns the first damage before offset end, and reports all of it to the shards. interrupted returns an
// error once reads fail for another reason.
func (l *Log) verifyRecords(sc *scanner, end int64, interrupted func() error) (damage error) {
	var flawed indexSet // offsets, in units of the alignment
	for offset := int64(segmentHeaderSize); offset < end; {
		f, err := sc.examine(offset)
		next := offset + f.size()
		if err == nil && f.flaw == flawHole {
			next, err = sc.findHeader(offset, end, func(*record) bool { return true })
		}
		if err != nil {
			return err
		}
		if f.flaw != flawNone {
			flawed = append(flawed, indexRange{uint64(offset / alignment), uint64(next/alignment - 1)})
			damage = cmp.Or(damage, sc.segment.damage(offset, f.describe()))
		}
		offset = next
	}
	if damage != nil && interrupted() == nil {
		for _, id := range l.Shards() {
			l.Shard(id).noteDamageIn(sc.segment.seq, flawed, damage)
		}
	}
	return damage
}

// noteDamageIn calls noteDamage for the entries that begin at the given offsets of a segment.
func (s *ShardLog) noteDamageIn(seq uint32, starts indexSet, damage error) {
	for index, more := uint64(0), true; more; index++ {
		s.mu.RLock()
		index = max(index, s.mu.entries.firstIndex())
		var p location
		p, _, more = s.mu.entries.find(index)
		s.mu.RUnlock()
		if more && p.segment == seq && starts.has(uint64(p.start)) {
			_ = s.noteDamage(index, p, damage)
		}
	}
}
