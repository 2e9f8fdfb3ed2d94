package raftfsm

import (
	"cmp"
	"time"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/raftfsm/condition"
)

// Only a leader knows which entries the other members lack. It announces that with its heartbeats, so that every replica
// retains those entries (log_retain.go), and a change of leader costs no copy.

// logNeeds has the first entries that a group's members still need. 0 means that there is no such need.
type logNeeds struct {
	member uint64 // of the member that is furthest behind, which may be down
	copied uint64 // of a member that is being copied, or is catching up after that
}

// lowestIndex returns the lowest of the indexes that a log which begins at first still has, or 0.
func lowestIndex(first uint64, indexes ...uint64) (lowest uint64) {
	for _, index := range indexes {
		if index >= max(first, 1) && (lowest == 0 || index < lowest) {
			lowest = index
		}
	}
	return lowest
}

// memberState is the input of needTracker about one follower.
type memberState struct {
	matchIndex  uint64 // 0 until it has acknowledged an entry in this term
	pinnedIndex uint64
	heardAt     time.Duration
	isCaughtUp  bool
}

// leaderLog is the input of needTracker about the leader.
type leaderLog struct {
	term, firstIndex uint64
	sentCheckpoints  []uint64 // the indexes of those that are being sent
	now              time.Duration
	maxSilence       time.Duration // after which a follower is not taken for the receiver of an earlier leader's copy
}

// needTracker carries logNeeds from one leader to the next.
type needTracker struct {
	lock.Leaf
	latest  logNeeds
	isKnown bool // latest has been announced or computed since the group was opened

	term      uint64 // the latest in which this replica has led
	electedAt time.Duration
	inherited logNeeds // stands in for followers whose progress in that term is unknown
}

// record stores a leader's announcement.
func (t *needTracker) record(n logNeeds) {
	t.Lock()
	defer t.Unlock()
	t.latest, t.isKnown = n, true
}

// asFollower returns the latest needs that a log which begins at first can meet.
func (t *needTracker) asFollower(first uint64) logNeeds {
	t.Lock()
	defer t.Unlock()
	t.initLocked(first)
	return logNeeds{lowestIndex(first, t.latest.member), lowestIndex(first, t.latest.copied)}
}

// initLocked assumes after a restart that the whole log was retained for a reason.
func (t *needTracker) initLocked(first uint64) {
	if !t.isKnown {
		t.latest, t.isKnown = logNeeds{member: first}, true
	}
}

// asLeader computes the needs that the leader's log can meet.
func (t *needTracker) asLeader(l leaderLog, members []memberState) logNeeds {
	t.Lock()
	defer t.Unlock()
	t.initLocked(l.firstIndex)
	if l.term != t.term {
		t.term, t.electedAt, t.inherited = l.term, l.now, t.latest
	}
	n := logNeeds{copied: lowestIndex(l.firstIndex, l.sentCheckpoints...)}
	var inheritedCopy uint64
	for _, m := range members {
		n.member = lowestIndex(l.firstIndex, n.member, cmp.Or(m.matchIndex, t.inherited.member))
		n.copied = lowestIndex(l.firstIndex, n.copied, m.pinnedIndex)
		isResponsive := l.now-max(m.heardAt, t.electedAt) < l.maxSilence
		if t.inherited.copied != 0 && isResponsive && !m.isCaughtUp && m.pinnedIndex == 0 {
			inheritedCopy = lowestIndex(l.firstIndex, inheritedCopy, max(m.matchIndex, t.inherited.copied))
		}
	}
	t.inherited.copied = inheritedCopy
	n.copied = lowestIndex(l.firstIndex, n.copied, inheritedCopy)
	t.latest = n
	return n
}

// endInheritedCopy records that this leader has begun a copy of its own, which replaces that of an earlier leader.
func (t *needTracker) endInheritedCopy() {
	t.Lock()
	defer t.Unlock()
	t.inherited.copied = 0
}

// needsPin reports whether a follower lacks too much to rely on the log that is retained in any case.
func (g *Group) needsPin(matchIndex uint64) bool {
	keepBytes, _ := g.retention()
	return g.lacksMoreThan(matchIndex, condition.MaxLag, keepBytes/4)
}

// logNeeds returns the needs that this replica's log can meet.
func (g *Group) logNeeds() logNeeds {
	first, _ := g.opts.Log.FirstIndex() // 0 after an error, which rules out no need
	sent := g.pins.list(first)
	term, leads := g.leadingTerm()
	if !leads {
		n := g.needs.asFollower(first)
		n.copied = lowestIndex(first, append(sent, n.copied)...)
		return n
	}
	var members []memberState
	for _, server := range g.latestConfiguration().Servers {
		if server.ID == g.opts.ID {
			continue
		}
		p := g.followers.get(server.ID).progressIn(term)
		members = append(members, memberState{
			matchIndex:  p.matchIndex,
			pinnedIndex: p.pinnedIndex,
			heardAt:     p.lastAckedSend,
			isCaughtUp:  !g.needsPin(p.matchIndex),
		})
	}
	l := leaderLog{term: term, firstIndex: first, sentCheckpoints: sent, now: g.opts.Uptime(), maxSilence: g.opts.Timeouts.Stall}
	return g.needs.asLeader(l, members)
}
