package autobalance

import (
	"cmp"
	"slices"
)

// piece is some slots of one shard.
type piece struct {
	slots []int // sorted
	Usage
}

func (m *model) pieceOf(slots []int) piece {
	p := piece{slots: slices.Sorted(slices.Values(slots))}
	for _, slot := range p.slots {
		p.Usage = p.plus(m.Slots[slot].Usage)
	}
	return p
}

// splitRanges splits sorted slots into their ranges.
func splitRanges(slots []int) (ranges [][]int) {
	start := 0
	for i := range slots {
		if i+1 == len(slots) || slots[i+1] != slots[i]+1 {
			ranges = append(ranges, slots[start:i+1])
			start = i + 1
		}
	}
	return ranges
}

// cut returns slots of a shard whose values add up to about amount. It takes the shortest ranges first, and the end of the last
// one, so that it adds few ranges. It skips the slots whose value is negative or much too high, and leaves one unless the shard retires.
func (m *model) cut(shard int, amount float64, value func(slot int) float64) piece {
	ranges := splitRanges(m.owned[shard])
	slices.SortStableFunc(ranges, func(a, b []int) int { return cmp.Compare(len(a), len(b)) })
	var taken []int
	left, limit := amount, len(m.owned[shard])
	if !m.Shards[shard].Retiring {
		limit--
	}
	for _, r := range ranges {
		for _, slot := range slices.Backward(r) {
			v := value(slot)
			overshoots := v > 2*left
			if left <= 0 || overshoots && left < amount/16 || len(taken) == limit {
				return m.pieceOf(taken)
			}
			if v >= 0 && !overshoots {
				taken = append(taken, slot)
				left -= v
			}
		}
	}
	return m.pieceOf(taken)
}

// addedRanges returns by how much the number of ranges grows if a piece goes to a shard.
func (m *model) addedRanges(ranges [][]int, from, to int) (added int) {
	for _, r := range ranges {
		for _, neighbor := range [2]int{r[0] - 1, r[len(r)-1] + 1} {
			switch {
			case neighbor < 0 || neighbor == len(m.Slots):
			case m.Slots[neighbor].Shard == from:
				added++
			case m.Slots[neighbor].Shard == to:
				added--
			}
		}
	}
	return added
}

// transfer moves a piece between two shards.
func (m *model) transfer(p piece, from, to int) {
	m.ranges += m.addedRanges(splitRanges(p.slots), from, to)
	for _, slot := range p.slots {
		m.Slots[slot].Shard = to
	}
	m.owned[from] = slices.DeleteFunc(m.owned[from], func(slot int) bool { return m.Slots[slot].Shard == to })
	m.owned[to] = append(m.owned[to], p.slots...)
	slices.Sort(m.owned[to])
	m.totals[from], m.totals[to] = m.totals[from].minus(p.Usage), m.totals[to].plus(p.Usage)
	m.charge(from, Usage{}.minus(p.Usage))
	m.charge(to, p.Usage)
}

// fits reports whether the nodes of the shard to have room for bytes of the shard from. With keepsBalance, they must also
// stay within maxBytes.
func (m *model) fits(bytes float64, from, to int, keepsBalance bool) bool {
	for _, node := range m.Shards[to].Nodes {
		used := m.data.amounts[node]
		switch {
		case m.Shards[from].isOn(node):
			used += m.secondCopy(node, bytes)
		case keepsBalance && used+bytes > m.maxBytes[node]:
			return false
		default:
			used += bytes
		}
		if used > m.Nodes[node].Capacity {
			return false
		}
	}
	return true
}

// maxMerges limits the ranges that one step gives to their neighbors.
const maxMerges = 512

// mergeRanges gives the shortest ranges to their neighbors, if the slot map is close to MaxRanges. Most of them were busy once.
func (m *model) mergeRanges() {
	if m.ranges <= m.MaxRanges()*3/4 {
		return
	}
	var ranges [][]int
	for shard := range m.Shards {
		if m.Shards[shard].takesSlots() {
			ranges = append(ranges, splitRanges(slices.Clone(m.owned[shard]))...)
		}
	}
	slices.SortStableFunc(ranges, func(a, b []int) int { return cmp.Compare(len(a), len(b)) })
	merges := 0
	for _, r := range ranges {
		if m.ranges > m.MaxRanges()/2 && merges < maxMerges && m.mergeRange(r) {
			merges++
		}
	}
	m.recount()
}

// mergeRange gives a range to its smaller neighbor, unless that upsets the balance. It reports whether it did.
func (m *model) mergeRange(slots []int) bool {
	from, p := m.Slots[slots[0]].Shard, m.pieceOf(slots)
	if len(slots) == len(m.owned[from]) || slices.ContainsFunc(slots, func(slot int) bool { return m.Slots[slot].Pinned || m.Slots[slot].Resting }) {
		return false
	}
	to := -1
	for _, neighbor := range [2]int{slots[0] - 1, slots[len(slots)-1] + 1} {
		if neighbor < 0 || neighbor == len(m.Slots) {
			continue
		}
		shard := m.Slots[neighbor].Shard
		if shard == from { // an earlier merge has extended the range
			return false
		}
		if m.Shards[shard].takesSlots() && (to < 0 || m.totals[shard].Bytes < m.totals[to].Bytes) {
			to = shard
		}
	}
	if to < 0 || !m.fits(p.Bytes, from, to, true) {
		return false
	}
	for i, node := range m.Shards[to].Nodes {
		if m.load.isUpsetBy(node, p.LoadOn(i == 0)) || !m.Shards[from].isOn(node) && m.data.isUpsetBy(node, p.Bytes) {
			return false
		}
	}
	m.transfer(p, from, to)
	return true
}
