package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// This file finds the entry at which each shard's log is cut, for one backup and one target. It uses these terms:
//
//	target       the state that the user wants to restore: a date, an index, a restore point, or the newest state (Target)
//	cut          the last entry of a shard's log that the restore replays, given by its index or at first by a time (Cut)
//	chunk        a range of a shard's entries that is stored as one object
//	run, hole    see chain.go
//	anchor       the last state before the target whose shards are known: a restore point, or the backup (topology.go)
//	instant      a point in the history of all shards, which no step of the clock makes ambiguous (resolve.go)

// errBeforeBackup means that the target precedes a backup's snapshot.
var errBeforeBackup = errors.New("it is earlier than the first backup")

// planFrom returns the plan that reaches the target from backup b, or an unsuitableError.
func (h *History) planFrom(ctx context.Context, b *Backup, q request) (*Plan, error) {
	switch {
	case q.restorePoint != nil:
		return h.planToRestorePoint(b, q)
	case q.Index > 0 && len(b.Manifest.Shards) > 1:
		return nil, unsuitableError{fmt.Errorf("each of the %d shards has its own log indexes: specify a time or a restore point", len(b.Manifest.Shards))}
	case q.Index > 0:
		q.restorePoint = &RestorePoint{Shards: map[uint32]Position{b.Manifest.Shards[0].ID: {Index: q.Index}}}
		p, err := h.planToRestorePoint(b, q)
		if err == nil {
			p.anchor, p.Exact = h.backupAnchor(p), false
		}
		return p, err
	}
	p, err := h.planToInstant(ctx, b, q)
	if err != nil {
		return nil, err
	}
	p.Exact = b.Manifest.Marked != 0 && !slices.ContainsFunc(p.Shards, func(s ShardPlan) bool { return s.End() != s.State.RestorePoint })
	return p, nil
}

// planToRestorePoint implements planFrom for a restore point.
func (h *History) planToRestorePoint(b *Backup, q request) (*Plan, error) {
	for _, shard := range q.restorePoint.shardIDs() {
		if at := q.restorePoint.Shards[shard]; at.Term != 0 && h.chainOf(shard).abandons(at) {
			return nil, unsuitableError{fmt.Errorf("shard %d: entry %d of term %d: %w", shard, at.Index, at.Term, ErrBranch)}
		}
	}
	if !q.restorePoint.follows(b.Manifest) {
		return nil, unsuitableError{errBeforeBackup}
	}
	p := &Plan{Backup: b, location: b.location, Exact: true}
	for _, shard := range q.restorePoint.shardIDs() {
		at := q.restorePoint.Shards[shard]
		s, r, err := h.newShardPlan(b.Manifest, shard, at.Index)
		if err != nil {
			return nil, unsuitableError{err}
		}
		if err := s.cutAtEntry(at, r); err != nil {
			return nil, unsuitableError{fmt.Errorf("shard %d: %w", shard, err)}
		}
		h.trimToIndex(&s)
		p.Shards = append(p.Shards, s)
	}
	return p, nil
}

// trimToIndex calls trimLog for a cut that has an index, and sets Clock by the clock that the shard had at the cut.
func (h *History) trimToIndex(s *ShardPlan) {
	s.trimLog()
	if s.Cut.Index == s.State.Index || len(s.Log) == 0 {
		s.Clock = s.State.Clock
		return
	}
	last, e := &s.Log[len(s.Log)-1], h.timeline.eraAt(s.State.ID, s.Cut.Index)
	s.Clock = min(h.timeline.clusterTime(s.State.ID, last.Last, last.Clock), e.to) + e.shift
}

// planToInstant implements planFrom for a point in time, or the ends of the logs. It cuts the logs of all shards first, because
// the cuts determine the anchor, and so the shards that existed then.
func (h *History) planToInstant(ctx context.Context, b *Backup, q request) (p *Plan, err error) {
	p = &Plan{Backup: b, location: b.location}
	faults := map[uint32]error{}
	for _, shard := range h.shardsFrom(b.Manifest) {
		start, err := h.findEmptyStart(ctx, b.Manifest.startOf(shard), q)
		if err != nil {
			return nil, fmt.Errorf("shard %d: %w", shard, err)
		}
		s, r, err := h.newShardPlan(b.Manifest, shard, start.index)
		if errors.Is(err, ErrBranch) {
			return nil, unsuitableError{err}
		}
		if err != nil {
			continue // no anchor has a shard without a log
		}
		if start.index > 0 {
			s.State.Clock = start.clock
		}
		whole := s
		if q.at != nil {
			if err = s.cutAtTime(h.timeline.cutAt(shard, *q.at), r); err == nil {
				err = h.checkDates(s.State, r, q.Target, s.Cut)
			}
		}
		if errors.Is(err, errBeforeBackup) {
			return nil, unsuitableError{fmt.Errorf("shard %d: %w", shard, err)}
		}
		if err != nil {
			s, faults[shard] = whole, unsuitableError{fmt.Errorf("shard %d: %w", shard, err)}
		}
		s.trimLog()
		p.Shards = append(p.Shards, s)
	}
	if err := p.findIndexes(ctx); err != nil {
		return nil, err
	}
	if p.anchor, err = h.findAnchor(ctx, p, q.lastDate()); err != nil {
		return nil, err
	}
	existing := h.shardsAfter(b.Manifest, &p.anchor)
	p.Shards = slices.DeleteFunc(p.Shards, func(s ShardPlan) bool { return !slices.Contains(existing, s.State.ID) })
	for _, shard := range existing {
		if faults[shard] != nil {
			return nil, faults[shard]
		}
	}
	return p, nil
}

