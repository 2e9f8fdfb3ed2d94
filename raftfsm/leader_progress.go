package raftfsm

import (
	"time"

	"github.com/hashicorp/raft"
)

// stuckHeartbeats is the number of heartbeat timeouts without progress after which a follower is Stuck: by default 4 s.
const stuckHeartbeats = 10

// followerProgress is the latest sample of a follower. Its times are those of Patience.Running.
type followerProgress struct {
	sampled    bool
	responses  uint64
	matchIndex uint64
	heardAt    time.Duration // when responses last grew
	advancedAt time.Duration // when it was last seen to lack nothing, or to have acknowledged more
	stuck      time.Duration // for how long it has been silent, or has lacked entries without advancing
}

// sampleProgress updates the followers' progress in a term in which this replica's log ends at lastIndex. It reports
// whether a quorum has responded within the timeout.
func (p *confirmer) sampleProgress(term, lastIndex uint64, now, timeout time.Duration) (hasQuorum bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if term < p.mu.term {
		return true
	}
	p.beginTermLocked(term)
	voters, responsive := 0, 0
	for _, s := range p.configuration().Servers {
		heardAt := now
		if s.ID != p.self {
			c := p.contactLocked(s.ID)
			f := &c.progress
			if !f.sampled || f.responses != c.responses {
				f.heardAt = now
			}
			if !f.sampled || f.matchIndex != c.matchIndex || c.matchIndex >= p.mu.sampledIndex {
				f.advancedAt = now
			}
			f.sampled, f.responses, f.matchIndex, f.stuck = true, c.responses, c.matchIndex, now-min(f.heardAt, f.advancedAt)
			heardAt = f.heardAt
		}
		if s.Suffrage == raft.Voter {
			if voters++; now-heardAt < timeout {
				responsive++
			}
		}
	}
	p.mu.sampledIndex = lastIndex
	return 2*responsive > voters
}

// StuckFollowers returns the followers that have acknowledged nothing new for seconds, although they lack entries or were
// sent heartbeats. One that is receiving a snapshot does not count. The list is empty if this replica does not lead.
func (g *Group) StuckFollowers() (ids []raft.ServerID) {
	for _, f := range g.Followers() {
		if f.Stuck >= stuckHeartbeats*g.opts.Timeouts.Heartbeat && !g.pins.isRecovering(f.ID) {
			ids = append(ids, f.ID)
		}
	}
	return ids
}
