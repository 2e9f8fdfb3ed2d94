package node

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// shardDamage passes reports of damage to the shard's Raft group, which repairs the replica. The store may report
// damage before the group is open.
type shardDamage struct {
	group atomic.Pointer[raftfsm.Group]
	store atomic.Pointer[store.Store]
	early atomic.Pointer[error]
}

// ReportDamage marks the replica as damaged and starts its repair. err should name the file. It does not block.
func (sh *Shard) ReportDamage(err error) {
	d := &sh.damage
	if files := d.store.Load(); files != nil {
		files.NoteDamage(err)
	}
	if d.group.Load() == nil {
		d.early.CompareAndSwap(nil, &err)
	}
	if g := d.group.Load(); g != nil {
		g.ReportDamage(err)
	}
}

// attach passes the reports so far, and all later ones, to g.
func (d *shardDamage) attach(g *raftfsm.Group) {
	d.group.Store(g)
	if err := d.early.Load(); err != nil {
		g.ReportDamage(*err)
	}
}

// repairOptions returns the options with which the shard's group repairs it.
func (sh *Shard) repairOptions() *raftfsm.RepairOptions {
	n := sh.Node
	sh.damage.store.Store(sh.Engine.Store())
	return &raftfsm.RepairOptions{
		Engine: sh.Engine, Cluster: n.Member.ID.Cluster, Replicas: sh.listedReplicas,
		FreeSpace: n.spaceForRepair, SetAsideBytes: func() int64 { return n.dir().SetAsideBytes(sh.ID) },
		DeleteSetAside: func() { n.dir().RemoveSetAside(datadir.GroupName(sh.ID)) },
		OnChange: func(damaged bool) {
			if damaged {
				n.data.everDamaged.Store(true)
				return
			}
			background.Signal(n.data.repaired)
		},
	}
}

// listedReplicas implements raftfsm.RepairOptions.Replicas. Every node may have a replica of the meta group.
func (sh *Shard) listedReplicas() (replicas []raft.Server) {
	v := sh.Node.Member.View()
	if v == nil {
		return nil
	}
	s := v.Shard(sh.ID)
	for _, n := range v.Metadata.Nodes {
		if sh.ID == metadata.MetaGroup || s != nil && slices.Contains(s.Replicas, n.ID) {
			replicas = append(replicas, raft.Server{ID: raft.ServerID(n.ID), Address: raft.ServerAddress(v.Address(n.ID))})
		}
	}
	return replicas
}

// spaceForRepair implements raftfsm.RepairOptions.FreeSpace.
func (n *Node) spaceForRepair() int64 { return n.space.MeasureSpace(n.config.Load()).ForRepair() }

// expiryPauseAfterDiscard is how long expired keys stay after an entry has been removed from the log. The entry may have been
// the deletion of a damaged key, and each repetition would fail the clients' writes behind it.
const expiryPauseAfterDiscard = time.Minute

// HasDamage reports whether a replica of some shard on this node has unreadable records. It is cheap enough for every
// command.
func (n *Node) HasDamage() bool {
	return n.data.everDamaged.Load() && slices.ContainsFunc(n.Local(), func(sh *Shard) bool { return sh.Group.IsDamaged() })
}

// FailUnlessDamaged handles the error of a read. Damage has been reported by the store, and affects only that read. So
// does a store that is being replaced, by a repair or a snapshot, and a hollow key. Any other error ends the process.
func (n *Node) FailUnlessDamaged(err error) {
	if !errors.Is(err, store.ErrCorrupt) && !errors.Is(err, store.ErrReplacing) && !keyspace.MayBeHollow(err) {
		n.Fatal(err)
	}
}

// FailsOver reports whether a request that has failed with err should be retried, because it has met damage and another
// replica serves the shard now. It may wait for the transfer of leadership, so it must not be called on an event loop.
func (sh *Shard) FailsOver(err error) bool {
	return errors.Is(err, store.ErrCorrupt) && sh.Group.AwaitHandover(sh.Ctx)
}

// DamageFigures sums up the damage of a node's replicas, including that of the meta group.
type DamageFigures struct {
	Damaged, Halted int64  // replicas
	Found, Repairs  int64  // since the replicas were opened
	RepairBytes     int64  // exchanged with other replicas to repair stores
	Cause           string // of one of the damaged replicas
}

// DamageFigures returns the figures for INFO.
func (n *Node) DamageFigures() (f DamageFigures) {
	if n.AOF.SkippedDamage() != nil { // no replica had to repair it
		f.Found, f.Repairs = 1, 1
	}
	for _, sh := range n.All() {
		d := sh.Group.Damage()
		f.Found, f.Repairs = f.Found+d.Found, f.Repairs+d.Repairs
		f.RepairBytes += sh.Group.RepairBytes()
		if d.Damaged {
			f.Damaged, f.Cause = f.Damaged+1, d.Cause
		}
		if d.Halted {
			f.Halted++
		}
	}
	return f
}

// openEngine opens the shard's engine, on an empty store if its own is too damaged to open and other replicas exist.
func openEngine(sh *Shard, o engine.Options) (*engine.Engine, error) {
	o.Store.Damaged = sh.ReportDamage
	return datadir.OpenEngine(sh.Node.dir(), sh.ID, sh.Node.data.stable.Group(sh.ID), o)
}
