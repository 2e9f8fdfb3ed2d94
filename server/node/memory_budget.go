package node

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/governor"
)

// The memory budget is divided among the shards again when a shard opens or closes, when the configuration changes, and
// once a second (manageMemory).

// LeastFront is the minimum budget of the fronts, in bytes.
const LeastFront = governor.MinFront

// Limits on the memory for cold keys, as divisors of a shard's share.
const (
	filterDivisor  = 3  // for the filters that answer for absent keys
	indexDivisor   = 4  // for the indexes of the store's tables
	agesDivisor    = 8  // for their ages, under an LRU policy
	historyDivisor = 12 // for their access counters, under an LFU policy
)

// limitColdKeyMemory sets the limits on a shard's memory for cold keys, given its share, and returns the bytes in use.
func (sh *Shard) limitColdKeyMemory(p *evictionPolicy, share int64) int64 {
	var ages, history int64
	if p.ranksColdKeysBy(keyspace.LeastRecent) {
		ages = share / agesDivisor
	}
	if p.ranksColdKeysBy(keyspace.LeastFrequent) {
		history = share / historyDivisor
	}
	keys := sh.Engine.Keys()
	return keys.SetFilterLimit(share/filterDivisor) + keys.SetAgesLimit(ages) + keys.SetHistoryLimit(history) +
		sh.Engine.Store().SetIndexLimit(share/indexDivisor)
}

// divideMemory assigns each shard its share of the memory budget, and applies the memory and eviction directives to it.
func (n *Node) divideMemory(shards []*Shard) {
	if len(shards) == 0 {
		return
	}
	p := n.policy.Load()
	used := make([]int64, len(shards))
	for i, sh := range shards {
		used[i] = sh.Engine.Keys().Used()
	}
	list := make([]int64, len(shards))
	forSearch := n.limitSearchMemory(shards, n.frontBudget(p))
	var budget int64
	if p.budget > 0 {
		budget = max(n.frontBudget(p)-n.Serving().Unread()-forSearch, LeastFront)
		list = governor.Shares(budget, used)
	}
	var small []int64
	if p.tiny {
		small = governor.Shares(p.tinyLimit, used)
	}
	onHeap := forSearch
	defer func() { n.coldKeyBytes.Store(onHeap) }()
	for i, sh := range shards {
		keys := sh.Engine.Keys()
		coldBytes := sh.limitColdKeyMemory(p, list[i])
		locationBytes := sh.Engine.Store().SetLocationLimit(locationLimit(sh, p, list[i]))
		locationBytes += min(sh.Engine.Store().DictionaryBytes(), list[i]/8)
		onHeap += coldBytes + locationBytes
		keys.SetBudget(governor.FrontBudget(list[i], coldBytes+locationBytes))
		keys.SetWhole(p.allInMemory)
		keys.SetFillWorkers(n.config.Load().DiskReadThreads)
		keys.CountUses(p.countsUses(), p.lfu)
		var m governor.MemoryLimits
		if p.tiny {
			m = governor.TinyLimits(small[i])
			m.Node = p.tinyLimit
		} else if p.allInMemory && p.budget > 0 {
			m = governor.InMemoryLimits(list[i])
			m.Node = budget
		}
		sh.limits.Store(&m)
	}
}
