package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/cluster/agent"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/clustering/membership"
	"github.com/larder-db/larder/server/internal/clustering/shardrecovery"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// The cluster metadata determines which shards are open on this node. A shard is opened if the metadata lists this node
// as a replica, or if it has a store directory here. A replica that is no longer listed is closed and deleted only
// after it has left its Raft group, because until then the group may depend on its data. It also stays while that group
// has no leader, because a recovery may need it.

// replicaPollInterval is how often the node checks whether its obsolete replicas have left their Raft groups.
const replicaPollInterval = time.Second

// openInitialReplicas opens this node's shards at startup. It waits for those whose only voter is this node, since no
// other node can serve them; the others find their leaders in the background. It asks each Raft group who its voters
// are, because the local metadata may be outdated at startup.
func (m *Member) openInitialReplicas(ctx context.Context) error {
	v := m.View()
	defer m.updateRouting()
	if v == nil { // the node has not received the metadata yet
		if err := m.openStoredShards(nil); err != nil {
			return err
		}
	} else if err := m.recovery.LearnFences(v); err != nil {
		return err
	} else if err := m.OpenAll(ctx, v); err != nil {
		return err
	}
	for _, sh := range m.node.Local() {
		if !sh.Group.IsSoleVoter() {
			sh.Engine.Store().AllowCompactions()
			continue
		}
		if err := sh.waitReadyOrPostponed(ctx); err != nil {
			return err
		}
	}
	return nil
}

// OpenAll opens the shards that v assigns to this node and those that have a store directory here. Before it bootstraps
// a new shard, it confirms with the meta group that this is still required.
func (m *Member) OpenAll(ctx context.Context, v *metadata.View) error {
	for i := range v.Metadata.Shards {
		s := &v.Metadata.Shards[i]
		open := m.node.Shard(s.ID)
		_, founding := m.Founding.Load(s.ID)
		if !m.hasReplica(s) || open != nil && (founding || !m.mustBootstrap(s)) {
			continue
		}
		now := v
		if m.mustBootstrap(s) {
			if now = m.latestView(ctx); now == nil || !m.hasReplica(now.Shard(s.ID)) {
				continue // retried at the next poll
			}
		}
		if open != nil { // a restart has interrupted the bootstrap, and has opened the shard before the metadata listed it
			if !m.mustBootstrap(now.Shard(s.ID)) {
				continue
			}
			if err := m.node.CloseShard(background.Shortly(ctx, closeShardTimeout), open); err != nil {
				return fmt.Errorf("shard %d cannot be closed for its bootstrap: %w", s.ID, err)
			}
		}
		if err := m.openReplica(now, s.ID); err != nil {
			return err
		}
	}
	return m.openStoredShards(v)
}

// closeShardTimeout limits the wait for a Raft group that is closing.
const closeShardTimeout = 30 * time.Second

// latestViewTimeout is how long latestView waits for a meta group that has other voters.
const latestViewTimeout = 500 * time.Millisecond

// latestView returns the current cluster metadata, which may be newer than this node's copy, or nil if it cannot be
// read in time. If this node is the meta group's only voter, it waits until its own log is applied.
func (m *Member) latestView(ctx context.Context) *metadata.View {
	for {
		sole, asking := m.metaShard.Load().Group.IsSoleVoter(), ctx
		if !sole {
			asking = background.Shortly(ctx, latestViewTimeout)
		}
		latest, err := m.Meta.Load().Latest(asking)
		switch {
		case err == nil:
			return latest
		case !sole || ctx.Err() != nil || errors.Is(err, raftfsm.ErrClosed):
			return nil
		}
		select {
		case <-time.After(shortRetryDelay):
		case <-ctx.Done():
		}
	}
}

// shortRetryDelay is the delay before retrying a request that is expected to succeed soon.
const shortRetryDelay = 50 * time.Millisecond

// hasReplica reports whether the metadata assigns this node a replica of the shard. s may be nil.
func (m *Member) hasReplica(s *metadata.Shard) bool {
	return s != nil && slices.Contains(s.Replicas, metadata.NodeID(m.ID.Node))
}

// mustBootstrap reports whether this node has to bootstrap the shard's Raft group. s may be nil.
func (m *Member) mustBootstrap(s *metadata.Shard) bool {
	return s != nil && !s.Born && s.Recovery == nil && s.Founder == metadata.NodeID(m.ID.Node)
}

// openStoredShards opens the shards that have a store directory here, except those that this node has yet to bootstrap.
// v may be nil.
func (m *Member) openStoredShards(v *metadata.View) error {
	ids, err := m.node.dir().ShardIDs()
	if err != nil {
		return err
	}
	for _, id := range ids {
		if m.node.Shard(id) != nil || v != nil && m.mustBootstrap(v.Shard(id)) {
			continue
		}
		if err := m.openReplica(v, id); err != nil {
			return err
		}
	}
	return nil
}

