package memory

import (
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/server/internal/limits/eviction"
	"github.com/larder-db/larder/server/internal/limits/governor"
)

// The memory budget is divided among the shards again when a shard opens or closes, when the configuration changes, when a
// shard outgrows its share, when the tables of clients change, and once a second.

// applyShare divides a shard's share between its cold keys and its front, and returns the bytes that the former use.
func (sh *Shard) applyShare(p *eviction.Policy, share int64) int64 {
	keys, st := sh.Engine.Keys(), sh.Engine.Store()
	cold := governor.ColdKeys{Used: sh.coldMemory(), NeedAges: p.RanksColdKeysBy(keyspace.LeastRecent), NeedHistory: p.RanksColdKeysBy(keyspace.LeastFrequent)}
	if !p.AllInMemory && !keys.AllWarm() {
		cold.AllLocationsBytes = max(keys.Stored(), 1) * store.LocationSize
	}
	limits, _ := governor.DivideShare(share, cold)
	cold.Used = governor.ColdMemory{
		Indexes:      st.SetIndexLimit(limits.Indexes),
		Dictionaries: min(st.DictionaryBytes(), limits.Dictionaries),
		Filters:      keys.SetFilterLimit(limits.Filters),
		Ages:         keys.SetAgesLimit(limits.Ages),
		History:      keys.SetHistoryLimit(limits.History),
		Locations:    st.SetLocationLimit(limits.Locations),
	}
	sh.coldUsed.Store(&cold.Used)
	keys.SetRanking(p.RanksBy(keyspace.LeastRecent), p.RanksBy(keyspace.LeastFrequent))
	_, front := governor.DivideShare(share, cold)
	keys.SetBudget(front)
	return cold.Used.Total()
}

// coldMemory returns the memory that the shard used for its cold keys when its share was last applied.
func (sh *Shard) coldMemory() governor.ColdMemory {
	if used := sh.coldUsed.Load(); used != nil {
		return *used
	}
	return governor.ColdMemory{}
}

// Divide assigns each shard its share of the memory budget, and applies the memory and eviction directives to it.
// opening lists the shards that are not in Shards yet.
func (mgr *Manager) Divide(opening ...*Shard) {
	shards := slices.Concat(mgr.Shards.Local(), opening)
	if len(shards) == 0 {
		return
	}
	p := mgr.Policy()
	used, withCold := make([]int64, len(shards)), make([]int64, len(shards))
	sheltered := make([]bool, len(shards))
	var data int64
	for i, sh := range shards {
		used[i] = sh.Engine.Keys().Used()
		withCold[i] = used[i] + sh.coldMemory().Total()
		data += withCold[i]
		sheltered[i] = sh.eviction.WantsShelter()
	}
	mgr.Views.SetMemory(mgr.frontBudget(p))
	list := make([]int64, len(shards))
	forSearch := mgr.limitSearchMemory(shards, mgr.frontBudget(p))
	available := mgr.frontBudget(p) - mgr.Node.UnreadReplies() - forSearch
	clientHeap, forClients := mgr.limitTables(p, available, data)
	var budget int64
	if p.Budget > 0 {
		budget = max(available-forClients, governor.MinFront)
		list = governor.Shares(budget, withCold)
	}
	var small []int64
	var shelter governor.Shelter
	if p.Tiny {
		small = governor.Shares(p.TinyLimit, used)
		shelter = governor.GiveShelter(small, used, sheltered)
	} else if p.AllInMemory && budget > 0 {
		shelter = governor.GiveShelter(list, withCold, sheltered)
	}
	onHeap := forSearch + clientHeap
	defer func() { mgr.chargedHeap.Store(onHeap) }()
	for i, sh := range shards {
		keys := sh.Engine.Keys()
		onHeap += sh.applyShare(p, list[i])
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
		if sheltered[i] {
			m.Shelter = shelter
		}
		sh.eviction.SetMemoryLimits(m)
	}
}
