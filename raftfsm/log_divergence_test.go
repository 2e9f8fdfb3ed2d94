package raftfsm

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
)

func TestLeaderThatContradictsTheCheckpointIsFatal(t *testing.T) {
	// The replica's log has entry 1 of term 1, and then entries of term 2 up to its checkpoint. Indexes are relative to that.
	for _, c := range []struct {
		name             string
		leaderTerm, term uint64
		offset           int64
		fatal            bool
	}{
		{"the same entry", 3, 2, 0, false},
		{"an earlier entry", 3, 2, -1, false},
		{"a later entry", 3, 3, 1, false},
		{"a deposed leader", 1, 1, 1, false},
		{"another entry at the checkpoint", 3, 3, 0, true},
		{"a later term before the checkpoint", 3, 3, -1, true},
		{"an earlier term before the checkpoint", 3, 1, -1, true},
		{"an earlier term after the checkpoint", 3, 1, 1, true},
	} {
		for _, asEntry := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				n := newNode(t, "a").open().ready()
				defer n.close()
				for range 3 {
					if err := n.propose("x").wait(t); err != nil {
						t.Fatal(err)
					}
				}
				if err := n.group.Checkpoint(); err != nil {
					t.Fatal(err)
				}
				durable, _, _, _, _ := n.engine.Durable()
				_ = n.log.InmemStore.StoreLog(&raft.Log{Index: durable - 1, Term: 2}) // a group with other members keeps it
				index := uint64(int64(durable) + c.offset)
				m := &raft.AppendEntriesRequest{Term: c.leaderTerm, PrevLogEntry: index, PrevLogTerm: c.term}
				if asEntry {
					m = &raft.AppendEntriesRequest{Term: c.leaderTerm, Entries: []*raft.Log{{Index: index, Term: c.term}}}
				}
				err := n.group.checkLeaderLog(m)
				if fatal := n.fatal.Load() != nil; fatal != c.fatal || errors.Is(err, errRolledBack) != c.fatal {
					t.Errorf("%s: fatal is %t with the error %v, want %t", c.name, fatal, err, c.fatal)
				}
			})
		}
	}
}
