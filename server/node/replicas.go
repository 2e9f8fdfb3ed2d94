package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/raftfsm"
)

// Which shards are open on this node follows the document. A shard is opened that lists this node, or that has a folder
// here. One that does not list it any more is closed and removed once its group has let this node go. A group that has
// not may still count on what this node has.

// replicaLook is how often the node looks whether what it has to give up has been let go.
const replicaLook = time.Second

// settleFirst opens the shards that this node knows it has. It waits for those whose only voter it is, since no other node can serve
// them; the leaders of the others are learned in the background. The document does not say which those are: at a start it may be as
// old as the shard.
func (m *Member) settleFirst(ctx context.Context) error {
	v := m.View()
	defer m.reroute()
	if v == nil { // a member that has not learned the document yet
		if err := m.openFolders(nil); err != nil {
			return err
		}
	} else if err := m.OpenAll(ctx, v); err != nil {
		return err
	}
	for _, sh := range m.node.Local() {
		if !sh.Group.IsSoleVoter() {
			sh.Engine.Store().AllowCompactions()
			continue
		}
		if err := sh.WaitReady(ctx); err != nil {
			return err
		}
	}
	return nil
}

// OpenAll opens what the document asks for and what has a folder here.
func (m *Member) OpenAll(ctx context.Context, v *cluster.View) error {
	for i := range v.Document.Shards {
		s := &v.Document.Shards[i]
		if !m.hasReplica(s) || m.node.Shard(s.ID) != nil {
			continue
		}
		now := v
		if m.foundsShard(v.Shard(s.ID)) {
			if now = m.currentView(ctx); now == nil || !m.hasReplica(now.Shard(s.ID)) {
				continue // it is looked at again
			}
		}
		if err := m.openReplica(now, s.ID); err != nil {
			return err
		}
	}
	return m.openFolders(v)
}

// foundingPatience is how long a node waits to be told that a shard really is to be founded.
const foundingPatience = 500 * time.Millisecond

// currentView returns the document as the meta group has it now, which may be newer than this node's copy; nil if it cannot be read soon. The meta
// group's only voter waits until its own log is applied.
func (m *Member) currentView(ctx context.Context) *cluster.View {
	for {
		sole, asking := m.system.Load().Group.IsSoleVoter(), ctx
		if !sole {
			asking = Shortly(ctx, foundingPatience)
		}
		latest, err := m.Meta.Load().Latest(asking)
		switch {
		case err == nil:
			return latest
		case !sole || ctx.Err() != nil || errors.Is(err, raftfsm.ErrClosed):
			return nil
		}
		select {
		case <-time.After(surePause):
		case <-ctx.Done():
		}
	}
}

// surePause is how long a node waits before it asks itself again.
const surePause = 50 * time.Millisecond

// hasReplica returns whether the document assigns this node a replica of the shard.
func (m *Member) hasReplica(s *cluster.Shard) bool {
	return s != nil && slices.Contains(s.Replicas, cluster.NodeID(m.ID.Node))
}

// foundsShard returns whether this node has to found the shard's group.
func (m *Member) foundsShard(s *cluster.Shard) bool {
	return s != nil && !s.Born && s.Founder == cluster.NodeID(m.ID.Node)
}

// openFolders opens the shards that have a folder here. A shard that this node has yet to found has none.
func (m *Member) openFolders(v *cluster.View) error {
	ids, err := m.node.shardFolders()
	if err != nil {
		return err
	}
	for _, id := range ids {
		if m.node.Shard(id) != nil || v != nil && m.foundsShard(v.Shard(id)) {
			continue
		}
		if err := m.openReplica(v, id); err != nil {
			return err
		}
	}
	return nil
}

// openReplica opens a shard. The founder of one that is not born yet begins its group; v may be nil.
func (m *Member) openReplica(v *cluster.View, id uint32) error {
	o := ShardOptions{ID: id, Self: raft.ServerID(m.ID.Node), Seed: m.Seed}
	m.connect(&o)
	if v != nil {
		o.shards = len(v.Document.Shards)
		if m.foundsShard(v.Shard(id)) {
			o.Bootstrap = []raft.Server{{ID: o.Self, Address: raft.ServerAddress(m.self().Peer)}}
			m.Founding.Store(id, true)
		}
	}
	sh, err := m.node.OpenShard(o)
	if err != nil {
		o.disconnect()
		return fmt.Errorf("shard %d cannot be opened: %w", id, err)
	}
	if m.agent != nil { // at a start, settleFirst sees to it
		sh.Engine.Store().AllowCompactions()
	}
	return nil
}

// reroute has commands run by the newest document, and by what is open here.
func (m *Member) reroute() { m.node.reroute(m.View, cluster.NodeID(m.ID.Node)) }

// route has commands run by the document as it changes. Clients wait for that, so it does not wait for shards to open or to be
// removed.
func (m *Member) route(ctx context.Context) {
	meta := m.Meta.Load()
	for ctx.Err() == nil {
		changed := meta.Changed()
		m.reroute()
		select {
		case <-ctx.Done():
		case <-changed:
		}
	}
}

