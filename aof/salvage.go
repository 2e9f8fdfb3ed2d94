package aof

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// Salvage holds the readable entries of a damaged log.
type Salvage struct {
	segments []*segment
	shards   map[uint64]*salvagedShard
}

// salvagedShard is a shard's readable entries, which may have gaps.
type salvagedShard struct {
	entries map[uint64]salvagedEntry
	last    uint64 // no entry has a higher index
}

type salvagedEntry struct {
	segment  *segment
	location location
}

// NewSalvage reads all records in a directory that pass their checksums, and skips everything else. It changes nothing.
// The result must be closed.
func NewSalvage(fs vfs.FS, dir string) (*Salvage, error) {
	names, err := fs.List(dir)
	if err != nil {
		return nil, err
	}
	slices.Sort(names)
	s := &Salvage{shards: map[uint64]*salvagedShard{}}
	for _, name := range names {
		seq, ok := parseSegmentName(name)
		if !ok {
			continue
		}
		seg := &segment{seq: seq, path: fs.PathJoin(dir, name)}
		if seg.file, err = fs.Open(seg.path); err == nil {
			s.segments = append(s.segments, seg)
			err = s.scan(seg)
		}
		if err != nil {
			return nil, errors.Join(err, s.Close())
		}
	}
	return s, nil
}

// Close closes the files.
func (s *Salvage) Close() (err error) {
	for _, seg := range s.segments {
		err = errors.Join(err, seg.file.Close())
	}
	return err
}

// scan indexes a segment's valid records. It does not verify the segment header: with a wrong incarnation, no record
// is valid.
func (s *Salvage) scan(seg *segment) error {
	sc, err := newScanner(seg)
	if err != nil {
		return err
	}
	var header [segmentHeaderContent]byte
	if err := seg.readAt(header[:], 0); err != nil && !errors.Is(err, ErrDamaged) {
		return err
	}
	seg.incarnation = binary.LittleEndian.Uint64(header[16:])
	for offset := int64(segmentHeaderSize); offset < sc.size; {
		switch r, ok, err := sc.record(offset); {
		case err != nil: // not damage, which reads as zeros
			return err
		case !ok:
			offset += alignment
		default:
			s.applyRecord(&r, salvagedEntry{seg, newLocation(seg.seq, offset, r.size())})
			offset += r.size()
		}
	}
	return nil
}

// applyRecord updates a shard's entries for an entry or truncate record, and ignores other kinds.
func (s *Salvage) applyRecord(r *record, at salvagedEntry) {
	if !r.kind.isEntry() && r.kind != kindTruncate {
		return
	}
	sh := s.shards[r.shard]
	if sh == nil || r.kind == kindPlaceholder {
		sh = &salvagedShard{entries: map[uint64]salvagedEntry{}}
		s.shards[r.shard] = sh
	}
	// A new entry replaces its successors too, even if the record of the truncation is lost.
	for ; r.kind != kindCarried && sh.last >= max(r.index, 1) && len(sh.entries) > 0; sh.last-- {
		delete(sh.entries, sh.last)
	}
	if r.kind != kindTruncate {
		sh.entries[r.index], sh.last = at, max(sh.last, r.index)
	}
}

// Entries calls fn for a shard's consecutive readable entries after the one with the given index and term. It returns
// the index of the last of them, and the highest index that the shard is known to have had.
func (s *Salvage) Entries(shard, index, term uint64, fn func(*raft.Log) error) (last, known uint64, err error) {
	sh := s.shards[shard]
	if sh == nil {
		return index, index, nil
	}
	for last = index; ; last++ {
		var l raft.Log
		at, ok := sh.entries[last+1]
		if !ok || readEntry(at.segment, at.location, shard, last+1, &l) != nil || l.Term < term {
			return last, max(last, sh.last), nil
		}
		if err := fn(&l); err != nil {
			return last, sh.last, err
		}
		term = l.Term
	}
}
