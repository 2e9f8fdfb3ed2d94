package aof

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// maxUnstarted is the number of segments without records that a crash can leave: the one being started and the one
// prepared after it.
const maxUnstarted = 2

// loadedLog is the state read from a log directory.
type loadedLog struct {
	fs  vfs.FS
	dir string

	segments  []*segment // of the log, in order; the last one is the tail
	shards    map[uint64]*entries
	terms     termTables
	unstarted []uint32 // segments after the tail that have no records, in descending order
	dead      []uint32 // segments before the log's start, left behind by a crash
	spares    []string
	markers   []endMarker

	last    beginInfo // the tail's begin record, with policy, start and forgot updated by later records
	closed  bool      // the log was closed cleanly
	records int
	// watermark is the highest sync watermark in the tail.
	watermark int64

	flaws       []error // the first maxFlaws places with damage that loading has got past
	corrections []correction
}

const maxFlaws = 100

// noteFlaw records damage in a segment.
func (ld *loadedLog) noteFlaw(s *segment, err error) {
	if s.damaged = true; len(ld.flaws) < maxFlaws {
		ld.flaws = append(ld.flaws, err)
	}
}

// opener opens a file of the log, for reading or for reading and writing.
type opener func(path string) (vfs.File, error)

// load reads the whole log in a directory without modifying it. The caller must close the files of the returned
// segments, even after an error.
func load(fs vfs.FS, dir string, open opener) (*loadedLog, error) {
	ld := &loadedLog{fs: fs, dir: dir, shards: make(map[uint64]*entries), terms: termTables{}}
	names, err := fs.List(dir)
	if err != nil {
		return ld, fmt.Errorf("listing the log directory %s: %w", dir, err)
	}
	var numbers []uint32
	for _, name := range names {
		if seq, ok := parseSegmentName(name); ok {
			numbers = append(numbers, seq)
		} else if strings.HasPrefix(name, sparePrefix) {
			ld.spares = append(ld.spares, name)
		} else if m, ok := parseEndMarker(name); ok {
			ld.markers = append(ld.markers, m)
		}
	}
	slices.Sort(numbers)
	slices.Sort(ld.spares)
	numbers, err = ld.findTail(numbers, open)
	if err == nil {
		err = ld.checkUnstarted()
	}
	if err != nil || len(ld.segments) == 0 {
		return ld, err
	}
	if err := ld.readTailState(); err != nil {
		return ld, err
	}
	if err := ld.openEarlierSegments(numbers, open); err != nil {
		return ld, err
	}
	return ld, ld.replay()
}

// close closes the segment files. It is for read-only use, so it ignores errors.
func (ld *loadedLog) close() {
	for _, s := range ld.segments {
		s.closeFile()
	}
}

// open opens segment seq and verifies its header. If the header is corrupt, the segment gets the given incarnation, or
// open fails if that is nil.
func (ld *loadedLog) open(seq uint32, open opener, incarnation *uint64) (*segment, error) {
	s := &segment{seq: seq, path: ld.fs.PathJoin(ld.dir, segmentName(seq))}
	var err error
	if s.file, err = open(s.path); err != nil {
		return nil, fmt.Errorf("opening the log's segment %s: %w", s.path, err)
	}
	corrected, err := s.readHeader()
	if err == errSegmentHeader {
		if err = s.damage(0, err.Error()); incarnation != nil {
			ld.noteFlaw(s, err)
			s.incarnation, err = *incarnation, nil
		}
	}
	if err != nil {
		return nil, errors.Join(err, s.file.Close())
	}
	if corrected {
		ld.noteFlaw(s, s.damage(0, (&finding{flaw: flawCorrected}).describe()))
		ld.corrections = append(ld.corrections, correction{s, 0, s.encodeHeader()})
	}
	if s.truncated {
		ld.noteFlaw(s, s.damage(s.size, "the file has been truncated"))
	}
	return s, nil
}

// findTail searches backward for the last segment that has a begin record, and returns the segment numbers before it.
func (ld *loadedLog) findTail(numbers []uint32, open opener) ([]uint32, error) {
	for i := len(numbers) - 1; i >= 0; i-- {
		s, err := ld.open(numbers[i], open, nil)
		if err != nil {
			return nil, err
		}
		ld.segments = []*segment{s}
		sc, err := newScanner(s)
		if err != nil {
			return nil, err
		}
		first, begun, err := sc.readBeginInfo()
		if err != nil {
			return nil, err
		}
		if begun {
			ld.last = first
			return numbers[:i], nil
		}
		if len(ld.unstarted) == maxUnstarted {
			return nil, s.damage(segmentHeaderSize, "the segment has no first record")
		}
		if err := sc.checkEnd(segmentHeaderSize); err != nil {
			return nil, err
		}
		ld.unstarted = append(ld.unstarted, s.seq)
		ld.segments, ld.corrections = nil, nil // the file gets a new header when it is used
		if err := s.file.Close(); err != nil {
			return nil, fmt.Errorf("closing %s: %w", s.path, err)
		}
	}
	return nil, nil
}

