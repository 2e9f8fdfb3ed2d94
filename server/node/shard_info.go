package node

import (
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/local"
)

// ShardFigures holds a shard's metrics for INFO.
type ShardFigures struct {
	ID      uint32
	Raft    raftfsm.Stats
	Store   store.Metrics // DiskBytes includes the search indexes
	Keys    int64
	Budget  int64
	restart replayCost

	ColdReads     keyspace.ColdReadStats
	ExclusiveTime time.Duration // see keyspace.Keyspace.ExclusiveTime
}

// replayCost has the estimates for a restart.
type replayCost struct {
	Commands   time.Duration // to execute all commands since the last checkpoint, without their cold reads
	FirstReply time.Duration
}

// Estimated costs of a start apart from the replay: once, and for each byte of the log that it verifies.
const (
	startCost        = 250 * time.Millisecond
	verifiedByteCost = 2 * time.Nanosecond
)

// ShardFigures returns the metrics of all open shards except the meta group.
func (n *Node) ShardFigures() (list []ShardFigures) {
	n.refreshBusySummaries()
	n.Each(func(sh *Shard) {
		var summary local.Summary
		sh.core.ReadSummary(&summary)
		f := ShardFigures{ID: sh.ID, Raft: sh.Group.Stats(), Store: sh.Engine.Keys().StoreMetrics(), Keys: summary.KeyCount(), Budget: summary.Stats.Budget}
		f.Store.DiskBytes += sh.Search.DiskBytes()
		f.ColdReads, f.ExclusiveTime = sh.Engine.Keys().ColdReads(), sh.Engine.Keys().ExclusiveTime()
		f.restart.Commands, _ = sh.Engine.ReplayCost()
		defers := sh.Group.IsSoleVoter() && summary.Stats.Fields == [keyspace.Databases]int64{}
		f.restart.FirstReply = sh.Engine.RestartCost(defers) + time.Duration(f.Raft.LogBytes)*verifiedByteCost
		list = append(list, f)
	})
	return list
}

// SumStats aggregates the shards' Raft statistics. It sums indexes and counts, and takes the highest term and the first
// shard's state.
func SumStats(list []ShardFigures) (sum raftfsm.Stats) {
	for i := range list {
		r := &list[i].Raft
		if i == 0 {
			sum.State = r.State
		}
		sum.Term = max(sum.Term, r.Term)
		sum.LastIndex += r.LastIndex
		sum.Committed += r.Committed
		sum.Applied += r.Applied
		sum.Durable += r.Durable
		sum.InFlight += r.InFlight
		sum.LogBytes += r.LogBytes
	}
	return sum
}

// SumStores sums the shards' store metrics and replay costs. For sublevels it takes the maximum.
func SumStores(list []ShardFigures) (sum store.Metrics, restart replayCost) {
	restart.FirstReply = startCost
	for i := range list {
		m := &list[i].Store
		sum.DiskBytes += m.DiskBytes
		sum.Tables += m.Tables
		sum.ValueFiles += m.ValueFiles
		sum.LiveBytes += m.LiveBytes
		sum.GarbageBytes += m.GarbageBytes
		sum.CheckpointedBytes += m.CheckpointedBytes
		sum.BytesWritten += m.BytesWritten
		sum.Sublevels = max(sum.Sublevels, m.Sublevels)
		sum.CompactionDebt += m.CompactionDebt
		sum.Compactions += m.Compactions
		sum.Compacting = sum.Compacting || m.Compacting
		restart.Commands += list[i].restart.Commands
		restart.FirstReply += list[i].restart.FirstReply
	}
	return sum, restart
}

// meanDeadline returns the weighted mean of the average deadlines a and b, which cover ofA and ofB keys. An average of
// 0 is unknown and ignored.
func meanDeadline(a, ofA, b, ofB int64) int64 {
	switch {
	case b == 0 || ofB == 0:
		return a
	case a == 0 || ofA == 0:
		return b
	}
	return a + int64(float64(b-a)*float64(ofB)/float64(ofA+ofB))
}

// addStats adds the statistics of another keyspace to a.
func addStats(a, b *keyspace.Stats) {
	a.Entries += b.Entries
	a.DirtyKeys += b.DirtyKeys
	a.DirtyBytes += b.DirtyBytes
	a.Live += b.Live
	a.Resident += b.Resident
	a.Spilled += b.Spilled
	a.Segments += b.Segments
	a.Doomed += b.Doomed
	a.Tombstones += b.Tombstones
	a.Freeing += b.Freeing
	a.Freed += b.Freed
	a.Stale += b.Stale
	a.Looked += b.Looked
	for db := range len(a.Keys) {
		if b.Keys[db]|b.Timed[db]|b.Fields[db] == 0 {
			continue
		}
		a.Due[db] = meanDeadline(a.Due[db], a.Timed[db], b.Due[db], b.Timed[db])
		a.Keys[db] += b.Keys[db]
		a.Timed[db] += b.Timed[db]
		a.Fields[db] += b.Fields[db]
	}
	a.Budget += b.Budget
	a.Evicted += b.Evicted
	a.Misses += b.Misses
	a.Cold = a.Cold || b.Cold
}

// refreshSummaries starts to collect the statistics that observers get while a shard is busy.
func (n *Node) refreshSummaries() {
	n.Each(func(sh *Shard) { sh.core.Summary.Refresh() })
	n.databaseUsage.Refresh()
}

// HasBusyShard reports whether any shard is applying a long entry; see local.Shard.IsBusy.
func (n *Node) HasBusyShard() (busy bool) {
	n.Each(func(sh *Shard) { busy = sh.core.IsBusy() || busy })
	return busy
}

// refreshBusySummaries lets the waits for the summaries of several busy shards overlap.
func (n *Node) refreshBusySummaries() {
	n.Each(func(sh *Shard) {
		if _, active := sh.Group.Applying(); active {
			sh.core.Summary.Refresh()
		}
	})
}

// KeyStats returns the combined statistics of the shards' keys, as in Memory.
func (n *Node) KeyStats() (s keyspace.Stats) {
	n.refreshBusySummaries()
	n.Each(func(sh *Shard) {
		var summary local.Summary
		sh.core.ReadSummary(&summary)
		addStats(&s, &summary.Stats)
	})
	return s
}

// Summary returns statistics for display. It does not wait for a long log entry.
func (sh *Shard) Summary() (s local.Summary) {
	sh.core.ReadSummary(&s)
	return s
}
