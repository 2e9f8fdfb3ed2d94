package raftfsm

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/hashicorp/raft"
)

// A repair needs no leader, because the election may be waiting for the repair. Raft's configuration is in the store and
// the log, and can be lost with them, so the sources are also taken from the stable store and the cluster metadata.

// keyServers names the latest configuration in the stable store.
var keyServers = []byte("Servers")

// storeServers records the group's members. A failure is ignored; see storeCondition.
func (g *Group) storeServers(servers []raft.Server) {
	encoded := raft.EncodeConfiguration(raft.Configuration{Servers: servers})
	if stored, _ := g.opts.Stable.Get(keyServers); !bytes.Equal(stored, encoded) {
		_ = g.opts.Stable.Set(keyServers, encoded)
	}
}

// repairPeers returns the other replicas, the leader first.
func (g *Group) repairPeers() (peers []raft.Server) {
	add := func(servers ...raft.Server) {
		for _, s := range servers {
			if s.ID != "" && s.ID != g.opts.ID && !slices.ContainsFunc(peers, func(p raft.Server) bool { return p.ID == s.ID }) {
				peers = append(peers, s)
			}
		}
	}
	address, leader := g.raft().LeaderWithID()
	add(raft.Server{ID: leader, Address: address})
	add(g.latestConfiguration().Servers...)
	add(g.opts.Repair.Replicas()...)
	if stored, err := g.opts.Stable.Get(keyServers); err == nil {
		c, _ := decodeConfiguration(stored) // empty after an error
		add(c.Servers...)
	}
	return peers
}

var errCheckpointTooOld = errors.New("its checkpoint is too old for this replica's log")

// replaceFromForks repairs the store from a peer whose checkpoint is older than this replica's log. Without a leader that
// peer cannot know which of its entries are committed. The first entry of this log is, so the peer advances a fork to it.
func (r *repairAttempt) replaceFromForks(ctx context.Context, peers []raft.Server, minIndex uint64) error {
	first, err := r.group.opts.Log.FirstIndex()
	if err != nil || first < minIndex {
		return errors.Join(errCheckpointTooOld, err)
	}
	term, err := r.group.TermAt(first)
	if err != nil {
		return err
	}
	defer r.closeSources()
	failures := []error{errCheckpointTooOld}
	for _, peer := range peers {
		failures = append(failures, r.connect(ctx, peer, opFork, 0))
	}
	if len(r.sources) == 0 {
		return errors.Join(failures...)
	}
	base := r.sources[r.number%len(r.sources)]
	if base.index < first {
		base.index, base.term = first, term
	}
	return r.replaceStore(ctx, base, minIndex)
}
