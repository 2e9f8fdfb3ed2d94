package node

import (
	"encoding/binary"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/raftfsm"
)

// readHost implements reads.Host. A usage report is a uvarint that is ignored, followed by the keyspace's report.
type readHost struct {
	shard *Shard
	keys  *keyspace.UsageReports
}

// linkOptions returns the options with which a shard's followers reach their leader, or nil if it can have none.
func (sh *Shard) linkOptions(o *ShardOptions) *raftfsm.LinkOptions {
	if o.links == nil {
		return nil
	}
	sh.readHost.shard, sh.readHost.keys = sh, sh.Engine.Keys().UsageReports()
	return &raftfsm.LinkOptions{Hub: o.links, Service: metadata.LinkNumber(o.ID, o.fence), Leases: sh.Node.config.Load().Cluster.FollowerLeases, Host: &sh.readHost}
}

// usesLeases reports whether the leaders of shards hold read leases.
func (n *Node) usesLeases() bool {
	c := &n.config.Load().Cluster
	return c.LeaseReads || c.FollowerLeases
}

func (h *readHost) NeedsAllReads() bool { return h.shard.Node.Serving().NeedsAllReads() }

// NeedsAllWrites reports whether a write might be held back or refused, or might void the lease of a CACHE.FETCH.
func (h *readHost) NeedsAllWrites() bool {
	sh := h.shard
	return !sh.attached.Load() || sh.Leases.Any() || sh.Node.Pause.isActive() || sh.refusalCause() != "" || sh.hasFullDatabase()
}

func (sh *Shard) hasFullDatabase() bool {
	if !sh.HasDatabaseLimits() {
		return false
	}
	for db := range keyspace.Databases {
		if sh.IsDatabaseFull(db) {
			return true
		}
	}
	return false
}

func (h *readHost) CollectUsage(on bool) { h.keys.Collect(on) }

func (h *readHost) TakeUsage() []byte {
	if report := h.keys.Append([]byte{0}); len(report) > 1 {
		return report
	}
	return nil
}

func (h *readHost) ApplyUsage(report []byte) {
	sh := h.shard
	_, size := binary.Uvarint(report)
	if size <= 0 || !sh.Use() {
		return
	}
	defer sh.Unuse()
	if err := h.keys.Apply(report[size:], sh.Node.Random()); err != nil { // the store has reported any damage
		sh.Node.log.Debug("cannot load the keys that a follower reads often", "shard", sh.ID, "error", err)
	}
}

func (h *readHost) ApplySharedUses(report []byte) {
	if h.shard.Use() {
		defer h.shard.Unuse()
		h.keys.ApplyShared(report)
	}
}

// shareUses reports the recent reads to the followers, if this replica leads and a policy evicts by them.
func (sh *Shard) shareUses() {
	keys := sh.readHost.keys
	if keys == nil {
		return
	}
	on := sh.Group.CanRead() && !sh.Group.IsAlone() && sh.Node.evictor.Policy().RanksByUse()
	if report := keys.TakeShared(on); report != nil {
		sh.Group.ShareUses(report)
	}
}
