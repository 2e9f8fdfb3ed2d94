package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/config"
)

// Map implements topology: the document, and what this node's own replicas know better. The map is made anew only if one of them has
// changed, since each HELLO asks for it, and it has all shards of the cluster.
func (m *Member) Map() *ClusterMap {
	v := m.View()
	if v == nil {
		d := cluster.Document{ClusterID: m.ID.Cluster, Nodes: []cluster.Node{m.self()}}
		v = cluster.NewView(&d)
	}
	now := &madeMap{view: v, silent: m.silentList(), leaders: map[uint32]leadership{}}
	for _, sh := range m.node.Local() {
		leader, term := m.LeaderOf(v, sh.ID)
		now.leaders[sh.ID] = leadership{leader, term}
	}
	if last := m.lastMap.Load(); last != nil && last.view == v && slices.Equal(last.silent, now.silent) && maps.Equal(last.leaders, now.leaders) {
		return last.result
	}
	now.result = MapOf(v, cluster.NodeID(m.ID.Node), Liveness{
		Leader: func(id uint32) (cluster.NodeID, uint64) {
			if l, here := now.leaders[id]; here {
				return l.node, l.term
			}
			return v.Shard(id).Leader, v.Shard(id).Term
		},
		Down: func(id cluster.NodeID) bool { return slices.Contains(now.silent, id) },
	})
	m.lastMap.Store(now)
	return now.result
}

// madeMap is a map with all that it was made of.
type madeMap struct {
	view    *cluster.View
	silent  []cluster.NodeID
	leaders map[uint32]leadership // of the shards here
	result  *ClusterMap
}

type leadership struct {
	node cluster.NodeID
	term uint64
}

// LeaderOf is the leader of a shard as this node's replica knows it, or otherwise as the document says.
func (m *Member) LeaderOf(v *cluster.View, id uint32) (cluster.NodeID, uint64) {
	if sh := m.node.Shard(id); sh != nil {
		_, leader := sh.Group.Leader()
		return cluster.NodeID(leader), sh.Group.Term()
	}
	if s := v.Shard(id); s != nil {
		return s.Leader, s.Term
	}
	return "", 0
}

// Progress implements topology.
func (m *Member) Progress(id uint32) ShardProgress {
	sh := m.node.Shard(id)
	if sh == nil {
		return ShardProgress{}
	}
	p := ShardProgress{Applied: sh.Engine.AppliedIndex()}
	if !sh.Group.IsSoleVoter() { // whose offset is compared with others'
		p.Log = sh.Group.LastIndex()
	}
	always := m.node.config.Load().AppendFsync == config.FsyncAlways
	for _, f := range sh.Group.Followers() {
		r := ReplicaProgress{Node: string(f.ID), Held: f.Match, Behind: f.Silent, Online: f.Silent < followerSilence, Learner: f.Suffrage != raft.Voter}
		if always { // else nobody tells when a follower has synced
			r.Synced = f.Match
		}
		p.Replicas = append(p.Replicas, r)
	}
	return p
}

// Transfer implements topology. The shard's leader is asked to hand over, until it has or ctx ends; another node's by way of the
// control API.
func (m *Member) Transfer(ctx context.Context, id uint32, to string) error {
	v := m.View()
	if v == nil {
		return cluster.ErrNoDocument
	}
	s := v.Shard(id)
	switch {
	case s == nil:
		return fmt.Errorf("there is no shard %d", id)
	case to != "":
		return m.appoint(ctx, s, to, true)
	case s.Pinned: // an operator's choice is followed by another
		err := fmt.Errorf("shard %d: %w", id, raftfsm.ErrNotReady)
		for _, to := range m.successors(v, s) {
			if err = m.appoint(ctx, s, to, false); err == nil || ctx.Err() != nil {
				return err
			}
		}
		return err
	}
	return m.handOverUntil(ctx, id, "", true)
}

// successors are the voters of a shard that answer, but for its leader. If that is this node, the ones that have most of the log
// come first.
func (m *Member) successors(v *cluster.View, s *cluster.Shard) (list []string) {
	if sh := m.node.Shard(s.ID); sh != nil && sh.Group.CanRead() {
		for _, f := range sh.Group.Successors() {
			list = append(list, string(f.ID))
		}
		return list
	}
	leader, _ := m.LeaderOf(v, s.ID)
	silent := m.silent()
	for _, id := range s.Replicas[:v.Document.VotersIn(s)] {
		if id != leader && !silent(id) {
			list = append(list, string(id))
		}
	}
	return list
}

// appoint has a node lead a shard. The document says so first, since otherwise the leader would give the shard back. If nothing
// comes of it, the document says again what it did. So the leadership does not move when nobody thinks of it any more.
func (m *Member) appoint(ctx context.Context, s *cluster.Shard, to string, patient bool) error {
	_, err := m.Meta.Load().Do(ctx, cluster.PreferLeader{Shard: s.ID, Node: cluster.NodeID(to)})
	refused := errors.Is(err, cluster.ErrRefused)
	if err == nil || refused {
		err = m.handOverUntil(ctx, s.ID, to, patient)
	}
	if before := s.Replicas[0]; err != nil && !refused && before != cluster.NodeID(to) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), TransferPatience)
		defer cancel()
		if _, undo := m.Meta.Load().Do(ctx, cluster.PreferLeader{Shard: s.ID, Node: before}); undo != nil {
			err = errors.Join(err, fmt.Errorf("it may still come to lead: %w", undo))
		}
	}
	return err
}

// longestAskPause is how long a leader that does not hand over is left alone at most.
const longestAskPause = time.Second

// handOverUntil asks the shard's leader to hand over, again and again. The other may have to catch up, and the leader, which
// follows the document too, may be faster than it is asked. Without patience it gives up once the leader has tried.
func (m *Member) handOverUntil(ctx context.Context, id uint32, to string, patient bool) error {
	first := cluster.NodeID("")
	for pause := surePause; ; pause = min(2*pause, longestAskPause) {
		v := m.View()
		leader, _ := m.LeaderOf(v, id)
		if first == "" {
			first = leader
		}
		if leader != "" && (leader == cluster.NodeID(to) || to == "" && leader != first) {
			return nil
		}
		err := m.handOver(ctx, v, m.node.Shard(id), id, to)
		if err == nil || errors.Is(err, cluster.ErrRefused) || !patient && !errors.Is(err, raftfsm.ErrNotLeader) {
			return err
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return errors.Join(err, context.Cause(ctx))
		}
	}
}

// handOver asks a shard's leader to hand over; sh is the replica here, or nil.
func (m *Member) handOver(ctx context.Context, v *cluster.View, sh *Shard, id uint32, to string) error {
	if sh != nil && sh.Group.CanRead() {
		if to == "" {
			return sh.Group.TransferToFurthest()
		}
		return sh.Group.TransferLeadership(raft.ServerID(to), raft.ServerAddress(v.Address(cluster.NodeID(to))))
	}
	leader := cluster.NodeID("")
	if sh != nil {
		_, known := sh.Group.Leader()
		leader = cluster.NodeID(known)
	} else if s := v.Shard(id); s != nil {
		leader = s.Leader
	}
	at := v.Address(leader)
	if at == "" {
		return fmt.Errorf("shard %d: %w", id, raftfsm.ErrNotLeader)
	}
	return m.client.Transfer(ctx, at, id, cluster.NodeID(to))
}

// TransferPatience bounds how long a change of leader is waited for.
const TransferPatience = 10 * time.Second
