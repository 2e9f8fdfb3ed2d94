package raftfsm

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// A checkpoint holds only committed entries, which every later leader has. If a leader's log contradicts it, a majority of
// the voters has been rolled back, for example to volume snapshots that were older than this replica's. The replica can then
// neither follow nor undo its checkpoint, and Raft would offer it the same entries forever. It does not replace its store,
// because that may be the only copy of acknowledged writes: the process exits, and the operator decides.

var errRolledBack = errors.New("a majority of the group has lost committed entries, or was restored from older volume snapshots than this node. " +
	"This node's files are unchanged, and may hold writes that the others lack. To rejoin without those writes, move the data directory aside, " +
	"and start the node with cluster-join")

// checkLeaderLog returns an error, which is fatal, if a message shows that its sender lacks an entry of the checkpoint.
func (g *Group) checkLeaderLog(m *raft.AppendEntriesRequest) error {
	err := g.checkLeaderEntry(m.Term, m.PrevLogEntry, m.PrevLogTerm)
	for _, l := range m.Entries {
		if err == nil && l != nil {
			err = g.checkLeaderEntry(m.Term, l.Index, l.Term)
		}
	}
	return err
}

// checkLeaderEntry is checkLeaderLog for the leader of leaderTerm, whose entry at index has the given term.
func (g *Group) checkLeaderEntry(leaderTerm, index, term uint64) error {
	durable, durableTerm, _, _, ok := g.opts.Engine.Durable()
	if !ok || index == 0 || term == 0 || index > durable && term >= durableTerm {
		return nil
	}
	if leaderTerm < max(g.sentry.fence.term.Load(), durableTerm) { // a deposed leader may lack committed entries
		return nil
	}
	conflicts := index >= durable && term != durableTerm || term > durableTerm // terms never decrease along a log
	if !conflicts && index < durable {
		own, err := g.TermAt(index)
		conflicts = err == nil && own != term
	}
	if !conflicts {
		return nil
	}
	err := fmt.Errorf("shard %d: the leader's entry %d of term %d contradicts this replica's checkpoint at entry %d of term %d: %w",
		g.opts.Group, index, term, durable, durableTerm, errRolledBack)
	if !g.rolledBack.Swap(true) {
		g.opts.Fatal(err)
	}
	return err
}
