package raftfsm

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// A group that has permanently lost a majority of its voters can continue only by force: one replica becomes the sole
// voter, and any writes that it has not received are lost. The takeover is a configuration entry appended to the
// replica's log, in a term above any that the replica has seen, so a crash leaves either the old or the new
// configuration. The caller must ensure that the other voters do not continue as a separate group, because terms do not
// distinguish the two (see package server/recovery, and the fences in cluster/DESIGN.md).

// ErrNothingHeld means that a replica has neither a log nor a checkpoint.
var ErrNothingHeld = errors.New("the replica has neither a log nor a checkpoint")

// Remains describes the persistent state of a closed replica.
type Remains struct {
	Durable   uint64 // A, the index of the last checkpoint; 0 if there is none
	LastIndex uint64
	LastTerm  uint64 // of the entry at LastIndex
	Term      uint64 // current term in the stable store
	// the latest configuration, committed or not
	Servers []raft.Server
}

// IsSoleVoter reports whether the given replica is a voter and the only member.
func (r *Remains) IsSoleVoter(id raft.ServerID) bool {
	return len(r.Servers) == 1 && r.Servers[0].ID == id && r.Servers[0].Suffrage == raft.Voter
}

// Inspect reads the state of a closed replica without changing it. It returns ErrNothingHeld if the replica is empty.
func Inspect(e Engine, log Log, stable raft.StableStore) (r Remains, err error) {
	index, term, encoded, _, ok := e.Durable()
	if ok {
		c, err := decodeConfiguration(encoded)
		if err != nil {
			return r, fmt.Errorf("the store's checkpoint at %d: %w", index, err)
		}
		r.Durable, r.LastIndex, r.LastTerm, r.Servers = index, index, term, c.Servers
	}
	first, err := log.FirstIndex()
	if err != nil {
		return r, fmt.Errorf("first index of the log: %w", err)
	}
	last, err := log.LastIndex()
	if err != nil {
		return r, fmt.Errorf("last index of the log: %w", err)
	}
	for i := max(first, r.Durable+1); i > 0 && i <= last; i++ {
		var l raft.Log
		if err := log.GetHead(i, &l); err != nil {
			return r, fmt.Errorf("entry %d of the log: %w", i, err)
		}
		r.LastIndex, r.LastTerm = i, l.Term
		if l.Type != raft.LogConfiguration {
			continue
		}
		c, err := decodeConfiguration(l.Data)
		if err != nil {
			return r, fmt.Errorf("entry %d of the log: %w", i, err)
		}
		r.Servers = c.Servers
	}
	if r.Term, err = stableUint64(stable, keyCurrentTerm); err != nil {
		return r, err
	}
	if r.LastIndex == 0 {
		err = ErrNothingHeld
	}
	return r, err
}

// takeOver makes the replica self the only member and voter of its group. It must be called before Raft starts.
func takeOver(o *Options, self raft.Server) error {
	lost, err := reconcile(o)
	if err != nil {
		return err
	}
	if lost != "" { // warn now: the next reconcile finds a consistent log, and no replica can supply the entries
		o.Logger.Warn("the most recently acknowledged writes may be missing", "shard", o.Group, "because", lost)
	}
	r, err := Inspect(o.Engine, o.Log, o.Stable)
	if err != nil || r.IsSoleVoter(self.ID) {
		return err
	}
	term := max(r.Term, r.LastTerm) + 1
	if err := o.Stable.SetUint64(keyCurrentTerm, term); err != nil {
		return fmt.Errorf("raise the term: %w", err)
	}
	self.Suffrage = raft.Voter
	entry := &raft.Log{
		Index: r.LastIndex + 1, Term: term, Type: raft.LogConfiguration,
		Data: raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{self}}),
	}
	if err := o.Log.StoreLog(entry); err != nil {
		return fmt.Errorf("store the configuration: %w", err)
	}
	if err := o.Sync(); err != nil {
		return fmt.Errorf("sync the configuration: %w", err)
	}
	o.Logger.Warn("this replica has been made its group's only voter", "shard", o.Group, "index", entry.Index, "term", term, "before", len(r.Servers))
	return nil
}

// TakeOverClosed makes a closed replica the only member and voter of its group, in a term after minTerm. Of o, it uses Group,
// Engine, Log, Stable, Sync and Logger. It is idempotent.
func TakeOverClosed(o Options, self raft.Server, minTerm uint64) error {
	if err := raiseTerm(o.Stable, minTerm); err != nil {
		return err
	}
	if err := takeOver(&o, self); err != nil {
		return err
	}
	return o.Stable.SetUint64(keyLogLost, 0) // no leader could end an abstention
}

// Adopt prepares a closed replica with no log to continue from a checkpoint that another group wrote. It raises the
// term to the checkpoint's and starts the log at the checkpoint's index. It is idempotent.
func Adopt(e Engine, log Log, stable raft.StableStore, sync func() error) error {
	index, term, _, _, ok := e.Durable()
	if !ok {
		return ErrNothingHeld
	}
	last, err := log.LastIndex()
	if err != nil {
		return fmt.Errorf("last index of the log: %w", err)
	}
	if err := raiseTerm(stable, term); err != nil || last >= index {
		return err
	}
	if err := log.Reset(index, term); err != nil {
		return fmt.Errorf("begin the log at the checkpoint at %d: %w", index, err)
	}
	return sync()
}

// ResetStable discards the term, vote and marks that a deleted replica has left in its stable store, so that a group with
// the same number can be bootstrapped. That is safe only if no other replica of the old group can reach the new one.
func ResetStable(stable raft.StableStore) error {
	for _, key := range [][]byte{keyCurrentTerm, keySuspect, keyLogLost, keyDamaged, keyMembership, keyVoteTerm} {
		if err := stable.SetUint64(key, 0); err != nil {
			return fmt.Errorf("reset %s: %w", key, err)
		}
	}
	return errors.Join(stable.Set(keyCandidate, nil), stable.Set(keyServers, raft.EncodeConfiguration(raft.Configuration{})))
}
