package raftfsm

import (
	"slices"

	"github.com/hashicorp/raft"
)

// FollowersOfCommit returns how many voters other than the leader have stored every committed entry, at least. ok is false if this
// replica knows no leader, and so may have missed changes of the configuration.
func (g *Group) FollowersOfCommit() (followers int, ok bool) {
	_, leader := g.Leader()
	committed, _ := g.Configuration()
	return min(countVoters(committed), countVoters(g.latestConfiguration().Servers)) / 2, leader != ""
}

// VouchedTerm returns the term for which this follower vouches with the reads that it forwards, or 0 if it may not. Those reads
// must have arrived before the call (rule Q4 of package reads).
func (g *Group) VouchedTerm() uint64 {
	c := g.readClient
	if c == nil || g.State() != raft.Follower || !c.votes(g.electionCondition()) {
		return 0
	}
	return c.term()
}

// AcceptsVouch reports whether this replica leads in the term, and forms a quorum with the sender.
func (g *Group) AcceptsVouch(sender raft.ServerID, term uint64) bool {
	return g.readServer != nil && g.readServer.leaderState(sender).AcceptsVouch(term)
}

func countVoters(servers []raft.Server) (voters int) {
	for _, s := range servers {
		if s.Suffrage == raft.Voter {
			voters++
		}
	}
	return voters
}

func isVoter(servers []raft.Server, id raft.ServerID) bool {
	return slices.ContainsFunc(servers, func(s raft.Server) bool { return s.ID == id && s.Suffrage == raft.Voter })
}

func isSoleVoter(c raft.Configuration, id raft.ServerID) bool {
	return isVoter(c.Servers, id) && countVoters(c.Servers) == 1
}

// otherVoters returns the number of voters in the latest configuration, apart from this replica.
func (g *Group) otherVoters() int {
	servers := g.latestConfiguration().Servers
	if isVoter(servers, g.opts.ID) {
		return countVoters(servers) - 1
	}
	return countVoters(servers)
}
