package autobalance

import "slices"

const (
	// maxReplicaMoves limits the replicas or the leaderships that one step moves.
	maxReplicaMoves = 2048
	// minMargin is by how much the receiver of a replica or a leadership must stay below the ratio that the sender had.
	minMargin = 0.03
	// emptyRatio is the ratio below which a node gets replicas even from nodes that are close to their fair share.
	emptyRatio = 0.8
)

// moveReplicas moves replicas away from the nodes that have too much of a measure, and to those that have far too little.
func (m *model) moveReplicas(e *measure) {
	forLoad := e == &m.load
	e.relieve(1, maxReplicaMoves, func(from int) bool {
		best, bestShard, bestTo := 0.0, -1, -1
		for shard := range m.Shards {
			s := &m.Shards[shard]
			// Slots are cheaper to move than a replica, so only the load of whole databases moves one.
			if !s.isOn(from) || s.Pinned || forLoad && (s.Resting || s.Writes <= m.totals[shard].Writes/2) {
				continue
			}
			amount, bytes := e.on(m.totals[shard], s.isLedBy(from)), m.totals[shard].Bytes
			arriving := amount
			if forLoad && !s.isLedBy(from) { // a new follower serves the reads that its node has forwarded
				arriving += m.uncertainReads(shard)
			}
			for to := range m.Nodes {
				needed := e.ratio(from) > goalRatio || !forLoad && e.ratio(to) < emptyRatio
				if !needed || e.ratioWith(to, arriving) > e.ratio(from)-minMargin {
					continue
				}
				gain := e.gain(from, -amount) + e.gain(to, amount)
				// Half of the best possible gain keeps the replica from moving back after a small change.
				if gain < amount*amount/max(e.fair[from], e.fair[to])/2 || gain/bytes <= best {
					continue
				}
				if m.mayMoveReplica(shard, from, to) && (!forLoad || m.keepsDataEven(bytes, from, to)) {
					best, bestShard, bestTo = gain/bytes, shard, to
				}
			}
		}
		if bestShard < 0 {
			return false
		}
		m.changeNodes(bestShard, func(nodes []int) { nodes[slices.Index(nodes, from)] = bestTo })
		return true
	})
}

// keepsDataEven reports whether a move leaves its receiver within maxBytes, or no fuller than its sender was. No run for the data
// would reverse it.
func (m *model) keepsDataEven(bytes float64, from, to int) bool {
	const tolerance = 0.01
	return m.data.amounts[to]+bytes <= m.maxBytes[to] || m.data.ratioWith(to, bytes) <= m.data.ratio(from)+tolerance
}

// mayMoveReplica reports whether a move fits, and keeps the spread of the shard over zones and that of the leaders over nodes.
func (m *model) mayMoveReplica(shard, from, to int) bool {
	s := &m.Shards[shard]
	switch {
	case s.isOn(to) || m.data.amounts[to]+m.totals[shard].Bytes > m.Nodes[to].Capacity:
		return false
	case s.isLedBy(from) && (!m.Nodes[to].MayLead || m.leads[to] >= m.leads[from]):
		return false
	}
	return m.Nodes[from].Zone == m.Nodes[to].Zone || m.countInZone(s.Nodes, to) < m.countInZone(s.Nodes, from)
}

// changeNodes lets change modify the nodes of a shard in place.
func (m *model) changeNodes(shard int, change func(nodes []int)) {
	nodes := m.Shards[shard].Nodes
	m.charge(shard, Usage{}.minus(m.totals[shard]))
	m.leads[nodes[0]]--
	change(nodes)
	m.leads[nodes[0]]++
	m.charge(shard, m.totals[shard])
}

// noShard stands for the second shard of a leaderMove that is no exchange.
const noShard = -1

// leaderMove passes the leadership of a shard to a node, which may give that of another shard in return.
type leaderMove struct {
	shard, to, returned int
	gain                float64
}

// moveLeaders moves leaderships away from busy nodes. A node that leads as many shards as the sender gives one in return.
func (m *model) moveLeaders() {
	if m.FixedLeaders {
		return
	}
	m.load.relieve(toleratedRatio, maxReplicaMoves, func(from int) bool {
		var best leaderMove
		for _, move := range m.leaderMoves(from) {
			if move.gain > best.gain {
				best = move
			}
		}
		if best.gain == 0 {
			return false
		}
		m.setLeader(best.shard, best.to)
		if best.returned != noShard {
			m.setLeader(best.returned, from)
		}
		return true
	})
}

// leaderMoves returns the moves that clearly relieve a node.
func (m *model) leaderMoves(from int) (moves []leaderMove) {
	const minRelief = 0.1
	add := func(shard, to, returned int) {
		amount, returnedReads := m.leaderLoad(shard), 0.0
		if returned != noShard {
			amount -= m.leaderLoad(returned)
			returnedReads = m.uncertainReads(returned)
		}
		sender := m.load.ratioWith(from, returnedReads-amount)
		receiver := m.load.ratioWith(to, amount+m.uncertainReads(shard))
		if max(sender, receiver) <= m.load.ratio(from)-minRelief {
			moves = append(moves, leaderMove{shard, to, returned, m.load.gain(from, -amount) + m.load.gain(to, amount)})
		}
	}
	for shard := range m.Shards {
		if !m.Shards[shard].isLedBy(from) {
			continue
		}
		for _, to := range m.Shards[shard].Nodes {
			if !m.mayPassLeadership(shard, from, to) {
				continue
			}
			if m.leads[to] < m.leads[from] {
				add(shard, to, noShard)
			}
			for returned := range m.Shards {
				if m.mayPassLeadership(returned, to, from) {
					add(shard, to, returned)
				}
			}
		}
	}
	return moves
}

func (m *model) mayPassLeadership(shard, from, to int) bool {
	s := &m.Shards[shard]
	return s.isLedBy(from) && !s.Pinned && !s.Resting && m.Nodes[to].MayLead && slices.Index(s.Nodes[:s.Voters], to) > 0
}

// uncertainReads returns the reads of a shard's leader that may either stay or move. Those of the leader's own plain clients stay,
// and those that nodes without a replica forward move. A change must help in both cases, or it could be repeated forever.
func (m *model) uncertainReads(shard int) float64 {
	if m.PlainClients {
		return m.totals[shard].Reads
	}
	return 0
}

// leaderLoad returns the load that is certain to move with the leadership of a shard.
func (m *model) leaderLoad(shard int) float64 {
	u := m.totals[shard]
	return u.LoadOn(true) - u.LoadOn(false) - m.uncertainReads(shard)
}

// setLeader moves a leadership. Its uncertain reads then count on both nodes.
func (m *model) setLeader(shard, node int) {
	m.load.amounts[m.Shards[shard].Nodes[0]] += m.uncertainReads(shard)
	m.changeNodes(shard, func(nodes []int) {
		at := slices.Index(nodes, node)
		nodes[0], nodes[at] = nodes[at], nodes[0]
	})
}
