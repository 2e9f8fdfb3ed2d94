package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/backoff"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/config"
)

// Map implements node.Topology. It combines the metadata with the local replicas' more recent knowledge of their leaders.
// The result is cached until an input changes, because every HELLO needs it and it covers all shards of the cluster.
func (m *Member) Map() *ClusterMap {
	v := m.View()
	if v == nil {
		d := metadata.Cluster{ClusterID: m.ID.Cluster, Nodes: []metadata.Node{m.Self()}}
		v = metadata.NewView(&d)
	}
	unresponsive, shards := m.unresponsiveNodes(), m.node.Shards()
	if last := m.lastMap.Load(); last != nil && last.view == v && slices.Equal(last.unresponsive, unresponsive) && m.hasSameLeaders(last, shards) {
		return last.result
	}
	now := &cachedMap{view: v, unresponsive: unresponsive, leaders: map[uint32]leadership{}}
	for _, sh := range shards {
		leader, term := m.LeaderOf(v, sh.ID)
		now.leaders[sh.ID] = leadership{leader, term}
	}
	now.result = MapOf(v, metadata.NodeID(m.ID.Node), Liveness{
		Leader: func(id uint32) (metadata.NodeID, uint64) {
			if l, here := now.leaders[id]; here {
				return l.node, l.term
			}
			return v.Shard(id).Leader, v.Shard(id).Term
		},
		Down: func(id metadata.NodeID) bool { return slices.Contains(now.unresponsive, id) },
	})
	m.lastMap.Store(now)
	return now.result
}

// hasSameLeaders reports whether a map was built from the given local shards, with their current leaders.
func (m *Member) hasSameLeaders(last *cachedMap, shards []*Shard) bool {
	for _, sh := range shards {
		leader, term := m.LeaderOf(last.view, sh.ID)
		if known, ok := last.leaders[sh.ID]; !ok || known != (leadership{leader, term}) {
			return false
		}
	}
	return len(shards) == len(last.leaders)
}

// cachedMap is a ClusterMap with the inputs that it was built from.
type cachedMap struct {
	view         *metadata.View
	unresponsive []metadata.NodeID
	leaders      map[uint32]leadership // of the local shards, by ID
	result       *ClusterMap
}

type leadership struct {
	node metadata.NodeID
	term uint64
}

// LeaderOf returns a shard's leader and term according to the local replica, or according to v if there is none.
func (m *Member) LeaderOf(v *metadata.View, id uint32) (metadata.NodeID, uint64) {
	if sh := m.node.Shard(id); sh != nil {
		_, leader := sh.Group.Leader()
		return metadata.NodeID(leader), sh.Group.Term()
	}
	if s := v.Shard(id); s != nil {
		return s.Leader, s.Term
	}
	return "", 0
}

// Progress implements node.Topology.
func (m *Member) Progress(id uint32) ShardProgress {
	sh := m.node.Shard(id)
	if sh == nil {
		return ShardProgress{}
	}
	p := ShardProgress{Applied: sh.Engine.AppliedIndex()}
	if !sh.Group.IsSoleVoter() { // needed only for comparison with other replicas' offsets
		p.Log = sh.Group.LastIndex()
	}
	always := m.config.Load().AppendFsync == config.FsyncAlways
	for _, f := range sh.Group.Followers() {
		r := ReplicaProgress{Node: string(f.ID), Held: f.Match, Behind: f.Silent, Online: f.Silent < unresponsiveAfter, Learner: f.Suffrage != raft.Voter}
		if r.Synced = f.Match; !always {
			r.Synced = sh.syncs.syncedIndex(r.Node, sh.Group.Term())
		}
		p.Replicas = append(p.Replicas, r)
	}
	return p
}

// Transfer implements node.Topology. It asks the shard's leader, through the control API if that is another node, until the
// transfer has succeeded or ctx ends.
func (m *Member) Transfer(ctx context.Context, id uint32, to string) error {
	v := m.View()
	if v == nil {
		return control.ErrNoMetadata
	}
	s := v.Shard(id)
	switch {
	case s == nil:
		return fmt.Errorf("there is no shard %d", id)
	case to != "":
		return m.appointLeader(ctx, s, to, true)
	case s.Pinned: // an operator's preferred leader must be replaced in the metadata too
		err := fmt.Errorf("shard %d: %w", id, raftfsm.ErrNotReady)
		for _, to := range m.successors(v, s) {
			if err = m.appointLeader(ctx, s, to, false); err == nil || ctx.Err() != nil {
				return err
			}
		}
		return err
	}
	return m.retryTransfer(ctx, id, "", true)
}

