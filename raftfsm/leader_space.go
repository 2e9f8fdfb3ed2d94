package raftfsm

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// A follower that is short of disk space reports that in its responses to the leader. If the leader cannot form a
// quorum without such followers, it must accept only deletions: other writes would use up the space that the followers
// need to store those deletions. The report is the response's NoRetryBackoff flag, which Raft neither sets nor reads
// in a successful response, so earlier releases ignore it.

// markShortOfSpace adds the report to a successful response to AppendEntries.
func markShortOfSpace(response any) any {
	a, ok := response.(*raft.AppendEntriesResponse)
	if !ok || !a.Success {
		return response
	}
	marked := *a
	marked.NoRetryBackoff = true
	return &marked
}

// markIfShortOfSpace returns rpc, arranging for its response to carry the report if this replica is short of space.
func (s *sentry) markIfShortOfSpace(rpc raft.RPC) raft.RPC {
	if _, ok := rpc.Command.(*raft.AppendEntriesRequest); !ok || s.shortOfSpace == nil || !s.shortOfSpace() {
		return rpc
	}
	return s.rewriteResponse(rpc, markShortOfSpace)
}

// shortOfSpace returns the followers whose last response in the current term has carried the report.
func (p *confirmer) shortOfSpace() (ids []raft.ServerID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, c := range p.mu.contacts {
		if c.shortOfSpace {
			ids = append(ids, id)
		}
	}
	return ids
}

// spaceReportTimeout is how long an unresponsive follower still counts for a quorum in FollowerSpace.
const spaceReportTimeout = 2 * time.Second

// FollowerSpace reports on the followers that are short of disk space. needed is true if there is no quorum without
// one of them, and lagging if one of them lacks entries of the last checkpoint. Both are false if this replica does not
// lead.
func (g *Group) FollowerSpace() (needed, lagging bool) {
	reports := g.confirmer.shortOfSpace()
	if len(reports) == 0 {
		return false, false
	}
	term, leads := g.confirmer.leadingTerm()
	if !leads {
		return false, false
	}
	durable, _, _, _, _ := g.opts.Engine.Durable()
	voters, usable, shortVoters := 0, 0, 0
	for _, server := range g.confirmer.configuration().Servers {
		self := server.ID == g.opts.ID
		short := !self && slices.Contains(reports, server.ID)
		lagging = lagging || short && g.confirmer.matchIndex(server.ID, term) < durable
		if server.Suffrage != raft.Voter {
			continue
		}
		voters++
		if short {
			shortVoters++
		} else if self || g.confirmer.ackedSince(server.ID, term, g.confirmer.now()-spaceReportTimeout) {
			usable++
		}
	}
	return shortVoters > 0 && usable <= voters/2, lagging
}
