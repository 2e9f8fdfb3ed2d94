package raftfsm

import (
	"time"

	"github.com/hashicorp/raft"
)

// Stats is the group's state for operators.
type Stats struct {
	State    string // Follower, Candidate, Leader or Shutdown
	LeaderID raft.ServerID
	Leader   raft.ServerAddress // empty if no leader is known
	Servers  []raft.Server      // the latest configuration, which may not be committed yet

	Heard     time.Time // when a follower last heard from a leader; zero if it never did
	Term      uint64
	LastIndex uint64 // of the log
	Committed uint64
	Applied   uint64 // by the engine; Raft's own count runs ahead
	Durable   uint64 // A, the index of the last checkpoint; 0 if there is none
	InFlight  int    // batches
	LogBytes  int64
	Behind    bool // it does not lead, and has not applied yet what was committed a moment ago
	Doubtful  bool // it may lack entries that it has promised to have, and its vote counts only beside everybody's
}

// Stats takes a look at the group.
func (g *Group) Stats() Stats {
	address, id := g.Leader()
	durable, _, _, _, _ := g.opts.Engine.Durable()
	s := Stats{
		State:     g.State().String(),
		LeaderID:  id,
		Leader:    address,
		Heard:     g.raft().LastContact(),
		Term:      g.raft().CurrentTerm(),
		LastIndex: g.raft().LastIndex(),
		Committed: g.raft().CommitIndex(),
		Applied:   g.opts.Engine.AppliedIndex(),
		Durable:   durable,
		InFlight:  g.inFlight.len(),
		LogBytes:  g.opts.Log.Bytes(),
		Behind:    !g.IsCurrent(),
		Doubtful:  g.MayHaveForgotten(),
	}
	if f := g.raft().GetConfiguration(); f.Error() == nil {
		s.Servers = f.Configuration().Servers
	}
	return s
}

// Applying says whether entries are being applied here, or a checkpoint begun. Calls is another number each time.
func (g *Group) Applying() (calls uint64, under bool) {
	calls = g.running.Load().fsm.calls.Load()
	return calls, calls%2 == 1
}

// Term is the latest term that this replica knows of.
func (g *Group) Term() uint64 { return g.raft().CurrentTerm() }

// LastIndex is up to where this replica has the log.
func (g *Group) LastIndex() uint64 { return g.raft().LastIndex() }

// State is whether this replica leads, follows, stands or has stopped. A leader that is stalled is none.
func (g *Group) State() raft.RaftState {
	s := g.raft().State()
	if s == raft.Leader && g.stalled() {
		return raft.Follower
	}
	return s
}

// Leader is the known leader, both empty if there is none. If this replica is stalled, it is the one that has sent something
// meanwhile.
func (g *Group) Leader() (raft.ServerAddress, raft.ServerID) {
	if !g.stalled() {
		return g.raft().LeaderWithID()
	}
	if n := g.sentry.successor.Load(); n != nil && n.term > g.raft().CurrentTerm() {
		return n.address, n.id
	}
	return "", ""
}
