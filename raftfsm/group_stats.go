package raftfsm

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/raftfsm/condition"
)

// Stats describes the state of a replica for operators.
type Stats struct {
	State    string // Follower, Candidate, Leader or Shutdown
	LeaderID raft.ServerID
	Leader   raft.ServerAddress // empty if no leader is known
	Servers  []raft.Server      // the latest configuration, which may not be committed yet

	Heard     time.Time // a follower's last contact with a leader; zero if there was none
	Term      uint64
	LastIndex uint64 // of the log
	Committed uint64
	Applied   uint64 // by the engine; Raft's own applied index runs ahead
	Durable   uint64 // A, the index of the last checkpoint; 0 if there is none
	InFlight  int    // batches
	LogBytes  int64
	Behind    bool // the negation of Group.IsCurrent
	Doubtful  bool // see Group.MayHaveForgotten; also set while the replica abstains
	Damage    DamageStatus
	Copy      CopyStatus
	Condition condition.Set
	Stuck     []raft.ServerID // see Group.StuckFollowers
	Lagging   []raft.ServerID // see Group.LaggingFollowers
	OneDisk   bool            // this replica leads alone, and no learner keeps up (follower_second.go)
}

// CopyStatus is the progress of the snapshot or the repaired store that a replica is receiving. It is zero if there is
// none, or without Options.Repair.
type CopyStatus struct {
	Keys, TotalKeys int64
	Elapsed         time.Duration
}

// Stats returns the replica's current state.
func (g *Group) Stats() Stats {
	address, id := g.Leader()
	if g.isRestarting() { // the replica follows no leader
		address, id = "", ""
	}
	s := Stats{
		State:     g.State().String(),
		LeaderID:  id,
		Leader:    address,
		Servers:   g.LoggedServers(),
		Heard:     g.raft().LastContact(),
		Term:      g.raft().CurrentTerm(),
		LastIndex: g.LastIndex(),
		Committed: max(g.raft().CommitIndex(), g.running.Load().lastDirectIndex()),
		Applied:   g.opts.Engine.AppliedIndex(),
		Durable:   g.durableIndex(),
		InFlight:  g.inFlight.len(),
		LogBytes:  g.opts.Log.Bytes(),
		Behind:    !g.IsCurrent(),
		Doubtful:  !g.electionCondition().MayVoteInMajority(),
		Damage:    g.Damage(),
		Condition: g.condition(),
		Stuck:     g.StuckFollowers(),
		Lagging:   g.LaggingFollowers(),
		OneDisk:   g.isOnOneDisk(),
	}
	if r := g.opts.Repair; r != nil && r.Engine != nil {
		if keys, total := r.Engine.Store().Staged(); total > 0 {
			s.Copy = CopyStatus{keys, total, g.opts.Uptime() - time.Duration(g.copyBegun.Load())}
		}
	}
	return s
}

// Applying reports, as its second result, whether the FSM is applying entries or beginning a checkpoint.
// calls changes whenever it starts or finishes doing so.
func (g *Group) Applying() (calls uint64, active bool) {
	if i := g.running.Load(); i != nil {
		calls = i.fsm.callCount.Load()
	}
	return calls, calls%2 == 1
}

// Term returns the latest term that this replica has seen.
func (g *Group) Term() uint64 { return g.raft().CurrentTerm() }

// LastContact returns Stats.Heard.
func (g *Group) LastContact() time.Time { return g.raft().LastContact() }

// LastIndex returns the index of the last entry in this replica's log. It omits entries that are being synced.
func (g *Group) LastIndex() uint64 {
	i := g.running.Load()
	return max(g.followers.logSync.limit(i.raft.LastIndex()), i.lastDirectIndex())
}

// State returns the replica's Raft state. A leader that is halted or whose disk is stalled is reported as a follower.
func (g *Group) State() raft.RaftState {
	s := g.raft().State()
	if s == raft.Leader && !g.servingCondition().MayServe() {
		return raft.Follower
	}
	return s
}

// Leader returns the known leader, or empty values if there is none. A leader of a later term counts as soon as its message
// has arrived, because Raft first has to write the term, and so may be waiting for the disk. For the same reason, the leader
// stays known while Raft is stopped for a restart.
func (g *Group) Leader() (raft.ServerAddress, raft.ServerID) {
	r := g.raft()
	if n := g.sentry.lastLeader.Load(); n != nil && g.State() != raft.Leader {
		if term := r.CurrentTerm(); n.term > term || n.term == term && g.isRestarting() {
			return n.address, n.id
		}
	}
	address, id := r.LeaderWithID()
	if id == g.opts.ID && !g.servingCondition().MayServe() {
		return "", ""
	}
	return address, id
}
