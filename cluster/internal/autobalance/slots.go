package autobalance

import (
	"cmp"
	"slices"
)

const (
	// maxTransfers limits the pieces that one step moves for their size or load.
	maxTransfers = 1024
	// minRelief is the least by which a piece must lower a node's ratio.
	minRelief = 0.004
	// rangeCost is the part of an average shard whose copying costs as much as another migration or range.
	rangeCost = 0.01
	// singleSlots is the number of a shard's slots that are tried alone.
	singleSlots = 3
)

// slotMover moves slots away from the nodes that have too much of one measure.
type slotMover struct {
	*model
	measure *measure
	forLoad bool
	// overhead is rangeCost in bytes.
	overhead float64
}

// slotMove is a candidate for the next transfer. Its score is its gain per copied byte.
type slotMove struct {
	piece
	from, to int
	score    float64
}

// moveSlots moves slots until no node is above goalRatio in a measure, or no move helps.
func (m *model) moveSlots(e *measure) {
	if len(m.Slots) == 0 {
		return
	}
	m.mergeRanges()
	s := slotMover{model: m, measure: e, forLoad: e == &m.load}
	for _, u := range m.totals {
		s.overhead += u.Bytes * rangeCost / float64(len(m.Shards))
	}
	e.relieve(goalRatio, maxTransfers, s.relieve)
}

// relieve makes the best transfer away from a node, and reports whether there is one.
func (s *slotMover) relieve(node int) bool {
	var best slotMove
	for from := range s.Shards {
		if !s.Shards[from].takesSlots() || !s.Shards[from].isOn(node) {
			continue
		}
		for _, p := range s.candidates(node, from) {
			ranges := splitRanges(p.slots)
			for to := range s.Shards {
				if to == from || !s.Shards[to].takesSlots() {
					continue
				}
				gain := s.gain(node, p.Usage, from, to)
				if gain <= 0 || !s.fits(p.Bytes, from, to, s.forLoad) {
					continue
				}
				added := s.addedRanges(ranges, from, to)
				score := gain / (p.Bytes + s.overhead*float64(1+max(added, 0)))
				if score > best.score && (added <= 0 || s.ranges+added <= s.MaxRanges()) {
					best = slotMove{p, from, to, score}
				}
			}
		}
	}
	if best.score > 0 {
		s.transfer(best.piece, best.from, best.to)
	}
	return best.score > 0
}

// candidates returns the pieces of a shard that could relieve a node: its largest slots, and ranges of several sizes.
func (s *slotMover) candidates(node, shard int) (pieces []piece) {
	if len(s.owned[shard]) < 2 {
		return nil
	}
	leads, anchor := s.Shards[shard].isLedBy(node), s.anchor(shard)
	value := func(slot int) float64 {
		if t := &s.Slots[slot]; !t.Pinned && slot != anchor && !(s.forLoad && t.Resting) {
			return s.measure.on(t.Usage, leads)
		}
		return -1
	}
	excess := s.measure.amounts[node] - s.measure.fair[node]
	for _, limit := range []float64{s.measure.amounts[node], excess, excess / 4} {
		for _, slot := range s.largestSlots(shard, limit, value) {
			if !slices.ContainsFunc(pieces, func(p piece) bool { return p.slots[0] == slot }) {
				pieces = append(pieces, s.pieceOf([]int{slot}))
			}
		}
	}
	for _, amount := range []float64{excess, excess / 2, excess / 4, excess / 8} {
		if p := s.cut(shard, amount, value); len(p.slots) > 1 {
			pieces = append(pieces, p)
		}
	}
	return pieces
}

// anchor returns the busiest slot of a shard if it alone is a node's fair share of the load, and otherwise -1. It would overload any
// other node too, so the other slots move instead.
func (s *slotMover) anchor(shard int) int {
	if !s.forLoad {
		return -1
	}
	load := func(slot int) float64 { return s.Slots[slot].LoadOn(true) }
	busiest := slices.MaxFunc(s.owned[shard], func(a, b int) int { return cmp.Compare(load(a), load(b)) })
	if load(busiest) < s.load.fair[0] {
		return -1
	}
	return busiest
}

// largestSlots returns up to singleSlots slots of a shard with the highest positive values up to a limit.
func (s *slotMover) largestSlots(shard int, limit float64, value func(slot int) float64) (largest []int) {
	floor := 0.0
	for _, slot := range s.owned[shard] {
		if v := value(slot); v <= floor || v > limit {
			continue
		}
		largest = append(largest, slot)
		slices.SortStableFunc(largest, func(a, b int) int { return cmp.Compare(value(b), value(a)) })
		if len(largest) >= singleSlots {
			largest = largest[:singleSlots]
			floor = value(largest[singleSlots-1])
		}
	}
	return largest
}

// gain returns the gain of a transfer for all nodes. It is 0 if the transfer does not relieve the given node, or puts another in its place.
func (s *slotMover) gain(node int, u Usage, from, to int) (total float64) {
	e := s.measure
	amountOn := func(shard, node int) float64 {
		if at := slices.Index(s.Shards[shard].Nodes, node); at >= 0 {
			return e.on(u, at == 0)
		}
		return 0
	}
	relief := (amountOn(from, node) - amountOn(to, node)) / e.fair[node]
	if relief < minRelief {
		return 0
	}
	for _, other := range s.Shards[to].Nodes {
		change := amountOn(to, other) - amountOn(from, other)
		if change > 0 && e.ratioWith(other, change) > e.ratio(node)-minRelief {
			return 0
		}
		total += e.gain(other, change)
	}
	for _, other := range s.Shards[from].Nodes {
		if !s.Shards[to].isOn(other) {
			total += e.gain(other, -amountOn(from, other))
		}
	}
	return total
}
