package node

import (
	"context"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/limits/eviction"
	"github.com/larder-db/larder/server/internal/work"
)

// This file connects the node to package eviction.

// SetEviction applies the memory and eviction directives in v to the node and all its shards.
func (n *Node) SetEviction(v *config.Values) { n.evictor.SetPolicy(v) }

// ExceededTime returns how long the data has exceeded its memory limit, in total and in the current episode.
func (n *Node) ExceededTime() (total, current time.Duration) { return n.evictor.ExceededTime() }

// ResetEvictions resets the eviction statistics.
func (n *Node) ResetEvictions() { n.evictor.ResetStats() }

// Databases returns the databases that have settings, as far as this node knows.
func (n *Node) Databases() []metadata.DatabaseConfig { return n.databases.Databases() }

// DatabaseUsage returns the usage of all databases. It does not wait for long log entries.
func (n *Node) DatabaseUsage() [keyspace.Databases]eviction.DatabaseUsage {
	return n.databaseUsage.Get()
}

// ConfigureDatabase changes the settings of a database for the whole cluster. When it returns, no shard evicts by the
// earlier settings, and the new ones apply on this node.
func (n *Node) ConfigureDatabase(ctx context.Context, db int, s config.DatabaseSettings) error {
	ctx, cancel := context.WithTimeout(ctx, eviction.SettingsTimeout)
	defer cancel()
	err := n.databases.Configure(ctx, db, s)
	if err == nil {
		n.evictor.ApplySettings(ctx)
	}
	return err
}

// BeyondLow reports whether the shard's data in memory exceeds the low watermark, at which eviction starts.
func (sh *Shard) BeyondLow() bool { return sh.eviction.BeyondLow() }

// IsDatabaseFull reports whether writes that add data to a database must be refused because of its size limit.
func (sh *Shard) IsDatabaseFull(db int) bool { return sh.eviction.IsDatabaseFull(db) }

// HasDatabaseLimits reports whether any database has a size limit.
func (sh *Shard) HasDatabaseLimits() bool { return sh.eviction.HasDatabaseLimits() }

// FeedQuotas returns the quota that each feed of a database has from the node's limit.
func (sh *Shard) FeedQuotas(feeds []keyspace.FeedStatus) map[int]keyspace.FeedQuota {
	return sh.eviction.FeedQuotas(feeds)
}

// CountRequests adds to the number of requests that clients have sent to the shard.
func (sh *Shard) CountRequests(n int64) { sh.eviction.CountRequests(n) }

// FeedNeighbors lists the shards of each other node on which the shard's feeds must stay within the node's quota.
func (sh *Shard) FeedNeighbors() [][]uint32 { return sh.eviction.FeedNeighbors() }

// Outlook calls eviction.Evictor.Outlook.
func (n *Node) Outlook(db int) (keyspace.Outlook, bool) { return n.evictor.Outlook(db) }

// databaseCounts returns the statistics of the databases that have any.
func (n *Node) databaseCounts() map[int]plan.DatabaseCounts {
	counts := map[int]plan.DatabaseCounts{}
	hits, misses := n.Serving().Lookups()
	for db := range keyspace.Databases {
		c := plan.DatabaseCounts{Hits: int64(hits[db]), Misses: int64(misses[db]), EvictedKeys: n.EvictedIn[db].Load()}
		if c == (plan.DatabaseCounts{}) {
			continue
		}
		o, predicts := n.Outlook(db)
		c.Predicts, c.HitsLostAtHalf, c.HitsGainedAtDouble = predicts, o.HitsLostAtHalf, o.HitsGainedAtDouble
		counts[db] = c
	}
	return counts
}

// evictionHost implements eviction.Node and eviction.SettingsNode, which document its methods.
type evictionHost struct{ *Node }

func (h evictionHost) ReleaseEndedHolds()                    { h.releaseEndedHolds() }
func (h evictionHost) NewTask(k work.Kind) *work.Task        { return h.newTask(k) }
func (h evictionHost) DivideMemory()                         { h.memory.Divide() }
func (h evictionHost) PolicyChanged(old, p *eviction.Policy) { h.memory.ApplyPolicy(old, p) }
func (h evictionHost) Neighbors() eviction.Neighbors         { return h.Member.Member }
func (h evictionHost) ID() string                            { return h.Member.ID.Node }
func (h evictionHost) Meta() *control.Meta                   { return h.Member.Meta.Load() }
func (h evictionHost) LocalLog(id uint32) control.ShardLog   { return h.Member.LocalLog(id) }
func (h evictionHost) LeaderLog(id uint32) control.ShardLog  { return h.Member.LeaderLog(id) }
func (h evictionHost) RefreshPolicy()                        { h.evictor.RefreshPolicy() }

func (h evictionHost) Metadata() *metadata.Cluster {
	if h.Member != nil {
		if v := h.Member.View(); v != nil {
			return v.Metadata
		}
	}
	return nil
}