// openReplica opens a shard, and bootstraps its Raft group if v names this node as the founder of an unborn shard. v
// may be nil. It does nothing while the replica is fenced.
func (m *Member) openReplica(v *metadata.View, id uint32) error {
	if !m.recovery.MayOpen(id) {
		return nil
	}
	fence, err := shardrecovery.StoredFence(m.node.data.stable.Group(id))
	if err != nil {
		return fmt.Errorf("shard %d cannot be opened: %w", id, err)
	}
	o := ShardOptions{ID: id, Self: raft.ServerID(m.ID.Node), Seed: m.Seed, fence: fence}
	m.attachTransport(&o)
	if v != nil {
		o.shardCount = len(v.Metadata.Shards)
		if m.mustBootstrap(v.Shard(id)) {
			o.Bootstrap = []raft.Server{{ID: o.Self, Address: raft.ServerAddress(m.Self().Peer)}}
			m.Founding.Store(id, true)
		}
	}
	sh, err := m.node.OpenShard(o)
	if err != nil {
		o.closeTransport()
		return fmt.Errorf("shard %d cannot be opened: %w", id, err)
	}
	if m.agent != nil { // at startup, openInitialReplicas does this
		sh.Engine.Store().AllowCompactions()
	}
	return nil
}

// updateRouting rebuilds the routing from the newest metadata and the open shards.
func (m *Member) updateRouting() { m.node.updateRouting(m.View, metadata.NodeID(m.ID.Node)) }

// watchRouting updates the routing whenever the metadata changes, until ctx ends. Clients depend on prompt updates, so
// it is separate from reconcileReplicas, which can block while shards open or are deleted.
func (m *Member) watchRouting(ctx context.Context) {
	meta := m.Meta.Load()
	for ctx.Err() == nil {
		changed := meta.Changed()
		m.updateRouting()
		select {
		case <-ctx.Done():
		case <-changed:
		}
	}
}

// reconcileReplicas opens and removes replicas to match the metadata, updates the routing and the replica flags, and
// reports newly bootstrapped shards, until ctx ends.
func (m *Member) reconcileReplicas(ctx context.Context) {
	lastErr := ""
	for v := range m.Meta.Load().ViewsOrWake(ctx, replicaPollInterval, m.wakeReplicas) {
		if err := m.recovery.Reconcile(ctx, v); err != nil && ctx.Err() == nil {
			m.node.log.Error("the replicas of recovered shards cannot be fenced; retrying", "error", err)
		}
		m.adoptReceivedStores(ctx)
		m.dropOutdatedReplicas(ctx)
		// A shard that fails to open is not fatal. Its other replicas keep serving, and the next poll retries.
		if err := m.OpenAll(ctx, v); err != nil && err.Error() != lastErr {
			lastErr = err.Error()
			m.node.log.Error("a replica cannot be opened; retrying", "error", err)
		}
		m.updateRouting()
		m.updateReplicaFlags(v)
		m.reportBorn(ctx, v)
		m.CloseGone(ctx, v)
	}
}

// updateReplicaFlags recomputes Node.Moving, Node.Replicated and Node.Peers.
func (m *Member) updateReplicaFlags(v *metadata.View) {
	moving := slices.ContainsFunc(v.Metadata.Migrations, func(m metadata.Migration) bool { return !m.Paused })
	replicated := false
	for _, sh := range m.node.Local() {
		wanted, _ := v.Metadata.Desired(sh.ID)
		servers, _ := sh.Group.Configuration()
		moving = moving || hasCatchingUpVoter(wanted, servers)
		replicated = replicated || len(servers) > 1
	}
	m.node.Moving.Store(moving)
	m.node.Replicated.Store(replicated)
	m.node.Peers.Store(int32(max(len(v.Metadata.Nodes)-1, 0)))
}

// hasCatchingUpVoter reports whether a wanted voter is still a non-voting member of the group, and hence receiving its
// data. That includes a local replica that knows no members yet. A wanted node that is not a member does not count,
// because it may never become one.
func hasCatchingUpVoter(wanted []metadata.NodeID, servers []raft.Server) bool {
	return len(servers) == 0 && len(wanted) > 0 || slices.ContainsFunc(servers, func(s raft.Server) bool {
		return s.Suffrage != raft.Voter && slices.Contains(wanted, metadata.NodeID(s.ID))
	})
}

