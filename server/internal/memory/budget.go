package memory

import (
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/eviction"
	"github.com/larder-db/larder/server/internal/governor"
)

// The memory budget is divided among the shards again when a shard opens or closes, when the configuration changes, and
// once a second.

// Limits on the memory for cold keys, as divisors of a shard's share.
const (
	filterDivisor  = 3  // for the filters that answer for absent keys
	indexDivisor   = 4  // for the indexes of the store's tables
	agesDivisor    = 8  // for their ages, under an LRU policy
	historyDivisor = 12 // for their access counters, under an LFU policy
)

// limitColdKeyMemory sets the limits on a shard's memory for cold keys, given its share, and returns the bytes in use.
func (sh *Shard) limitColdKeyMemory(p *eviction.Policy, share int64) int64 {
	var ages, history int64
	if p.RanksColdKeysBy(keyspace.LeastRecent) {
		ages = share / agesDivisor
	}
	if p.RanksColdKeysBy(keyspace.LeastFrequent) {
		history = share / historyDivisor
	}
	keys := sh.Engine.Keys()
	return keys.SetFilterLimit(share/filterDivisor) + keys.SetAgesLimit(ages) + keys.SetHistoryLimit(history) +
		sh.Engine.Store().SetIndexLimit(share/indexDivisor)
}

// Divide assigns each shard its share of the memory budget, and applies the memory and eviction directives to it.
// opening lists the shards that are not in Shards yet.
func (mgr *Manager) Divide(opening ...*Shard) {
	shards := slices.Concat(mgr.Shards.Local(), opening)
	if len(shards) == 0 {
		return
	}
	p := mgr.Policy()
	used := make([]int64, len(shards))
	for i, sh := range shards {
		used[i] = sh.Engine.Keys().Used()
	}
	list := make([]int64, len(shards))
	forSearch := mgr.limitSearchMemory(shards, mgr.frontBudget(p))
	var budget int64
	if p.Budget > 0 {
		budget = max(mgr.frontBudget(p)-mgr.Node.UnreadReplies()-forSearch, governor.MinFront)
		list = governor.Shares(budget, used)
	}
	var small []int64
	if p.Tiny {
		small = governor.Shares(p.TinyLimit, used)
	}
	onHeap := forSearch
	defer func() { mgr.coldKeyBytes.Store(onHeap) }()
	for i, sh := range shards {
		keys := sh.Engine.Keys()
		coldBytes := sh.limitColdKeyMemory(p, list[i])
		locationBytes := sh.Engine.Store().SetLocationLimit(locationLimit(sh, p, list[i]))
		locationBytes += min(sh.Engine.Store().DictionaryBytes(), list[i]/8)
		onHeap += coldBytes + locationBytes
		keys.SetBudget(governor.FrontBudget(list[i], coldBytes+locationBytes))
		keys.SetWhole(p.AllInMemory)
		keys.SetFillWorkers(mgr.Config.Load().DiskReadThreads)
		keys.CountUses(p.CountsUses(), p.LFU)
		var m governor.MemoryLimits
		if p.Tiny {
			m = governor.TinyLimits(small[i])
			m.Node = p.TinyLimit
		} else if p.AllInMemory && p.Budget > 0 {
			m = governor.InMemoryLimits(list[i])
			m.Node = budget
		}
		sh.eviction.SetMemoryLimits(m)
	}
}