// follow opens and closes shards as the document changes, and tells the cluster what has come of it.
func (m *Member) follow(ctx context.Context) {
	told := ""
	for v := range m.Meta.Load().Views(ctx, replicaLook) {
		// A shard that cannot be opened does not end the others. Its other replicas go on, and it is tried again.
		if err := m.OpenAll(ctx, v); err != nil && err.Error() != told {
			told = err.Error()
			m.node.log.Error("a replica cannot be opened; it is tried again and again", "error", err)
		}
		m.reroute()
		m.noteReplicas(v)
		m.reportFounded(ctx, v)
		m.CloseGone(ctx, v)
	}
}

// noteReplicas has the node know whether its shards have other replicas, and whether one of those, or slots, are on their way.
func (m *Member) noteReplicas(v *cluster.View) {
	moving := slices.ContainsFunc(v.Document.Migrations, func(m cluster.Migration) bool { return !m.Paused })
	replicated := false
	for _, sh := range m.node.Local() {
		wanted, _ := v.Document.Desired(sh.ID)
		servers, _ := sh.Group.Configuration()
		moving = moving || catchesUp(wanted, servers)
		replicated = replicated || len(servers) > 1
	}
	m.node.Moving.Store(moving)
	m.node.Replicated.Store(replicated)
	m.node.Peers.Store(int32(max(len(v.Document.Nodes)-1, 0)))
}

// catchesUp reports whether a future voter of a group is a member without a vote, which receives everything. So does a replica that
// does not know any member yet. In other groups, a node that is no member may never become one.
func catchesUp(wanted []cluster.NodeID, servers []raft.Server) bool {
	return len(servers) == 0 && len(wanted) > 0 || slices.ContainsFunc(servers, func(s raft.Server) bool {
		return s.Suffrage != raft.Voter && slices.Contains(wanted, cluster.NodeID(s.ID))
	})
}

// reportedAtOnce is how many founded shards are reported at the same time, so that they share a version of the document.
const reportedAtOnce = 64

// reportFounded records in the document which shards this node has founded.
func (m *Member) reportFounded(ctx context.Context, v *cluster.View) {
	var reports sync.WaitGroup
	defer reports.Wait()
	room := make(chan struct{}, reportedAtOnce)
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
			if !sh.Group.CanRead() || m.Endow(Shortly(ctx, 5*time.Second), sh, s) != nil {
				return
			}
			if _, err := m.Meta.Load().Do(Shortly(ctx, 5*time.Second), cluster.SetBorn{Shard: id, Node: cluster.NodeID(m.ID.Node)}); err == nil {
				m.Founding.Delete(key)
			}
		})
		return ctx.Err() == nil
	})
}

// CloseGone removes the replicas that the cluster does not count on any more. That a document at hand says so is not enough:
// after a start, a node meets all that it has been through again.
func (m *Member) CloseGone(ctx context.Context, v *cluster.View) {
	for _, sh := range m.node.Local() {
		if !m.mayDrop(v, sh.ID) || !m.mayDropNow(ctx, sh.ID) {
			continue
		}
		m.node.log.Info("this node is no replica of the shard any more: its copy is removed", "shard", sh.ID)
		switch err := m.remove(ctx, sh); {
		case err == nil || ctx.Err() != nil:
		case aof.IsNoSpace(err): // its folder is still there, so OpenAll opens it again
			m.node.log.Warn("the disk is full: the copy is removed later", "shard", sh.ID, "error", err)
		default:
			m.node.Fatal(err)
			return
		}
	}
}

func (m *Member) mayDrop(v *cluster.View, id uint32) bool {
	return v.Document.MayDrop(id, cluster.NodeID(m.ID.Node))
}

// mayDropNow asks the cluster. If it does not answer, the copy stays.
func (m *Member) mayDropNow(ctx context.Context, id uint32) bool {
	latest, err := m.Meta.Load().Latest(Shortly(ctx, 5*time.Second))
	return err == nil && m.mayDrop(latest, id)
}

// remove closes a shard and deletes what it has on disk. If the cluster changes its mind before it is closed, it is opened
// again, with all that it may have promised meanwhile. The log goes first: a store without a log is one that was stopped, a
// log without a store would be damage. Terms and votes stay, since they were promised.
func (m *Member) remove(ctx context.Context, sh *Shard) error {
	closing, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	err := m.node.CloseShard(closing, sh)
	if aof.IsNoSpace(err) { // the store is left as after a crash; deleting it frees space
		err = nil
	}
	if err == nil && !m.mayDropNow(ctx, sh.ID) {
		return nil
	}
	first, e := sh.part.FirstIndex()
	err = errors.Join(err, e)
	last, e := sh.part.LastIndex()
	if err = errors.Join(err, e); err == nil && first > 0 {
		if err = sh.part.DeleteRange(first, last); err == nil {
			err = m.node.AOF.Sync()
		}
	}
	if err == nil {
		err = errors.Join(deleteFolder(m.node.files(), m.FolderOf(sh.ID), m.node.files().RemoveAll), os.RemoveAll(m.node.hotFile(sh.ID)))
	}
	if err != nil {
		return fmt.Errorf("shard %d cannot be removed: %w", sh.ID, err)
	}
	return nil
}

// MovesAsLeader says whether slots or replicas are on their way while this node leads a shard.
func (n *Node) MovesAsLeader() bool {
	return n.Moving.Load() && slices.ContainsFunc(n.Local(), func(sh *Shard) bool { return sh.Group.CanRead() })
}
