package node

import (
	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/forwarding/ledger"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// Ledgers returns the state that the ledgers of all shards share.
func (n *Node) Ledgers() *ledger.Node { return &n.ledgers }

// Ledgers returns the ledgers of which this replica is the witness.
func (sh *Shard) Ledgers() *ledger.Book { return sh.ledgers }

// attachLedgers connects the book of a data shard to its Raft group, which has started. last is the last index that its log had.
func (sh *Shard) attachLedgers(last uint64) {
	sh.ledgers.Start(last, func() ledger.Role {
		_, leader := sh.Group.Leader()
		return ledger.Role{Term: sh.Group.Term(), Leads: sh.Group.State() == raft.Leader, Leader: string(leader), Heard: sh.Group.LastContact(),
			Clock: sh.Group.Now()}
	})
	sh.attached.Store(true)
}

// announceTerm follows a change of leadership. A new leader logs an empty entry, because Raft's own first entry does not
// reach the state machine. Applying it settles the calls of earlier terms.
func (sh *Shard) announceTerm(leads bool) {
	if m := sh.Node.Member; leads && m != nil { // nodes without a replica find the leader in the metadata
		background.Signal(m.elected)
	}
	if !leads || !sh.attached.Load() {
		return
	}
	if servers, _ := sh.Group.Configuration(); len(servers) > 1 {
		sh.EndLedger(0)
	}
}

// EndLedger proposes the end of a ledger, or an empty entry for the ID 0. It does not wait for the outcome.
func (sh *Shard) EndLedger(id uint64) {
	b := new(engine.Batch)
	b.Extension().EndedLedger = id
	sh.Group.Propose(&raftfsm.Proposal{Batch: b, Loop: local.BackgroundLoop, Done: func(*raftfsm.Proposal, error) {}})
}

// ProposalTerm returns raftfsm.Proposal.Term for a batch of clients' calls. It is 0 if no other leader can settle the batch.
func (sh *Shard) ProposalTerm() uint64 {
	alone := sh.Group.ServesAlone() || !sh.Group.CanRead() && sh.Group.IsSoleVoter()
	if alone {
		return 0
	}
	return sh.Group.Term()
}

// ProposeForClients proposes a batch of clients' calls, whose outcome the log settles if the leadership is lost.
func (sh *Shard) ProposeForClients(p *raftfsm.Proposal) {
	p.Term = sh.ProposalTerm()
	sh.Group.Propose(p)
}
