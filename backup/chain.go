package backup

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"sort"

	"github.com/larder-db/larder/cluster/metadata"
)

// This file is the planner. It decides which of a shard's stored objects form its history, and does no I/O. Restores, checks,
// standbys, pruning and recoveries all get their answer from planChain.
//
// An index and a term identify an entry and everything before it, and terms never fall along a log. A recovery, or a power failure
// of a majority, continues from an earlier entry in a higher term. The highest known term therefore survives, and each known entry
// rules out the entries of lower terms at or after its index.
//
//	trunk        the surviving history
//	abandoned    describes an entry that the cluster has lost and continued without
//	run          a part of the trunk that is stored without a gap, with the backups whose snapshots fall within it
//	hole         the entries of the trunk that are missing after a run
//	empty start  the state in which recover-shard --empty has left a shard; it begins a run, and needs no backup
//
// A shard can be restored to any entry of a run, from the run's first backup or its empty start on.

// shardObjects is what is known of one shard at a backup location. Any subset of its objects gives a valid chain, but only the
// objects around a position show whether that is abandoned.
type shardObjects struct {
	log       []LogChunk
	snapshots []Shard
	branches  []Branch
	// logged has entries that the shard is known to have had, such as those of restore points.
	logged []Position
}

// chain is the surviving history of one shard.
type chain struct {
	trunk
	runs  []run   // oldest first
	aside []Aside // the chunks that are abandoned in whole or in part, or incomplete
}

// Aside is a log chunk that is excluded from the history, with the reason.
type Aside struct {
	LogChunk
	Why string
}

// run is a contiguous part of a shard's log. It may consist of only a backup's snapshot.
type run struct {
	first, last          Position   // first is the entry before the first chunk
	startClock, endClock int64      // the shard's clock at the first snapshot (0 if none) and at the end
	startIndex           uint64     // of that snapshot
	log                  []LogChunk // a chunk may extend beyond its successor's first entry, or beyond last
	numBackups           int        // number of backups whose snapshots fall within the run
	isComplete           bool       // no hole follows: the trunk ends here, or continues with an empty start
}

// planChain returns the surviving history among a shard's objects.
func planChain(objects shardObjects) *chain {
	segments, incomplete := joinPieces(objects.log)
	c := &chain{trunk: planTrunk(segments, objects), aside: incomplete}
	c.linkRuns(c.dropAbandoned(segments))
	c.attachSnapshots(objects.snapshots)

	logged := slices.Clone(objects.logged)
	for _, b := range objects.branches {
		logged = append(logged, b.Parent)
	}
	c.markComplete(slices.DeleteFunc(logged, c.abandons))
	return c
}

// trunk has the start of each known term of the surviving history, highest term first.
type trunk []Branch

// planTrunk returns the trunk that the objects imply.
func planTrunk(segments []segment, objects shardObjects) (t trunk) {
	starts := slices.Clone(objects.branches)
	addEntry := func(at Position) {
		if at.Index > 0 {
			starts = append(starts, branchAt(at))
		}
	}
	for _, s := range segments {
		starts = append(starts, Branch{Term: s.Term, Parent: s.parent()})
		addEntry(s.parent())
	}
	for _, s := range objects.snapshots {
		addEntry(s.position())
	}
	for _, at := range objects.logged {
		addEntry(at)
	}
	slices.SortFunc(starts, func(a, b Branch) int {
		return cmp.Or(cmp.Compare(b.Term, a.Term), cmp.Compare(a.Parent.Index, b.Parent.Index), cmp.Compare(a.Parent.Term, b.Parent.Term))
	})
	for _, b := range slices.CompactFunc(starts, func(a, b Branch) bool { return a.Term == b.Term }) {
		// A later recovery may have returned to the entries that this one had abandoned.
		if !t.abandons(Position{Index: b.Parent.Index + 1, Term: b.Term}) {
			t = append(t, b)
		}
	}
	return t
}

// lastIndexOf returns the highest index that an entry of a term can have on the trunk.
func (t trunk) lastIndexOf(term uint64) uint64 {
	last := uint64(math.MaxUint64)
	for _, b := range t {
		switch {
		case b.Term <= term:
			return last
		case b.Parent.Term < term:
			return 0
		}
		last = min(last, b.Parent.Index)
	}
	return last
}

