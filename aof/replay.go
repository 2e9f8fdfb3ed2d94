package aof

import (
	"errors"
	"fmt"
)

// Replay judges each record separately:
//
//	one bit of a header or a begin record   is corrected
//	the payload of an entry                 makes that entry a damaged one
//	anything else                           is a hole, which extends to the next valid header
//
// A hole may have held entries and truncations of any shard. Replay is in doubt until the next summary, against which it
// then checks all entries: one that is absent, or has another term, is damaged. If no summary follows, nothing shows which
// entries the node has acknowledged, and the log cannot be opened.

const (
	// maxHoleEntries is the largest gap between entries that a hole is assumed to have held. After a larger one, as
	// ShardLog.Reset causes, replay drops the earlier entries.
	maxHoleEntries = 1 << 22
	// maxLostEntries limits the entries without a record that one step of the replay adds to a shard.
	maxLostEntries = 1 << 26
)

// position is an offset in a segment.
type position struct {
	segment *segment
	offset  int64
}

// replayer is the state of a replay.
type replayer struct {
	*loadedLog
	hole position // the first hole since the last summary; the segment is nil if there is none
	// carried has the shards with carried entries. Their other entries may be in retired segments, which leaves gaps until
	// a later record removes the entries.
	carried map[uint64]bool
}

// replay rebuilds each shard's entry index from the records of all segments.
func (ld *loadedLog) replay() error {
	rp := &replayer{loadedLog: ld, carried: map[uint64]bool{}}
	for _, s := range ld.segments {
		if err := rp.replaySegment(s); err != nil {
			return err
		}
	}
	if at := rp.hole; at.segment != nil {
		return at.segment.damage(at.offset, "records are corrupt or missing, and no later record shows what they were")
	}
	for id, e := range ld.shards {
		for _, r := range e.damaged {
			for index := r.first; index <= r.last; index++ {
				if p, s, _ := e.find(index); p.isLost() && ld.terms.of(id).term(index) == 0 {
					return s.damage(p.offset(), fmt.Sprintf("entry %d of shard %d is missing", index, id))
				}
			}
		}
		for _, sh := range e.bySegment {
			sh.segment.live += sh.live
		}
	}
	return nil
}

// replaySegment replays a segment up to its end, or the whole file if the end is not known.
func (rp *replayer) replaySegment(s *segment) error {
	if s.file == nil {
		rp.noteHole(position{s, 0})
		return nil
	}
	sc, err := newScanner(s)
	if err != nil {
		return err
	}
	offset, end := int64(segmentHeaderSize), s.end
	if end == 0 {
		end = sc.size
	}
	for offset < end {
		f, err := sc.examine(offset)
		if err != nil {
			return err
		}
		next := offset + f.size()
		if f.flaw != flawNone {
			rp.noteFlaw(s, s.damage(offset, f.describe()))
		}
		if f.flaw == flawHole {
			rp.noteHole(position{s, offset})
			next, err = sc.findHeader(offset, end, func(*record) bool { return true })
		} else {
			err = rp.replayRecord(position{s, offset}, &f)
		}
		if err != nil {
			return err
		}
		offset = next
	}
	if s.end == 0 { // its last records may be a discarded tail
		rp.noteHole(position{s, segmentHeaderSize})
	} else if offset != end {
		return s.damage(end, "the segment's records do not end at the offset recorded in the next segment")
	}
	return nil
}

func (rp *replayer) noteHole(at position) {
	if rp.hole.segment == nil {
		rp.hole = at
	}
}

// replayRecord applies a record whose header is known.
func (rp *replayer) replayRecord(at position, f *finding) error {
	s, r := at.segment, &f.record
	rp.records++
	if f.flaw == flawCorrected {
		rp.corrections = append(rp.corrections, correction{s, at.offset, f.corrected})
	}
	var err error
	switch {
	case r.kind == kindBegin && at.offset != segmentHeaderSize:
		err = errors.New("the segment has a second begin record")
	case r.kind.isEntry():
		err = rp.replayEntry(at, r, f.flaw == flawPayload)
	case r.kind == kindTruncate:
		rp.shard(r.shard).truncateFrom(r.index, nil)
	case r.kind == kindCut:
		rp.shard(r.shard).cutBelow(r.index, nil)
	case rp.hole.segment != nil && r.isSummary():
		err = rp.applySummary(r)
	}
	if err != nil {
		return s.damage(at.offset, err.Error())
	}
	rp.terms.apply(r.kind, r.shard, r.index, r.term)
	return nil
}