// successors returns the responsive voters of a shard other than its leader. If this node is the leader, the most
// up-to-date ones come first.
func (m *Member) successors(v *metadata.View, s *metadata.Shard) (list []string) {
	if sh := m.node.Shard(s.ID); sh != nil && sh.Group.CanRead() {
		for _, f := range sh.Group.Successors() {
			list = append(list, string(f.ID))
		}
		return list
	}
	leader, _ := m.LeaderOf(v, s.ID)
	silent := m.unresponsiveFilter()
	for _, id := range s.Replicas[:v.Metadata.VotersIn(s)] {
		if id != leader && !silent(id) {
			list = append(list, string(id))
		}
	}
	return list
}

// appointLeader transfers a shard's leadership to the node to. It first records that node as the preferred leader,
// because the agent would otherwise transfer leadership back. If the transfer fails, it restores the previous
// preference, so that leadership does not move unexpectedly later. See retryTransfer for patient.
func (m *Member) appointLeader(ctx context.Context, s *metadata.Shard, to string, patient bool) error {
	_, err := m.Meta.Load().Do(ctx, metadata.PreferLeader{Shard: s.ID, Node: metadata.NodeID(to)})
	refused := errors.Is(err, metadata.ErrRefused)
	if err == nil || refused {
		err = m.retryTransfer(ctx, s.ID, to, patient)
	}
	if before := s.Replicas[0]; err != nil && !refused && before != metadata.NodeID(to) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), TransferPatience)
		defer cancel()
		if _, undo := m.Meta.Load().Do(ctx, metadata.PreferLeader{Shard: s.ID, Node: before}); undo != nil {
			err = errors.Join(err, fmt.Errorf("the node may still become the leader later: %w", undo))
		}
	}
	return err
}

// Bounds of the delay between two transfer requests.
const (
	minTransferBackoff = 50 * time.Millisecond
	maxTransferBackoff = time.Second
)

// retryTransfer asks the shard's leader to transfer leadership until the node to leads, or any other node if to is "".
// Retries are needed because the target may have to catch up. The leader also acts on the metadata, so it may transfer
// before it is asked. Unless patient is true, retryTransfer gives up after the leader's first failed attempt.
func (m *Member) retryTransfer(ctx context.Context, id uint32, to string, patient bool) error {
	first := metadata.NodeID("")
	for pause := minTransferBackoff; ; pause = backoff.Next(pause, minTransferBackoff, maxTransferBackoff) {
		v := m.View()
		leader, _ := m.LeaderOf(v, id)
		if first == "" {
			first = leader
		}
		if leader != "" && (leader == metadata.NodeID(to) || to == "" && leader != first) {
			return nil
		}
		err := m.requestTransfer(ctx, v, m.node.Shard(id), id, to)
		if err == nil || errors.Is(err, metadata.ErrRefused) || !patient && !errors.Is(err, raftfsm.ErrNotLeader) {
			return err
		}
		if cause := backoff.Sleep(ctx, pause); cause != nil {
			return errors.Join(err, cause)
		}
	}
}

// requestTransfer asks a shard's leader once to transfer leadership. sh is the local replica, or nil.
func (m *Member) requestTransfer(ctx context.Context, v *metadata.View, sh *Shard, id uint32, to string) error {
	if sh != nil && sh.Group.CanRead() {
		if to == "" {
			return sh.Group.TransferToFurthest()
		}
		return sh.Group.TransferLeadership(raft.ServerID(to), raft.ServerAddress(v.Address(metadata.NodeID(to))))
	}
	leader := metadata.NodeID("")
	if sh != nil {
		_, known := sh.Group.Leader()
		leader = metadata.NodeID(known)
	} else if s := v.Shard(id); s != nil {
		leader = s.Leader
	}
	at := v.Address(leader)
	if at == "" {
		return fmt.Errorf("shard %d: %w", id, raftfsm.ErrNotLeader)
	}
	return m.Client.Transfer(ctx, at, id, metadata.NodeID(to))
}

// TransferPatience is the timeout of a leadership transfer.
const TransferPatience = 10 * time.Second