// abandons reports whether an entry is known not to be on the trunk.
func (t trunk) abandons(at Position) bool { return at.Index > t.lastIndexOf(at.Term) }

// endsBefore reports whether the trunk has entries, and all of them have lower terms than an entry.
func (t trunk) endsBefore(at Position) bool { return len(t) > 0 && t[0].Term < at.Term }

// dropAbandoned returns the segments that begin on the trunk, shortened to their part of it.
func (c *chain) dropAbandoned(segments []segment) (kept []segment) {
	for _, s := range segments {
		if last := c.lastIndexOf(s.Term); last < s.Last {
			s.Last = last
			for _, piece := range s.pieces {
				c.aside = append(c.aside, Aside{piece, "an abandoned branch: the cluster lost these entries and continued with different ones"})
			}
		}
		if s.First <= s.Last {
			kept = append(kept, s)
		}
	}
	return kept
}

// linkRuns sets c.runs from segments of the trunk.
func (c *chain) linkRuns(left []segment) {
	for len(left) > 0 {
		r := newestRun(left)
		left = slices.DeleteFunc(left, func(s segment) bool { return s.Last >= r.first.Index })
		c.runs = append(c.runs, r)
	}
	slices.Reverse(c.runs)
}

// attachSnapshots assigns each snapshot on the trunk to the run that contains its last entry, or to a new run if there is none.
func (c *chain) attachSnapshots(snapshots []Shard) {
	for _, s := range snapshots {
		at := s.position()
		if c.abandons(at) {
			continue
		}
		r := c.runOf(at)
		if r == nil {
			c.runs = append(c.runs, run{first: at, last: at, endClock: s.Clock})
			r = &c.runs[len(c.runs)-1]
		}
		if r.numBackups == 0 || s.Index < r.startIndex {
			r.startClock, r.startIndex = s.Clock, s.Index
		}
		r.numBackups++
		if at == r.last {
			r.endClock = max(r.endClock, s.Clock)
		}
	}
	slices.SortFunc(c.runs, func(a, b run) int { return comparePositions(a.last, b.last) })
}

// markComplete sets run.isComplete. logged has entries of the trunk, which may not be stored.
func (c *chain) markComplete(logged []Position) {
	for i := range c.runs {
		r, next := &c.runs[i], uint64(math.MaxUint64)
		if i+1 < len(c.runs) {
			if !c.runs[i+1].startsEmpty() {
				continue
			}
			next = c.runs[i+1].first.Index
		}
		r.isComplete = !slices.ContainsFunc(logged, func(at Position) bool { return r.last.Index < at.Index && at.Index < next })
	}
}

// runOf returns the run that contains an entry, or nil.
func (c *chain) runOf(at Position) *run {
	for i := range c.runs {
		if c.runs[i].contains(at) {
			return &c.runs[i]
		}
	}
	return nil
}

// isNewest reports whether no entry after a run is stored, or known to be missing.
func (c *chain) isNewest(r *run) bool { return r.isComplete && r == &c.runs[len(c.runs)-1] }

// emptyStartBetween returns the last run whose empty start lies after one index and not after another, or nil.
func (c *chain) emptyStartBetween(after, last uint64) *run {
	for i := range slices.Backward(c.runs) {
		if r := &c.runs[i]; r.startsEmpty() && after < r.first.Index && r.first.Index <= last {
			return r
		}
	}
	return nil
}

// runBefore returns the predecessor of a run, or nil.
func (c *chain) runBefore(r *run) *run {
	for i := 1; i < len(c.runs); i++ {
		if r == &c.runs[i] {
			return &c.runs[i-1]
		}
	}
	return nil
}

// lastRunFrom returns the last run that follows r without a hole.
func (c *chain) lastRunFrom(r *run) *run {
	for i := 1; i < len(c.runs); i++ {
		if r == &c.runs[i-1] && r.isComplete {
			r = &c.runs[i]
		}
	}
	return r
}

// runBetween returns the run that leads from one entry to another, or ErrLogShort, ErrLogHole or ErrLogBranch.
func (c *chain) runBetween(after, to Position) (*run, error) {
	if c.abandons(after) || branchAt(to).abandons(after) {
		return nil, ErrLogBranch
	}
	if r := c.runOf(after); r != nil && r.contains(to) {
		return r, nil
	}
	if n := len(c.runs); n > 0 && c.runs[n-1].first.Index > after.Index {
		return nil, ErrLogHole
	}
	return nil, ErrLogShort
}

