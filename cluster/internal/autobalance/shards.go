package autobalance

import (
	"cmp"
	"math"
	"slices"
)

// shareTolerance is how far a shard may end from its share when shards are added or retired. In a large cluster, few shards then
// take part, instead of all with a slot each.
const shareTolerance = 0.1

// share is a shard's part in a redistribution of slots.
type share struct {
	shard    int
	size     float64 // of its slots that count
	capacity float64 // of its leader, divided among that node's shards
	amount   float64 // that it has yet to give or take
}

func (s *share) ratio() float64 { return s.size / s.capacity }

// nodesWithoutShard returns the nodes that should get a new shard to lead.
func (m *model) nodesWithoutShard() (nodes []int) {
	if !slices.ContainsFunc(m.Slots, func(s Slot) bool { return !s.Pinned && m.Shards[s.Shard].takesSlots() }) {
		return nil
	}
	missing := 0
	for node, n := range m.Nodes {
		if n.MayLead {
			missing++
		}
		if n.MayLead && m.leads[node] == 0 {
			nodes = append(nodes, node)
		}
	}
	// If there are enough shards, the node gets the leadership of an existing one.
	missing = min(missing, m.MaxShards) - len(m.Shards)
	slices.SortStableFunc(nodes, func(a, b int) int { return cmp.Compare(m.data.ratio(a), m.data.ratio(b)) })
	return nodes[:max(min(missing, len(nodes)), 0)]
}

// addShards gives a new shard to each node that lacks one, and fills it from the largest others. It fails if the shards do not fit.
func (m *model) addShards() bool {
	leaders := m.nodesWithoutShard()
	if len(leaders) == 0 {
		return false
	}
	m.mergeRanges()
	first, bytesBefore := len(m.Shards), slices.Clone(m.data.amounts)
	for _, node := range leaders {
		m.Shards = append(m.Shards, Shard{ID: m.NextShard, Nodes: []int{node}, Voters: 1})
		m.totals, m.owned = append(m.totals, Usage{}), append(m.owned, nil)
		m.leads[node]++
		m.NextShard++
	}
	value := m.growthValue()
	shares, average := m.shares(value)
	givers, takers := shares[:len(shares)-len(leaders)], shares[len(shares)-len(leaders):]
	needed := 0.0
	for i := range takers {
		takers[i].amount = average * takers[i].capacity
		needed += takers[i].amount
	}
	m.redistribute(level(givers, -needed, average), takers, value)
	for shard := first; shard < len(m.Shards); shard++ {
		if len(m.owned[shard]) == 0 || !m.addFollowers(shard, bytesBefore) {
			return false
		}
	}
	return true
}

// growthValue returns the value of slots for filling new shards. It omits those that are pinned, or larger than a whole shard should be.
func (m *model) growthValue() func(slot int) float64 {
	total := 0.0
	for i := range m.Slots {
		total += m.Slots[i].Bytes
	}
	return func(slot int) float64 {
		if s := &m.Slots[slot]; !s.Pinned && s.Bytes <= total/float64(len(m.Shards)) {
			return s.Bytes
		}
		return -1
	}
}

// addFollowers completes a new shard with the emptiest nodes of the zones that have the fewest of its replicas. It fails if a node
// has no room, either now or afterwards.
func (m *model) addFollowers(shard int, bytesBefore []float64) bool {
	s, bytes := &m.Shards[shard], m.totals[shard].Bytes
	hasRoom := func(node int, more float64) bool {
		return max(m.data.amounts[node]+more, bytesBefore[node]+m.secondCopy(node, bytes)) <= m.Nodes[node].Capacity
	}
	if !hasRoom(s.Nodes[0], 0) {
		return false
	}
	for len(s.Nodes) < min(m.Replicas, len(m.Nodes)) {
		best := -1
		for node := range m.Nodes {
			if s.isOn(node) || !hasRoom(node, bytes) {
				continue
			}
			if best < 0 || cmp.Or(cmp.Compare(m.countInZone(s.Nodes, node), m.countInZone(s.Nodes, best)),
				cmp.Compare(m.data.ratioWith(node, bytes), m.data.ratioWith(best, bytes))) < 0 {
				best = node
			}
		}
		if best < 0 {
			return false
		}
		s.Nodes = append(s.Nodes, best)
		m.data.amounts[best] += bytes
		m.load.amounts[best] += m.totals[shard].LoadOn(false)
	}
	s.Voters = min(m.Voters, len(s.Nodes))
	return true
}