// replayEntry adds an entry, a carried entry or a placeholder to its shard.
func (rp *replayer) replayEntry(at position, r *record, damaged bool) error {
	e, p := rp.shard(r.shard), newLocation(at.segment.seq, at.offset, r.size())
	inDoubt := rp.hole.segment != nil
	switch {
	case r.index == 0:
		return fmt.Errorf("an entry of shard %d has index 0", r.shard)
	case r.kind == kindPlaceholder:
		e.truncateFrom(0, nil)
	case r.kind == kindCarried:
		rp.carried[r.shard] = true
		if damaged && e.has(r.index) && rp.terms.of(r.shard).term(r.index) == r.term {
			return nil // the original is still there
		}
	case e.canAppend(r.index):
	case inDoubt && r.index <= e.lastIndex():
		e.truncateFrom(r.index, nil)
	case inDoubt && r.index-e.lastIndex() > maxHoleEntries:
		e.truncateFrom(0, nil)
		rp.terms.of(r.shard).truncateFrom(0)
	case !inDoubt && (!rp.carried[r.shard] || r.index <= e.lastIndex()):
		return fmt.Errorf("entry %d of shard %d follows entry %d", r.index, r.shard, e.lastIndex())
	}
	if e.canAppend(r.index) {
		e.push(r.index, at.segment, p)
	} else {
		gap := at
		if inDoubt {
			gap = rp.hole
		}
		if err := e.extend(r.index, r.index, gap); err != nil {
			return err
		}
		e.carry(r.index, at.segment, p, nil)
	}
	if damaged {
		e.damaged.add(r.index)
	}
	return nil
}

// applySummary ends the doubt after a hole, by making each shard's entries agree with a summary. Lost entries count as
// live entries of the hole's segment, which therefore stays until they are repaired or removed.
func (rp *replayer) applySummary(r *record) error {
	summary, ok := decodeSummary(r.payload)
	if !ok {
		return errors.New("a summary is malformed")
	}
	for id := range summary {
		rp.shard(id)
	}
	for id, e := range rp.shards {
		have, want := rp.terms.of(id), summary.of(id)
		if len(want.runs) == 0 {
			e.truncateFrom(0, nil)
			continue
		}
		e.cutBelow(want.runs[0].first, nil)
		e.truncateFrom(want.last+1, nil)
		for index := e.firstIndex(); e.has(index); index++ {
			if have.term(index) != want.term(index) {
				e.carry(index, rp.hole.segment, lostAt(rp.hole), nil)
				e.damaged.add(index)
			}
		}
		if err := e.extend(want.runs[0].first, want.last, rp.hole); err != nil {
			return err
		}
	}
	rp.terms, rp.hole = summary, position{}
	return nil
}

// lostAt returns the location of an entry that has no record.
func lostAt(at position) location { return newLocation(at.segment.seq, at.offset, 0) }

// extend adds damaged entries without a record, until the shard has all entries from first to last.
func (e *entries) extend(first, last uint64, at position) error {
	if !e.empty() {
		first, last = min(first, e.first), max(last, e.lastIndex())
	}
	if last-first >= e.count()+maxLostEntries {
		return fmt.Errorf("too many of the entries %d to %d are missing", first, last)
	}
	p := lostAt(at)
	if e.empty() {
		e.push(first, at.segment, p)
		e.damaged.add(first)
	}
	for e.first > first {
		e.first--
		e.locations.pushFront(p)
		e.addUsage(at.segment, p)
		e.damaged.add(e.first)
	}
	for e.lastIndex() < last {
		e.push(e.lastIndex()+1, at.segment, p)
		e.damaged.add(e.lastIndex())
	}
	return nil
}
