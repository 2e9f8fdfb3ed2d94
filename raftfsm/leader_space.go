package raftfsm

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// A follower that is short of disk space reports that in its responses to the leader. If the leader cannot form a
// quorum without such followers, it must accept only deletions: other writes would use up the space that the followers
// need to store those deletions.

// spaceReportTimeout is how long an unresponsive follower still counts for a quorum in FollowerSpace.
const spaceReportTimeout = 2 * time.Second

// FollowerSpace reports on the followers that are short of disk space. needed is true if there is no quorum without
// one of them, and lagging if one of them lacks entries of the last checkpoint. Both are false if this replica does not
// lead.
func (g *Group) FollowerSpace() (needed, lagging bool) {
	if !slices.ContainsFunc(g.followers.list(), func(f *follower) bool { return f.progress().shortOfSpace }) {
		return false, false
	}
	term, leads := g.leadingTerm()
	if !leads {
		return false, false
	}
	durable := g.durableIndex()
	voters, usable, shortVoters := 0, 0, 0
	for _, server := range g.latestConfiguration().Servers {
		self := server.ID == g.opts.ID
		var p progress
		if !self {
			p = g.followers.get(server.ID).progressIn(term)
		}
		lagging = lagging || p.shortOfSpace && p.matchIndex < durable
		if server.Suffrage != raft.Voter {
			continue
		}
		voters++
		if p.shortOfSpace {
			shortVoters++
		} else if self || p.lastAckedSend >= g.Uptime()-spaceReportTimeout {
			usable++
		}
	}
	return shortVoters > 0 && usable <= voters/2, lagging
}