// retireShards gives the slots of the retiring shards to the smallest others. It fails if they do not fit.
func (m *model) retireShards() bool {
	var givers []share
	total := 0.0
	for shard := range m.Shards {
		if s := &m.Shards[shard]; s.Retiring {
			givers = append(givers, share{shard: shard, amount: m.totals[shard].Bytes - s.Bytes})
			total += givers[len(givers)-1].amount
		}
	}
	if len(givers) == 0 {
		return false
	}
	m.mergeRanges()
	bytesBefore := slices.Clone(m.data.amounts)
	value := func(slot int) float64 { return m.Slots[slot].Bytes }
	takers, average := m.shares(value)
	if len(takers) == 0 {
		return false
	}
	takers = level(takers, total, average)
	m.redistribute(givers, takers, value)
	for _, giver := range givers {
		taker := slices.MaxFunc(takers, func(a, b share) int { return cmp.Compare(a.amount, b.amount) })
		m.transfer(m.pieceOf(m.owned[giver.shard]), giver.shard, taker.shard) // the slots that were too large for any taker
	}
	for node, bytes := range m.data.amounts {
		if bytes > bytesBefore[node]+1 && bytes > m.Nodes[node].Capacity {
			return false
		}
	}
	return true
}

// shares returns the shares of the shards that take slots, in order, and the ratio that all of them would have if all slots
// were divided by capacity.
func (m *model) shares(value func(slot int) float64) (shares []share, average float64) {
	led := make([]int, len(m.Nodes))
	for shard := range m.Shards {
		if s := &m.Shards[shard]; s.takesSlots() {
			led[s.Nodes[0]]++
		}
	}
	var size, capacity float64
	for shard := range m.Shards {
		s, own := &m.Shards[shard], 0.0
		for _, slot := range m.owned[shard] {
			own += max(value(slot), 0)
		}
		if s.takesSlots() {
			shares = append(shares, share{shard: shard, size: own, capacity: m.Nodes[s.Nodes[0]].Capacity / float64(led[s.Nodes[0]])})
			capacity += shares[len(shares)-1].capacity
		}
		if s.takesSlots() || s.Retiring {
			size += own
		}
	}
	return shares, size / capacity
}

// level chooses the shards that take an amount, or give it if it is negative, and sets their amounts so that they end at the same
// ratio. It chooses as few as leave all shards within shareTolerance of the average.
func level(shares []share, amount, average float64) []share {
	sign := 1.0
	if amount < 0 {
		sign = -1
	}
	slices.SortStableFunc(shares, func(a, b share) int { return cmp.Compare(sign*a.ratio(), sign*b.ratio()) })
	size, capacity, count := amount, 0.0, 0
	for count < len(shares) {
		size += shares[count].size
		capacity += shares[count].capacity
		count++
		if count == len(shares) {
			break
		}
		reached, next := sign*(size/capacity-average), sign*(shares[count].ratio()-average)
		if reached <= next || max(reached, -next) <= average*shareTolerance {
			break
		}
	}
	for i := range shares[:count] {
		shares[i].amount = sign * (size/capacity*shares[i].capacity - shares[i].size)
	}
	return shares[:count]
}

// redistribute moves slots from givers to takers, and lowers their amounts.
func (m *model) redistribute(givers, takers []share, value func(slot int) float64) {
	const negligible = 0.02 // of the amount of a taker
	for t := range takers {
		taker := &takers[t]
		tolerance := taker.amount * negligible
		for g := range givers {
			giver := &givers[g]
			amount := min(giver.amount, taker.amount)
			if amount <= tolerance {
				continue
			}
			if m.Shards[giver.shard].Retiring && giver.amount <= amount+tolerance {
				amount = math.Inf(1) // a small rest is not worth another migration
			}
			p := m.cut(giver.shard, amount, value)
			m.transfer(p, giver.shard, taker.shard)
			giver.amount -= p.Bytes
			taker.amount -= p.Bytes
		}
	}
}
