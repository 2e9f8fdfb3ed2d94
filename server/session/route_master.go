package session

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/search/index"
	"github.com/larder-db/larder/server/internal/forwarding/gather"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/node"
)

// master is the set of shards that a command without keys covers in cluster mode: as on a node of Redis Cluster, those that
// this node leads, or on a replica those of its master.
type master struct {
	host     *Host
	followed []uint32     // the shards of this node's master, or nil
	empty    bool         // this node has no shards, and acts as a master without slots
	scope    *index.Slots // the slots that a scan must cover, even if this node has lost them

	routing  *node.Routing
	replicas []localReplica // one for each of routing.Owners, all as of one point in time
}

// localReplica is the state of a shard on this node. It is zero if the node has no replica.
type localReplica struct {
	*node.Shard
	table   *keyspace.SlotTable
	covered bool
}

func (x localReplica) lists(slot int) bool { return x.Shard != nil && gather.Lists(x.table, slot) }

// askMaster is the error for a read without keys on a node that leads no shard, unless the connection is READONLY.
const askMaster = "CLUSTERDOWN this node is a replica and its data may be stale: connect to a master, or send READONLY first"

// selectShards decides which shards a command covers. It returns an error text if the command cannot run, or "".
func (m *master) selectShards(reads, readOnly bool) (why string) {
	if m.refresh(); len(m.shards(false)) > 0 {
		return ""
	}
	topology := m.host.Topology.Map()
	switch own, leads := topology.Own(); {
	case own == nil:
		m.empty = true
	case leads:
		return NoLeader.Error()
	case reads && readOnly:
		for _, sh := range topology.Shards {
			if sh.Leader == own.Leader {
				m.followed = append(m.followed, sh.ID)
			}
		}
		if m.refresh(); len(m.shards(false)) == 0 { // they are being opened or closed
			return NoLeader.Error()
		}
	case topology.LeaderOf(own) == "":
		return NoLeader.Error()
	case reads:
		return askMaster
	default:
		return command.ReadOnlyReplica
	}
	return ""
}

// refresh reads the state of the replicas until two passes agree. A single pass could miss a slot that moves between them.
func (m *master) refresh() {
	var room [8]localReplica
	for {
		m.routing = m.host.Node.Routing.Load()
		list := room[:0]
		for _, o := range m.routing.Owners {
			var x localReplica
			if o.Local != nil {
				x = m.observe(o.Local)
			}
			list = append(list, x)
		}
		if slices.Equal(list, m.replicas) {
			return
		}
		m.replicas = slices.Clone(list)
	}
}

func (m *master) observe(sh *node.Shard) localReplica {
	return localReplica{sh, sh.Engine.Keys().Slots(), m.followed == nil && sh.Leads() || slices.Contains(m.followed, sh.ID)}
}

// replica returns the state of a shard as of the last refresh.
func (m *master) replica(shard uint32) localReplica {
	return m.replicas[max(slices.IndexFunc(m.routing.Owners, func(o node.Owner) bool { return o.Shard == shard }), node.Nobody)]
}

// shards implements gather.Split.Shards.
func (m *master) shards(late bool) (ids []uint32) {
	if late {
		m.refresh()
	}
	for _, x := range m.replicas {
		if x.covered {
			ids = append(ids, x.ID)
		}
	}
	return ids
}

// These stand for the shard of a slot that is in a scan's scope, but in no local replica.
const (
	lostShard    = math.MaxUint32 // the scan must restart
	fillingShard = lostShard - 1  // the local replica is being filled, so the client can retry with its cursor
)

// shardOf implements gather.Scan.ShardOf. The target of a migration may own a slot before the routing shows that.
func (m *master) shardOf(slot int) uint32 {
	x := m.replicas[m.routing.Slots[slot]]
	for _, t := range m.routing.Importers {
		if slices.ContainsFunc(t.Slots, func(r metadata.Range) bool { return int(r.From) <= slot && slot <= int(r.To) }) {
			if target := m.replica(t.Shard.ID); target.lists(slot) && (target.covered || !x.lists(slot)) {
				x = target
			}
		}
	}
	switch {
	case x.lists(slot) && (x.covered || m.scope.Has(slot)):
		return x.ID
	case m.scope.Has(slot) && x.Shard != nil && !x.covered && !hasItsData(x.Shard):
		return fillingShard
	case m.scope.Has(slot):
		return lostShard
	}
	return 0
}

// isUniform implements gather.Scan.IsUniform.
func (m *master) isUniform(first int) bool {
	type allButOne = [keyspace.SlotsPerBlock - 1]uint16
	if m.scope != nil && !slices.Contains([]uint64{0, math.MaxUint64}, m.scope[first/keyspace.SlotsPerBlock]) {
		return false
	}
	owners := m.routing.Slots[first:]
	return len(m.routing.Importers) == 0 && *(*allButOne)(owners) == *(*allButOne)(owners[1:]) && m.replicas[owners[0]].table.IsUniform(first)
}

