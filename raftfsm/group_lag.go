package raftfsm

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/raftfsm/condition"
)

// If another voter is lost, commits wait until a lagging follower has received all that it lacks. Two measures raise
// condition.Lagging, because each misses a case:
//
//   - The leader counts the entries and the bytes, which shows a burst at once. The status asks it (LaggingFollowers).
//   - The follower times how long it lacks committed entries, which shows a slow link however little is missing. The
//     readiness probe has only this measure, so that a burst on a fast link does not turn clients away.

// announcement is what a leader adds to its heartbeats besides leaderProgress.
type announcement struct {
	commitIndex uint64
	needs       logNeeds
}

// announcement implements leaderState.
func (g *Group) announcement() announcement {
	return announcement{g.raft().CommitIndex(), g.logNeeds()}
}

// noteHeartbeat records the announcement in a heartbeat. It leaves the message unchanged.
func (g *Group) noteHeartbeat(m *raft.AppendEntriesRequest) {
	p, ok := cutProgress(new(*m))
	if !ok || m.Term < g.sentry.fence.term.Load() {
		return
	}
	a, ok := announcementOf(m)
	if !ok { // the leader runs 0.14.0
		a = announcement{commitIndex: p.lastIndex, needs: logNeeds{member: p.lastIndex}}
	}
	g.needs.record(a.needs)
	// Heartbeats with progress are up to one timeout apart.
	g.lag.observe(p.matchIndex, a.commitIndex, g.opts.Uptime(), max(condition.MaxLagTime, 2*g.opts.Timeouts.Heartbeat))
}

// lagTimer measures how long a follower takes to acknowledge what its leader has committed.
type lagTimer struct {
	lock.Leaf
	target    uint64 // the commit index that is being timed; 0 if there is none
	startedAt time.Duration
	isLate    bool // until a later target is reached in time
}

func (t *lagTimer) observe(matchIndex, commitIndex uint64, now, limit time.Duration) {
	t.Lock()
	defer t.Unlock()
	isOverdue := t.target != 0 && now-t.startedAt > limit
	switch {
	case matchIndex >= commitIndex:
		t.target, t.isLate = 0, false
	case matchIndex >= t.target:
		t.target, t.startedAt, t.isLate = commitIndex, now, t.isLate && isOverdue
	case isOverdue:
		t.isLate = true
	}
}

func (t *lagTimer) isLagging() bool {
	t.Lock()
	defer t.Unlock()
	return t.isLate
}

// lacksMoreThan reports whether the committed entries after matchIndex exceed a limit, or are no longer in the log.
func (g *Group) lacksMoreThan(matchIndex uint64, entries int, bytes int64) bool {
	commitIndex := g.raft().CommitIndex()
	if matchIndex >= commitIndex {
		return false
	}
	first, err := g.opts.Log.FirstIndex()
	return err != nil || matchIndex+1 < first || g.opts.Log.Span(matchIndex, entries, bytes) < commitIndex
}

// LaggingFollowers returns the followers that lack more committed entries or bytes than package condition allows. The
// list is empty if this replica does not lead.
func (g *Group) LaggingFollowers() (ids []raft.ServerID) {
	for _, f := range g.Followers() {
		if g.lacksMoreThan(f.Match, condition.MaxLag, condition.MaxLagBytes) {
			ids = append(ids, f.ID)
		}
	}
	return ids
}