// lastDate returns the date that the cluster's clock showed at the target, or maxRestorePointTime if that is not a point in time.
func (q request) lastDate() int64 {
	if q.at == nil {
		return maxRestorePointTime
	}
	return q.at.date
}

// findIndexes calls findIndex for the cuts that have a time.
func (p *Plan) findIndexes(ctx context.Context) error {
	for i := range p.Shards {
		if s := &p.Shards[i]; s.Cut.Until != 0 {
			if err := p.findIndex(ctx, s); err != nil {
				return fmt.Errorf("shard %d: %w", s.State.ID, err)
			}
		}
	}
	return nil
}

// findIndex replaces the time of a cut with the index of the last entry that it includes. It reads the chunk in which the cut
// lies. If that is damaged, the cut keeps its time, and reading the log up to it fails.
func (p *Plan) findIndex(ctx context.Context, s *ShardPlan) error {
	index, clock := s.State.Index, s.State.Clock
	for i, l := range s.Log {
		if s.Cut.isBefore(l.Last, l.Clock) {
			break
		}
		isSuperseded := i+1 < len(s.Log) && s.Log[i+1].First <= l.Last
		if l.Last > index && !isSuperseded && l.Last <= s.runEnd {
			index, clock = l.Last, l.Clock
		}
	}
	for e, err := range p.Entries(ctx, s, index) {
		switch {
		case err == nil:
			index, clock = e.Index, 0
			continue
		case resultOf(err) != objectDamaged:
			return err
		case clock != s.Cut.Until || errors.Is(err, ErrMixedLog): // otherwise the target is the one of withRestoreHint
			s.intactIndex = index
			return nil
		}
		break
	}
	date := s.Clock
	s.Cut = Cut{Index: index}
	s.trimLog()
	s.Clock = date
	return nil
}

// lastIndex returns the index of the last entry that the cut is known to include.
func (s *ShardPlan) lastIndex() uint64 { return max(s.Cut.Index, s.intactIndex) }

// cutAtTime sets the cut to one that has a time. It fails if the time precedes the snapshot or lies beyond a
// hole after run r.
func (s *ShardPlan) cutAtTime(cut Cut, r *run) error {
	switch {
	case cut.isBefore(s.State.Index, s.State.Clock):
		return errBeforeBackup
	case !cut.isBefore(r.last.Index, r.endClock+1) && !r.isComplete:
		return fmt.Errorf("the log has a gap after entry %d, written at %s", r.last.Index, Moment(r.endClock))
	}
	if s.Cut, s.Clock = cut, r.endClock; cut.isBefore(r.last.Index, r.endClock) {
		s.Newest, s.Clock = false, cut.Until
	}
	return nil
}

// cutAtEntry sets the cut to an entry of run r at or after the snapshot, and fails if there is no such entry. A term of
// 0 matches any term.
func (s *ShardPlan) cutAtEntry(at Position, r *run) error {
	term, ok := r.termAt(at.Index)
	switch {
	case s.State.Index > at.Index:
		return errBeforeBackup
	case !ok && s.Newest:
		return fmt.Errorf("the log ends at entry %d, written at %s", r.last.Index, Moment(r.endClock))
	case !ok:
		return fmt.Errorf("the log has a gap after entry %d, written at %s", r.last.Index, Moment(r.endClock))
	case at.Term != 0 && at.Term != term:
		return fmt.Errorf("entry %d of term %d: %w", at.Index, at.Term, ErrBranch)
	}
	s.Cut, s.Newest = Cut{Index: at.Index}, s.Newest && at.Index == r.last.Index
	return nil
}

// maxClockSkew is the clock difference between leaders, in milliseconds, that is tolerated when chunks are selected by
// the time in their names. A leader names a chunk without writes after its own clock. Selecting extra chunks is
// harmless, because readers stop at the cut.
const maxClockSkew = 2000

// trimLog drops the chunks that end before the snapshot or begin after the cut. It saves the list without the latter
// restriction in untrimmedLog.
func (s *ShardPlan) trimLog() {
	from := 0
	for i, l := range s.Log {
		if l.Piece < 2 && l.First <= s.State.Index+1 { // where chunks overlap, the later one takes precedence
			from = i
		}
	}
	if len(s.Log) == 0 || s.Log[len(s.Log)-1].Last <= s.State.Index {
		s.Log = nil
		return
	}
	s.Log = s.Log[from:]
	if len(s.Log) > len(s.untrimmedLog) { // a later call may get a list that is already trimmed
		s.untrimmedLog = s.Log
	}
	if s.Cut == (Cut{}) {
		s.Log = nil
	}
	late := false
	for i, l := range s.Log {
		if l.Piece < 2 && (late || s.Cut.Index > 0 && l.First > s.Cut.Index) {
			s.Log = s.Log[:i]
			break
		}
		// A chunk's clock is unreliable if the next chunk supersedes its last entries. In backups of early releases, it
		// is also unreliable for a chunk that precedes a change of term.
		replaced := i+1 < len(s.Log) && (s.Log[i+1].First <= l.Last || l.Backup != "" && s.Log[i+1].Term != l.Term)
		late = s.Cut.Until > 0 && s.Cut.isBefore(l.Last, l.Clock-maxClockSkew) && !replaced
	}
	if s.Cut.Index > 0 && len(s.Log) > 0 {
		s.Clock = s.Log[len(s.Log)-1].Clock
	}
}