// startsEmpty reports whether the run begins with an empty start.
func (r *run) startsEmpty() bool {
	return len(r.log) > 0 && metadata.IsEmptyStart(r.first.Index, r.first.Term)
}

// termAt returns the term of the entry at index. ok is false if the index is outside the run.
func (r *run) termAt(index uint64) (term uint64, ok bool) {
	if index == r.first.Index {
		return r.first.Term, true
	}
	i := r.chunkOf(index)
	if i < 0 || index > r.last.Index {
		return 0, false
	}
	return r.log[i].Term, true
}

// chunkOf returns the index in r.log of the last chunk that begins at or before an entry, or -1. Where chunks overlap, the later one
// takes precedence.
func (r *run) chunkOf(index uint64) int {
	return sort.Search(len(r.log), func(i int) bool { return r.log[i].First > index }) - 1
}

// contains reports whether the run has an entry with the given index and term.
func (r *run) contains(at Position) bool {
	term, ok := r.termAt(at.Index)
	return ok && term == at.Term
}

// segment is the unit from which runs are built: one chunk of whole entries, or all pieces of one large entry.
type segment struct {
	LogChunk
	pieces []LogChunk
}

// joinPieces groups chunks into segments. The pieces of an incomplete entry are returned in aside.
func joinPieces(log []LogChunk) (list []segment, aside []Aside) {
	type entry struct {
		at     Position
		pieces int
	}
	cut := map[entry][]LogChunk{}
	for _, s := range log {
		if s.Pieces == 0 {
			list = append(list, segment{s, []LogChunk{s}})
			continue
		}
		e := entry{Position{Index: s.First, Term: s.Term}, s.Pieces}
		if !slices.ContainsFunc(cut[e], func(other LogChunk) bool { return other.Piece == s.Piece }) {
			cut[e] = append(cut[e], s)
		}
	}
	for e, pieces := range cut {
		slices.SortFunc(pieces, func(a, b LogChunk) int { return a.Piece - b.Piece })
		if len(pieces) == e.pieces {
			list = append(list, segment{pieces[len(pieces)-1], pieces})
			continue
		}
		for _, s := range pieces {
			aside = append(aside, Aside{s, fmt.Sprintf("only %d of the entry's %d pieces are stored", len(pieces), e.pieces)})
		}
	}
	return list, aside
}

// parent returns the entry before the chunk.
func (s *LogChunk) parent() Position { return Position{Index: s.First - 1, Term: s.Before} }

func (s *LogChunk) lastPosition() Position { return Position{Index: s.Last, Term: s.Term} }

// newestRun builds the run that ends at the newest entry by following links backward. It sorts left, which must not be
// empty.
func newestRun(left []segment) (r run) {
	// Sort by term and first index. reach[i] is the segment of the same term, at or before i, that extends furthest.
	slices.SortFunc(left, func(a, b segment) int { return cmp.Or(cmp.Compare(a.Term, b.Term), cmp.Compare(a.First, b.First)) })
	reach := make([]int, len(left))
	newest := 0
	for i := range left {
		reach[i] = i
		if i > 0 && left[i-1].Term == left[i].Term && left[reach[i-1]].Last >= left[i].Last {
			reach[i] = reach[i-1]
		}
		if comparePositions(left[i].lastPosition(), left[newest].lastPosition()) > 0 {
			newest = i
		}
	}
	r.last, r.endClock = left[newest].lastPosition(), left[newest].Clock
	for at := newest; ; {
		l := &left[at]
		for _, s := range slices.Backward(l.pieces) {
			r.log = append(r.log, s)
		}
		r.first = l.parent()
		// Find the last segment with the predecessor's term that begins at or before the predecessor.
		i := sort.Search(len(left), func(i int) bool {
			return left[i].Term > r.first.Term || left[i].Term == r.first.Term && left[i].First > r.first.Index
		}) - 1
		if r.first.Index == 0 || i < 0 || left[i].Term != r.first.Term || left[reach[i]].Last < r.first.Index {
			break
		}
		at = reach[i]
	}
	slices.Reverse(r.log)
	return r
}