func (m *master) scan() gather.Scan {
	return gather.Scan{ShardOf: m.shardOf, IsUniform: m.isUniform, Steps: maxScanSteps}
}

// duplicates returns the number of keys in each slot that is frozen in x, and that another covered shard already owns.
func (m *master) duplicates(x localReplica) map[uint16]int64 {
	if !x.table.Any(keyspace.Frozen) {
		return nil
	}
	slots := map[uint16]int64{}
	for slot := range uint16(keyspace.SlotCount) {
		owns := func(y localReplica) bool { return y.covered && y.table.State(slot) == keyspace.Owned }
		if x.table.State(slot) == keyspace.Frozen && slices.ContainsFunc(m.replicas, owns) {
			slots[slot] = x.Engine.CountKeysInSlot(0, slot)
		}
	}
	return slots
}

// awaitsLeader reports whether clients are told that this node is the master of a shard that it has just ceased to lead.
func (m *master) awaitsLeader() bool {
	r := m.routing
	return r.Self != node.Reach{} && slices.ContainsFunc(r.Owners, func(o node.Owner) bool {
		return o.Local != nil && !o.Local.Leads() && o.Leader == r.Self && r.LeaderOf(&o) == node.Reach{}
	})
}

const (
	// formerMasterTime is how long clients may still take a node for a master after it has lost its shards.
	formerMasterTime    = time.Minute
	leadingPollInterval = 250 * time.Millisecond
)

// TrackLeading records when the node has last led a shard, and when it loses slots, until ctx ends.
func (h *Host) TrackLeading(ctx context.Context) {
	for range background.Every(ctx, leadingPollInterval, nil) {
		h.observeSlots()
		if len(h.Node.Routing.Load().Led()) > 0 {
			h.lastLed.Store(max(int64(process.Uptime()), 1))
		}
	}
}

// ledRecently reports whether the node has led a shard within formerMasterTime.
func (h *Host) ledRecently() bool {
	at := time.Duration(h.lastLed.Load())
	return at != 0 && process.Uptime()-at < formerMasterTime
}

// scanInterrupted is the error of an iteration that cannot cover its scope.
const scanInterrupted = "ERR slots that this iteration has not reached yet have moved to another node: get the list of masters again, and restart the scan"

// servedSlots is the scope of the scans that begin in one state of a master.
type servedSlots struct {
	routing  *node.Routing
	replicas []localReplica
	slots    *index.Slots
}

// servedSlots returns the scope of a scan that begins now, which the caller must not modify.
func (m *master) servedSlots() *index.Slots {
	last := m.host.lastServedSlots.Load()
	if last == nil || last.routing != m.routing || !slices.Equal(last.replicas, m.replicas) {
		last = &servedSlots{m.routing, m.replicas, new(m.scan()).Slots()}
		m.host.lastServedSlots.Store(last)
	}
	return last.slots
}

// scanScope returns the scope of the iteration that a cursor belongs to, and the position at which it continues.
func (m *master) scanScope(cursor uint64) (scope *index.Slots, position uint64) {
	if cursor == 0 {
		return m.servedSlots(), 0
	}
	if scope, position = m.host.scanScopes.Find(cursor); scope != nil {
		return scope, position
	}
	return gather.SlotsWhere(func(slot int) bool { return m.routing.OwnerIn(0, slot).Local != nil }), cursor
}

// mastersChanged is the error for a scan or a flush of a client whose list of masters is outdated. Such a client misses the slots of a
// new master, and gets no redirection that would correct the list.
const mastersChanged = "CLUSTERDOWN slots of this node have moved to a new master: get the list of masters again, and retry"

// mustReloadMasters reports whether a command for all shards of this node gets mastersChanged. It does so until the client
// reads the slot map on this connection. A client may read it on another, so the second refusal also closes the connection.
func (s *session) mustReloadMasters(c route.Call) bool {
	if c.Scope == route.Shards || s.client.Console { // a change of functions cannot be repeated; the console lists the nodes first
		return false
	}
	if c.Scope == route.Cursor {
		if cursor, _, _ := gather.CursorOf(c); cursor != 0 { // the iteration covers the slots with which it began
			return false
		}
	}
	if s.mustListMasters && !s.hasFollowingCommand() {
		s.inputEnded = true
		s.conn.PauseReading()
	}
	if s.host.observeSlots().TakeHandover(&s.knownEpoch) {
		s.mustListMasters = true
	}
	return s.mustListMasters
}

func (s *session) hasFollowingCommand() bool {
	for range s.peekCommands() {
		return true
	}
	return false
}
