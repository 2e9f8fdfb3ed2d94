package node

import "github.com/larder-db/larder/engine/keyspace"

// maxmemory is one budget for all shards of the node. Each has what it uses and an equal part of what is free. Where
// nothing is free, shards have in proportion to what they use, and none less than a floor. The division is made anew when
// shards open or close, when the configuration changes, and now and then (keepMemory).

// LeastFront is the least that a front is given, bytes.
const LeastFront = 8 << 20

// memoryMarks are a shard's bound for data in memory, in bytes, and the mark down to which evictions go. A bound of 0 is none.
type memoryMarks struct{ bound, low int64 }

const (
	LeastHeap   = 20 << 20 // for Go's heap
	otherMemory = 20 << 20 // for the program itself, stacks, and what the system keeps for the process
)

// emptyServer is what redis-server takes up without data, bytes.
const emptyServer = 1 << 20

// smallData is how much data fits into a maxmemory that is less than a front needs; small is false for any other. No server works with so
// little, but applications' tests play "out of memory" with it. So it bounds the data as in redis-server, with overflow yes too.
func smallData(maxmemory int64) (data int64, small bool) {
	return max(maxmemory-emptyServer, 0), maxmemory > 0 && maxmemory < LeastFront
}

// smallMarks are the marks of a shard that may have so much data; without room for any, an empty one is beyond them.
func smallMarks(data int64) *memoryMarks {
	if data == 0 {
		return &memoryMarks{-1, -1}
	}
	return &memoryMarks{data, data - min(margin(data), data/8)}
}

// Budgets divide maxmemory between the fronts and the stores' block cache, as at the start. Where the process may use little memory, all else has
// its part of that first; machine is how much it may use, 0 if nobody knows.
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

// HeapLimit is how many bytes Go's runtime should use at most; 0: no matter. The data lives outside its heap.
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

// historyPart is the part of a shard's share that may remember the use of keys that have left memory.
const historyPart = 12

// FloorPart is what part of an equal share a shard has at least.
const FloorPart = 4

// Shares divide a budget among shards that use so much.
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

// divide gives the shards their shares and has them go by the configuration.
func (n *Node) divide(shards []*Shard) {
	if len(shards) == 0 {
		return
	}
	p := n.policy.Load()
	used := make([]int64, len(shards))
	for i, sh := range shards {
		used[i] = sh.Engine.Keys().Used()
	}
	list := make([]int64, len(shards))
	if p.budget > 0 {
		list = Shares(max(n.frontBudget(p)-n.Serving().Unread(), LeastFront), used)
	}
	var small []int64
	if p.small {
		small = Shares(p.data, used)
	}
	history := int64(0)
	defer func() { n.historyBytes.Store(history) }()
	for i, sh := range shards {
		keys := sh.Engine.Keys()
		historyLimit := int64(0)
		if p.remembersUse() {
			historyLimit = list[i] / historyPart
		}
		historyBytes := keys.SetHistoryLimit(historyLimit)
		history += historyBytes
		keys.SetBudget(list[i] - min(historyBytes, list[i]/4))
		keys.SetWhole(p.whole)
		keys.SetFillWorkers(n.config.Load().DiskReadThreads)
		keys.CountUses(p.rule.Prefer == keyspace.LeastFrequent, p.uses)
		m := &memoryMarks{}
		if p.small {
			m = smallMarks(small[i])
		} else if p.whole && p.budget > 0 {
			m.bound, m.low = list[i], list[i]-margin(list[i])
		}
		sh.marks.Store(m)
	}
}
