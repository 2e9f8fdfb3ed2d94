package aof

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/larder-db/larder/internal/uncached"
)

// ScrubNext verifies the header and the synced records of the next segment, which may be the prepared one. It reads from
// the disk, bypassing the page cache, and calls pace after each read. more is false if no segment was left. damage
// wraps ErrDamaged. After an error the cursor is unchanged.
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
	case f.Size() < s.size:
		damage = s.damage(f.Size(), fmt.Sprintf("the file has %d bytes, but was created with %d", f.Size(), s.size))
	default:
		damage = sc.all(end, func(int64, *record) error { return nil })
	}
	if err := errors.Join(f.Err(), f.Close()); err != nil {
		return nil, err
	}
	if damage != nil && !errors.Is(damage, ErrDamaged) {
		damage = s.damage(0, damage.Error())
	}
	return damage, nil
}
