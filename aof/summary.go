package aof

import (
	"encoding/binary"
	"maps"
	"slices"
	"sort"
)

// A summary is the payload of a watermark record. It repeats the index and term of every live entry, so that replay can
// tell which entries an unreadable stretch of the log has held. Releases before 0.6.0 ignore it. Numbers are uvarints:
//
//	version (1)
//	for each shard with entries: ID, last index, number of runs; for each run: first index, term

const summaryVersion = 1

// termRun is a sequence of entries with the same term. It ends where the next run begins.
type termRun struct{ first, term uint64 }

// termTable has the term of each of a shard's entries. A term of 0 is unknown.
type termTable struct {
	runs []termRun // empty if the shard has no entries
	last uint64
}

// runAfter returns the position of the first run that begins after index.
func (t *termTable) runAfter(index uint64) int {
	return sort.Search(len(t.runs), func(i int) bool { return t.runs[i].first > index })
}

// term returns the term of an entry, or 0.
func (t *termTable) term(index uint64) uint64 {
	if i := t.runAfter(index); i > 0 && index <= t.last {
		return t.runs[i-1].term
	}
	return 0
}

// set records the term of an entry. Entries between it and the known ones get an unknown term.
func (t *termTable) set(index, term uint64) {
	n := len(t.runs)
	if n > 0 && index == t.last+1 && t.runs[n-1].term == term {
		t.last = index
		return
	}
	if n == 0 {
		t.runs, t.last = []termRun{{index, term}}, index
		return
	}
	if index > t.last {
		t.runs, t.last = append(t.runs, termRun{t.last + 1, 0}), index
	} else if index < t.runs[0].first {
		t.runs = slices.Insert(t.runs, 0, termRun{index, 0})
	} else if t.term(index) == term {
		return
	}
	i := t.runAfter(index)
	if index < t.last && (i == len(t.runs) || t.runs[i].first > index+1) {
		t.runs = slices.Insert(t.runs, i, termRun{index + 1, t.runs[i-1].term})
	}
	if t.runs[i-1].first == index {
		t.runs[i-1].term = term
	} else {
		t.runs = slices.Insert(t.runs, i, termRun{index, term})
	}
	t.runs = slices.CompactFunc(t.runs, func(a, b termRun) bool { return a.term == b.term })
}

// truncateFrom drops the entries at and after index.
func (t *termTable) truncateFrom(index uint64) {
	if index == 0 {
		t.runs = nil
	} else if index <= t.last {
		t.runs, t.last = t.runs[:t.runAfter(index-1)], index-1
	}
}

// cutBelow drops the entries below index.
func (t *termTable) cutBelow(index uint64) {
	if i := t.runAfter(index); index > t.last {
		t.runs = nil
	} else if i > 0 {
		t.runs = slices.Delete(t.runs, 0, i-1)
		t.runs[0].first = index
	}
}

// termTables has the term table of each shard.
type termTables map[uint64]*termTable

// of returns the table of a shard, which it creates if necessary.
func (ts termTables) of(shard uint64) *termTable {
	t := ts[shard]
	if t == nil {
		t = new(termTable)
		ts[shard] = t
	}
	return t
}

// apply updates the tables for a record, and reports whether the record belongs to a shard.
func (ts termTables) apply(k kind, shard, index, term uint64) bool {
	switch k {
	case kindEntry:
		t := ts.of(shard)
		t.truncateFrom(index)
		t.set(index, term)
	case kindCarried:
		ts.of(shard).set(index, term)
	case kindPlaceholder:
		t := ts.of(shard)
		t.truncateFrom(0)
		t.set(index, term)
	case kindTruncate:
		ts.of(shard).truncateFrom(index)
	case kindCut:
		ts.of(shard).cutBelow(index)
	default:
		return false
	}
	return true
}

// applyAll calls apply for the finished records in buf, and reports whether one of them belongs to a shard.
func (ts termTables) applyAll(buf []byte) (changed bool) {
	for le := binary.LittleEndian; len(buf) > 0; buf = buf[recordSize(le.Uint32(buf[8:])):] {
		changed = ts.apply(kind(buf[44]), le.Uint64(buf[16:]), le.Uint64(buf[24:]), le.Uint64(buf[32:])) || changed
	}
	return changed
}

// appendSummary appends the encoded tables to buf.
func (ts termTables) appendSummary(buf []byte) []byte {
	buf = append(buf, summaryVersion)
	for _, shard := range slices.Sorted(maps.Keys(ts)) {
		t := ts[shard]
		if len(t.runs) == 0 {
			continue
		}
		buf = binary.AppendUvarint(binary.AppendUvarint(buf, shard), t.last)
		buf = binary.AppendUvarint(buf, uint64(len(t.runs)))
		for _, r := range t.runs {
			buf = binary.AppendUvarint(binary.AppendUvarint(buf, r.first), r.term)
		}
	}
	return buf
}

// isSummary reports whether r is an intact record with a summary.
func (r *record) isSummary() bool {
	return r.kind == kindWatermark && len(r.payload) > 0 && r.payload[0] == summaryVersion
}

// decodeSummary decodes the payload of a record for which isSummary is true, and reports whether it is valid.
func decodeSummary(payload []byte) (ts termTables, ok bool) {
	ts, ok, payload = termTables{}, true, payload[1:]
	next := func() uint64 {
		v, n := binary.Uvarint(payload)
		ok, payload = ok && n > 0, payload[max(n, 0):]
		return v
	}
	for ok && len(payload) > 0 {
		t := ts.of(next())
		t.runs, t.last = nil, next()
		for n, before := next(), uint64(0); ok && n > 0; n-- {
			r := termRun{next(), next()}
			ok = ok && r.first > before && r.first <= t.last
			t.runs, before = append(t.runs, r), r.first
		}
	}
	return ts, ok
}

// encodeSummaryLocked returns a finished record with the current summary. Its header repeats the log's start and state.
func (l *Log) encodeSummaryLocked() []byte {
	r := record{kind: kindWatermark, shard: uint64(l.mu.segments[0].seq), index: uint64(l.mu.recorded)}
	if l.mu.forgot {
		r.term = 1
	}
	return finishRecord(l.mu.terms.appendSummary(beginRecord(nil, &r)), 0)
}

// writeSummaryLocked writes an unsynced summary if the last one is outdated. It does not wait for space, and
// leaves the control reserve alone while there is no next segment. It may release the lock.
func (l *Log) writeSummaryLocked() {
	if !l.mu.summaryOutdated {
		return
	}
	need := int64(len(l.encodeSummaryLocked()))
	if need > l.segmentSize.Load()/4 || l.makeRoomLocked(need, onlyIfRoom) != nil {
		return
	}
	s, buf := l.currentLocked(), l.encodeSummaryLocked()
	room := s.size - s.end
	if l.mu.next == nil {
		room -= controlReserve
	}
	if int64(len(buf)) > room || l.writeLocked(buf) != nil {
		return
	}
	l.mu.contentEnd, l.mu.summaryOutdated = l.mu.written, false
}