// checkUnstarted returns an error unless the segments without records directly follow the tail or, if there is no
// tail, are numbered from 1.
func (ld *loadedLog) checkUnstarted() error {
	next := uint32(1)
	if len(ld.segments) > 0 {
		next = ld.segments[0].seq + 1
	}
	for _, seq := range slices.Backward(ld.unstarted) {
		if seq != next {
			return &DamageError{
				Path:   ld.fs.PathJoin(ld.dir, segmentName(next)),
				Detail: fmt.Sprintf("the segment is missing, but the later segment %s exists", segmentName(seq)),
			}
		}
		next++
	}
	return nil
}

// readTailState scans the tail to find its end, the log's state and the log's start, which determines the other
// segments that must exist.
func (ld *loadedLog) readTailState() error {
	tail := ld.segments[0]
	sc, err := newScanner(tail)
	if err != nil {
		return err
	}
	hasState := ld.last.start != 0 // the begin record is intact
	tail.end, err = sc.tail(func(offset int64, r *record) error {
		ld.closed, ld.watermark = r.kind == kindClosed, max(ld.watermark, r.watermark)
		start := r.index
		if r.isSummary() {
			start = r.shard
		}
		if r.kind == kindStart || r.isSummary() {
			if start < uint64(ld.last.start) || start > uint64(tail.seq) {
				return tail.damage(offset, fmt.Sprintf("the log cannot start at segment %d", start))
			}
			ld.last.start = uint32(start)
		}
		if r.kind == kindState || r.isSummary() {
			if r.index > uint64(No) || r.term > 1 {
				return tail.damage(offset, "a record has an unknown log state")
			}
			ld.last.policy, ld.last.forgot = SyncPolicy(r.index), r.term == 1
			hasState = true
		}
		return nil
	})
	switch {
	case err != nil:
		return err
	case ld.last.start == 0 || !hasState:
		return tail.damage(segmentHeaderSize, "the segment's first record is corrupt")
	case ld.last.start > tail.seq:
		return tail.damage(segmentHeaderSize, fmt.Sprintf("the log cannot start at segment %d", ld.last.start))
	case ld.closed:
		return nil
	}
	return sc.checkEnd(tail.end)
}

// maxMissingSegments limits the missing segments that a log can be opened without.
const maxMissingSegments = 1 << 10

// openEarlierSegments opens the segments from the log's start up to the tail. It takes each segment's end offset from
// the begin record of its successor. The end remains 0 if that record is lost. A missing segment has no file.
func (ld *loadedLog) openEarlierSegments(numbers []uint32, open opener) error {
	first, _ := slices.BinarySearch(numbers, ld.last.start)
	ld.dead = slices.Clone(numbers[:first])
	slices.Reverse(ld.dead)
	successor, missing := ld.last, 0
	for seq := ld.segments[0].seq - 1; seq >= ld.last.start; seq-- {
		if _, exists := slices.BinarySearch(numbers, seq); !exists {
			s := &segment{seq: seq, path: ld.fs.PathJoin(ld.dir, segmentName(seq))}
			err := s.damage(0, fmt.Sprintf("the segment is missing, and the log needs all segments from %s onward", segmentName(ld.last.start)))
			if missing++; missing > maxMissingSegments {
				return err
			}
			ld.noteFlaw(s, err)
			ld.segments, successor = slices.Insert(ld.segments, 0, s), beginInfo{}
			continue
		}
		s, err := ld.open(seq, open, &successor.prevIncarnation)
		if err != nil {
			return err
		}
		ld.segments = slices.Insert(ld.segments, 0, s)
		if s.end = successor.prevEnd; s.end != 0 && s.incarnation != successor.prevIncarnation {
			return s.damage(16, fmt.Sprintf("the segment is not the predecessor of %s", ld.segments[1].path))
		}
		sc, err := newScanner(s)
		if err != nil {
			return err
		}
		if successor, _, err = sc.readBeginInfo(); err != nil {
			return err
		}
	}
	return nil
}

func (ld *loadedLog) shard(id uint64) *entries {
	e := ld.shards[id]
	if e == nil {
		fresh := newEntries()
		e = &fresh
		ld.shards[id] = e
	}
	return e
}

// openForReading returns the read-only opener that the offline tools use.
func openForReading(fs vfs.FS) opener {
	return func(path string) (vfs.File, error) { return fs.Open(path) }
}

// openForAppending returns the opener that Open uses. It opens all segments for writing, because they may be
// recycled.
func openForAppending(fs vfs.FS) opener {
	return func(path string) (vfs.File, error) {
		return fs.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	}
}