// maxConcurrentBornReports is how many shards reportBorn reports concurrently, so that they share one metadata update.
const maxConcurrentBornReports = 64

// reportBorn initializes the slots of the shards that this node has bootstrapped, and marks them as born in the
// metadata.
func (m *Member) reportBorn(ctx context.Context, v *metadata.View) {
	var reports sync.WaitGroup
	defer reports.Wait()
	room := make(chan struct{}, maxConcurrentBornReports)
	m.Founding.Range(func(key, _ any) bool {
		id, _ := key.(uint32)
		sh := m.node.Shard(id)
		s := v.Shard(id)
		if s == nil || s.Born || sh == nil {
			m.Founding.Delete(key)
			return true
		}
		room <- struct{}{}
		reports.Go(func() {
			defer func() { <-room }()
			if !sh.Group.CanRead() || m.Endow(background.Shortly(ctx, 5*time.Second), sh, s) != nil {
				return
			}
			if _, err := m.Meta.Load().Do(background.Shortly(ctx, 5*time.Second), metadata.SetBorn{Shard: id, Node: metadata.NodeID(m.ID.Node)}); err == nil {
				m.Founding.Delete(key)
			}
		})
		return ctx.Err() == nil
	})
}

// CloseGone closes and deletes the replicas that the cluster no longer needs. It confirms each removal with the meta
// group, because a restarted node replays old versions of the metadata, so v may be outdated.
func (m *Member) CloseGone(ctx context.Context, v *metadata.View) {
	leaders := leaderStatuses{}
	for _, sh := range m.node.Local() {
		if !m.mayDrop(v, sh.ID) || !m.confirmDrop(ctx, sh, leaders) {
			continue
		}
		m.node.log.Info("this node is no longer a replica of the shard: deleting its copy", "shard", sh.ID)
		switch err := m.removeReplica(ctx, sh, leaders); {
		case err == nil || ctx.Err() != nil:
		case aof.IsNoSpace(err): // the directory still exists, so OpenAll reopens the shard
			m.node.log.Warn("the disk is full: the replica will be deleted later", "shard", sh.ID, "error", err)
		default:
			m.node.Fatal(err)
			return
		}
	}
}

// mayDrop reports whether v allows this node to delete its replica of a shard.
func (m *Member) mayDrop(v *metadata.View, id uint32) bool {
	return v.Metadata.MayDrop(id, metadata.NodeID(m.ID.Node))
}

// confirmDrop is like mayDrop, but reads the latest metadata from the meta group. It returns false if that fails, or if
// the replica is fenced, because its files are then kept. It also does unless the shard's leader serves: a node that was
// down while its replica moved away may return with the last copy.
func (m *Member) confirmDrop(ctx context.Context, sh *Shard, leaders leaderStatuses) bool {
	latest, err := m.Meta.Load().Latest(background.Shortly(ctx, 5*time.Second))
	if err != nil || !m.mayDrop(latest, sh.ID) {
		return false
	}
	s := latest.Shard(sh.ID)
	return s == nil || sh.isAdmitted(latest) && (!s.Born || m.leaderServes(ctx, s, leaders))
}

// leaderStatusTimeout is how long CloseGone waits for each node that leads shards.
const leaderStatusTimeout = 2 * time.Second

// leaderStatuses has the replicas of the nodes that one call of CloseGone has asked. A node that has not answered has none.
type leaderStatuses map[metadata.NodeID][]status.ReplicaStatus

// leaderServes reports whether the node that the metadata names as a shard's leader confirms that.
func (m *Member) leaderServes(ctx context.Context, s *metadata.Shard, leaders leaderStatuses) bool {
	if _, asked := leaders[s.Leader]; !asked && s.Leader != "" {
		leaders[s.Leader] = nil
		current, err := m.Client.Status(background.Shortly(ctx, leaderStatusTimeout), m.PeerAddress(s.Leader))
		if err == nil && current.Node == s.Leader {
			leaders[s.Leader] = current.Replicas
		}
	}
	return slices.ContainsFunc(leaders[s.Leader], func(r status.ReplicaStatus) bool { return r.Group == s.ID && r.Serves })
}

// removeReplica closes a shard and deletes its log and store. If the cluster needs the replica again by the time it is
// closed, nothing is deleted, and it is later reopened with all entries that it has acknowledged. The log is deleted
// first: a store without a log is a valid state, but a log without its store would be corrupt. The term and vote are
// kept, because other replicas rely on them.
func (m *Member) removeReplica(ctx context.Context, sh *Shard, leaders leaderStatuses) error {
	return m.removeReplicaIf(ctx, sh, func() bool { return m.confirmDrop(ctx, sh, leaders) })
}

