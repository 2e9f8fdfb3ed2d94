package node

import "github.com/larder-db/larder/engine/keyspace"

// maxmemory is one budget for all shards of the node. Each shard gets the memory that it uses plus an equal part of the
// free memory. If none is free, shares are proportional to usage, subject to a floor. The budget is divided again when
// a shard opens or closes, when the configuration changes, and once a second (manageMemory).

// LeastFront is the minimum budget of the fronts, in bytes.
const LeastFront = 8 << 20

// memoryLimits holds a shard's limit for data in memory and the low watermark at which eviction starts, in bytes. A
// bound of 0 means no limit, and a negative one that no data fits.
type memoryLimits struct{ bound, low int64 }

const (
	LeastHeap   = 20 << 20 // minimum size of the Go heap, in bytes
	otherMemory = 20 << 20 // allowance for the binary, stacks and kernel overhead
)

// emptyRedisBytes is the memory that redis-server uses without any data.
const emptyRedisBytes = 1 << 20

// tinyDataLimit reports whether maxmemory is set but below LeastFront, and returns how many bytes of data it then
// allows. No server can run in so little memory, but application tests use such values to provoke out-of-memory errors.
// They therefore limit the data as in redis-server, even with overflow yes.
func tinyDataLimit(maxmemory int64) (data int64, small bool) {
	return max(maxmemory-emptyRedisBytes, 0), maxmemory > 0 && maxmemory < LeastFront
}

// tinyLimits returns the limits of a shard that may hold data bytes under a tiny maxmemory. If data is 0, even an empty
// shard exceeds them.
func tinyLimits(data int64) *memoryLimits {
	if data == 0 {
		return &memoryLimits{-1, -1}
	}
	return &memoryLimits{data, data - min(evictionMargin(data), data/8)}
}

// Budgets returns the initial split of maxmemory between the fronts and the block cache, in bytes. machine is the
// memory available to the process, or 0 if unknown. If it is scarce, the fronts shrink to leave room for the Go heap
// and other overhead.
func Budgets(maxmemory, machine int64) (front, cache int64) {
	if maxmemory == 0 {
		return 0, 64 << 20
	}
	cache = min(max(maxmemory/16, 4<<20), 128<<20)
	front = maxmemory - maxmemory/8 - cache
	if machine > 0 {
		front = min(front, machine-LeastHeap-otherMemory-cache)
	}
	return max(front, LeastFront), cache
}

// HeapLimit returns the memory limit for the Go runtime in bytes, or 0 for no limit. It covers neither the fronts, which
// are outside the Go heap, nor the block cache, which HeapGrowth adds in builds without cgo.
func HeapLimit(maxmemory, machine int64) int64 {
	if maxmemory == 0 {
		return 0
	}
	limit := maxmemory/8 + 128<<20
	if machine > 0 {
		front, cache := Budgets(maxmemory, machine)
		limit = min(limit, max(machine-front-cache-otherMemory, LeastHeap))
	}
	return limit
}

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

// FloorPart sets the floor of Shares: a shard gets at least 1/FloorPart of an equal share.
const FloorPart = 4

// Shares divides a budget among shards, given the bytes that each one uses. used must not be empty.
func Shares(budget int64, used []int64) []int64 {
	all, n := int64(0), int64(len(used))
	for _, u := range used {
		all += u
	}
	list := make([]int64, n)
	if free := budget - all; free >= 0 {
		for i, u := range used {
			list[i] = u + free/n
		}
	} else {
		for i, u := range used {
			list[i] = int64(float64(budget) * float64(u) / float64(all))
		}
	}
	floor := budget / n / FloorPart
	lacking, spare := int64(0), int64(0)
	for _, s := range list {
		lacking += max(floor-s, 0)
		spare += max(s-floor, 0)
	}
	for i, s := range list {
		if s < floor {
			list[i] = floor
		} else if lacking > 0 {
			list[i] -= int64(float64(s-floor) * float64(lacking) / float64(spare))
		}
	}
	return list
}

// minReducedBudget is the size below which the memory for cold keys does not reduce a front's budget. The overhead of a
// smaller front would keep it at its hard limit.
const minReducedBudget = 6 << 20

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
	if p.budget > 0 {
		list = Shares(max(n.frontBudget(p)-n.Serving().Unread()-forSearch, LeastFront), used)
	}
	var small []int64
	if p.tiny {
		small = Shares(p.tinyLimit, used)
	}
	onHeap := forSearch
	defer func() { n.coldKeyBytes.Store(onHeap) }()
	for i, sh := range shards {
		keys := sh.Engine.Keys()
		coldBytes := sh.limitColdKeyMemory(p, list[i])
		locationBytes := sh.Engine.Store().SetLocationLimit(locationLimit(sh, p, list[i]))
		locationBytes += min(sh.Engine.Store().DictionaryBytes(), list[i]/8)
		onHeap += coldBytes + locationBytes
		keys.SetBudget(max(list[i]-coldBytes-locationBytes, list[i]/4, min(list[i], minReducedBudget)))
		keys.SetWhole(p.allInMemory)
		keys.SetFillWorkers(n.config.Load().DiskReadThreads)
		keys.CountUses(p.countsUses(), p.lfu)
		m := &memoryLimits{}
		if p.tiny {
			m = tinyLimits(small[i])
		} else if p.allInMemory && p.budget > 0 {
			m.bound, m.low = list[i], list[i]-evictionMargin(list[i])
		}
		sh.limits.Store(m)
	}
}