// removeReplicaIf is removeReplica with another condition, which is evaluated once the shard is closed.
func (m *Member) removeReplicaIf(ctx context.Context, sh *Shard, confirm func() bool) error {
	closing, cancel := context.WithTimeout(ctx, closeShardTimeout)
	defer cancel()
	err := m.node.CloseShard(closing, sh)
	if aof.IsNoSpace(err) { // the store is left as after a crash; deleting it frees space
		err = nil
	}
	if err == nil && !confirm() {
		return nil
	}
	// Without this record, an interrupted deletion could leave a replica that elects itself with stale data.
	err = errors.Join(err, sh.Group.PrepareDeletion())
	first, e := sh.raftLog.FirstIndex()
	err = errors.Join(err, e)
	last, e := sh.raftLog.LastIndex()
	if err = errors.Join(err, e); err == nil && first > 0 {
		if err = sh.raftLog.DeleteRange(first, last); err == nil {
			err = m.node.AOF.Sync()
		}
	}
	if err == nil {
		err = errors.Join(datadir.Delete(m.node.files(), m.FolderOf(sh.ID), m.node.files().RemoveAll), sh.warmup.RemoveFile())
	}
	if err != nil {
		return fmt.Errorf("shard %d cannot be removed: %w", sh.ID, err)
	}
	m.node.dir().RemoveSetAside(datadir.ShardName(sh.ID))
	return nil
}

// MovesAsLeader reports whether slots or replicas are moving while this node leads some shard.
func (n *Node) MovesAsLeader() bool {
	return n.Moving.Load() && slices.ContainsFunc(n.Local(), func(sh *Shard) bool { return sh.Group.CanRead() })
}

// Brake returns an error if a shard cannot accept a migration's commands now. Imported records are subject to the same
// backpressure and refusals as client writes, and a shard starts importing slots only while it has all its voters.
func (m *Member) Brake(sh *Shard, commands [][][]byte) error {
	if !sh.isAdmitted(m.View()) {
		return control.Busy("shard %d is being recovered", sh.ID)
	}
	if n := len(commands); n > 1 && command.Imports(commands[n-1]) { // a bulk entry, and not the last one of frozen slots
		sh.yieldImport()
	}
	sh.Engine.Keys().PrepareMigrationStep()
	for _, args := range commands {
		if command.Imports(args) {
			if sh.HoldWrites() {
				return control.Busy("shard %d is short of memory", sh.ID)
			}
			if why := sh.Refuse(command.Lookup(args[0])); why != "" {
				return control.Busy("shard %d refuses the write: %.80s", sh.ID, why)
			}
		}
		if id, ok := command.SlotStepOf(args, command.SlotsState); ok && sh.Engine.Keys().ImportCatchesUp(id) && sh.Search.ScansSlots() {
			return control.Busy("shard %d is adding the keys to its search indexes", sh.ID)
		}
		if id, begins := command.BeginsImport(args); begins {
			v := m.View()
			if v == nil {
				return control.Busy("the cluster metadata is not known yet")
			}
			servers, _ := sh.Group.Configuration()
			voters := 0
			for _, s := range servers {
				if s.Suffrage == raft.Voter {
					voters++
				}
			}
			if err := agent.Receives(v.Metadata, id, sh.ID, voters); err != nil {
				return err
			}
		}
	}
	return nil
}

// Endow makes a newly bootstrapped shard disown all slots that the metadata s does not assign to it, and logs
// s.OmitsKeys. It is called before the shard is reported as born, and is idempotent.
func (m *Member) Endow(ctx context.Context, sh *Shard, s *metadata.Shard) error {
	var steps [][][]byte
	if s.OmitsKeys {
		steps = append(steps, command.OmitKeysArgs())
	}
	if v := m.View(); v != nil && len(v.Metadata.Placements) > 0 && !v.Metadata.DatabasesOn(s).IsZero() { // a recovery has lost its data
		for _, p := range v.Metadata.AllPlacements() {
			if foreign := (&metadata.Shard{Slots: p.Slots[s.ID]}).Foreign(); len(foreign) > 0 {
				steps = append(steps, command.SlotsArgsIn(p.Databases, command.SlotsDisown, 0, 0, foreign))
			}
		}
	} else if foreign := s.Foreign(); len(foreign) > 0 {
		steps = append(steps, command.SlotsArgs(command.SlotsDisown, 0, 0, foreign))
	}
	if len(steps) == 0 {
		return nil
	}
	replies, err := control.GroupLog{Group: sh.Group, Loop: membership.MigrationLoop}.Propose(ctx, steps)
	for _, r := range replies {
		err = errors.Join(err, r.Err())
	}
	return err
}
