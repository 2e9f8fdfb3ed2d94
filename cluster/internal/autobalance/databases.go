package autobalance

import (
	"cmp"
	"slices"
)

// singleDatabases is the number of a shard's databases that are tried alone.
const singleDatabases = 8

// databaseMover gives whole databases new shards, away from the nodes that have too much of one measure.
type databaseMover struct {
	*model
	forLoad bool
	// maxBytes is the size up to which a new shard may fill each node.
	maxBytes []float64
}

// split moves some databases of a shard to a new one.
type split struct {
	from      int
	databases []int // indexes of Cluster.Databases
	nodes     []int // of the new shard
	// data and load have the change of each node's amount. peak is the highest ratio among the nodes that change.
	data, load []float64
	peak, gain float64
}

// splitShard moves databases to one new shard, if that and the further ones that would follow clearly lower the highest ratio.
// A single split often cannot: with one new node, two of a shard's three nodes also hold the new shard.
func (m *model) splitShard(forLoad bool) bool {
	above := m.data.nodesAbove(toleratedRatio)
	if forLoad {
		above = m.busyNodes(toleratedRatio)
	}
	if len(m.Databases) == 0 || len(above) == 0 {
		return false
	}
	trial := newDatabaseMover(m, forLoad)
	goal := trial.measure().highest() * (1 - minGain)
	var first *split
	for trial.measure().highest() > goal {
		next := trial.nextSplit()
		if next == nil {
			return false
		}
		first = cmp.Or(first, next)
		trial.applySplit(next)
	}
	m.applySplit(first)
	return true
}

// newDatabaseMover returns a mover that works on a copy of a model.
func newDatabaseMover(m *model, forLoad bool) *databaseMover {
	trial := &model{Cluster: m.Clone()}
	trial.data.on, trial.load.on = m.data.on, m.load.on
	trial.recount()
	d := &databaseMover{model: trial, forLoad: forLoad}
	for node, n := range m.Nodes {
		limit := n.Capacity
		if forLoad { // whole databases are too coarse to stay within toleratedRatio, but need not raise the highest ratio
			limit = min(limit, max(m.maxBytes[node], m.data.highest()*m.data.fair[node]))
		}
		d.maxBytes = append(d.maxBytes, limit)
	}
	return d
}

func (d *databaseMover) measure() *measure {
	if d.forLoad {
		return &d.load
	}
	return &d.data
}

// mayAddShard reports whether there are fewer shards for whole databases than nodes to lead them. No run removes such a shard, so
// this limits the splits.
func (m *model) mayAddShard() bool {
	spare := 0
	for _, n := range m.Nodes {
		if n.MayLead {
			spare++
		}
	}
	for i := range m.Shards {
		if m.Shards[i].Closed {
			spare--
		}
	}
	return spare > 0 && len(m.Shards) < m.MaxShards
}

// nextSplit returns the best split for the node with the highest ratio that has one, or nil.
func (d *databaseMover) nextSplit() (best *split) {
	if !d.mayAddShard() {
		return nil
	}
	d.measure().relieve(goalRatio, 1, func(node int) bool {
		for from := range d.Shards {
			if s := &d.Shards[from]; !s.isOn(node) || s.Pinned || s.Retiring {
				continue
			}
			for _, databases := range d.candidates(from) {
				s := d.planSplit(from, databases)
				if s != nil && d.isRelief(s, node) && (best == nil || s.isBetterThan(best)) {
					best = s
				}
			}
		}
		return best != nil
	})
	return best
}

// isBetterThan prefers the lower peak, and among about equal ones the more even result.
func (s *split) isBetterThan(other *split) bool {
	if s.peak < other.peak-minMargin || s.peak > other.peak+minMargin {
		return s.peak < other.peak
	}
	return s.gain > other.gain
}

// isRelief reports whether a split lowers the ratio of a node, and puts no other in its place.
func (d *databaseMover) isRelief(s *split, node int) bool {
	e, changes := d.measure(), s.changes(d.forLoad)
	limit := e.ratio(node) - minMargin
	for other, change := range changes {
		if (change > 0 || other == node) && e.ratioWith(other, change) > limit {
			return false
		}
	}
	return s.gain > 0
}

func (s *split) changes(forLoad bool) []float64 {
	if forLoad {
		return s.load
	}
	return s.data
}

// candidates returns the sets of a shard's databases that could move: the largest ones alone, and sets of up to a half, a third and
// a quarter of the shard. None leaves the shard empty, because moving its replicas does that without a new shard.
func (d *databaseMover) candidates(shard int) (sets [][]int) {
	amount := func(db int) float64 { return d.measure().on(d.Databases[db].Usage, true) }
	var all []int
	for db := range d.Databases {
		if d.Databases[db].Shard == shard {
			all = append(all, db)
		}
	}
	slices.SortStableFunc(all, func(a, b int) int { return cmp.Compare(amount(b), amount(a)) })
	for _, db := range all[:min(len(all), singleDatabases)] {
		sets = append(sets, []int{db})
	}
	for _, parts := range []float64{2, 3, 4} {
		var set []int
		left := d.measure().on(d.totals[shard], true) / parts
		for _, db := range all {
			if amount(db) > 0 && amount(db) <= left {
				set = append(set, db)
				left -= amount(db)
			}
		}
		if len(set) > 1 {
			sets = append(sets, set)
		}
	}
	return slices.DeleteFunc(sets, func(set []int) bool { return len(set) == len(all) && len(d.owned[shard]) == 0 })
}

// planSplit chooses the nodes of a new shard for some databases, and predicts the effect. It returns nil if too few nodes have room.
func (d *databaseMover) planSplit(from int, databases []int) *split {
	var moved Database
	for _, db := range databases {
		moved.Usage = moved.plus(d.Databases[db].Usage)
		moved.LocalReads += d.Databases[db].LocalReads
	}
	s := &split{from: from, databases: databases, data: make([]float64, len(d.Nodes)), load: make([]float64, len(d.Nodes))}
	old := d.Shards[from].Nodes
	for i, node := range old {
		s.data[node] -= moved.Bytes
		s.load[node] -= moved.LoadOn(i == 0)
	}
	for len(s.nodes) < min(d.Replicas, len(d.Nodes)) {
		node := d.nextReplica(s, moved.Usage)
		if node < 0 {
			return nil
		}
		s.data[node] += moved.Bytes
		s.load[node] += moved.LoadOn(len(s.nodes) == 0)
		s.nodes = append(s.nodes, node)
	}
	// Plain clients stay on their nodes. One that loses its replica forwards their reads, and an old leader that keeps one serves them.
	for i, node := range old {
		switch at := slices.Index(s.nodes, node); {
		case at < 0:
			s.load[s.nodes[0]] += moved.LocalReads / float64(len(old))
		case at > 0 && i == 0:
			s.load[node] += moved.Reads
		}
	}
	e := d.measure()
	for node, change := range s.changes(d.forLoad) {
		if slices.Contains(old, node) || slices.Contains(s.nodes, node) {
			s.peak = max(s.peak, e.ratioWith(node, change))
			s.gain += e.gain(node, change)
		}
	}
	return s
}

// nextReplica returns the node for the next replica of a split's shard, or -1. The first one leads, and is among the nodes that lead
// the fewest shards. The others are in the zones with the fewest replicas.
func (d *databaseMover) nextReplica(s *split, u Usage) (best int) {
	leads := len(s.nodes) == 0
	fewestLeads := len(d.Shards)
	for node, n := range d.Nodes {
		if n.MayLead {
			fewestLeads = min(fewestLeads, d.leads[node])
		}
	}
	byData := func(a, b int) int {
		return cmp.Compare(d.data.ratioWith(a, s.data[a]+u.Bytes), d.data.ratioWith(b, s.data[b]+u.Bytes))
	}
	byLoad := func(a, b int) int { return cmp.Compare(d.load.ratioWith(a, s.load[a]), d.load.ratioWith(b, s.load[b])) }
	first, second := byData, byLoad
	if d.forLoad {
		first, second = byLoad, byData
	}
	// A zone that has a replica of every shard is busier for each one that it leads.
	zoneLeads := map[string]int{}
	for node := 0; node < len(d.Nodes) && leads; node++ {
		zoneLeads[d.Nodes[node].Zone] += d.leads[node]
	}
	isBetter := func(a, b int) bool {
		byZone := cmp.Compare(d.countInZone(s.nodes, a), d.countInZone(s.nodes, b))
		return cmp.Or(byZone, first(a, b), cmp.Compare(zoneLeads[d.Nodes[a].Zone], zoneLeads[d.Nodes[b].Zone]), second(a, b)) < 0
	}
	best = -1
	for node, n := range d.Nodes {
		// A database moves in one piece, so a node of the old shard needs room for both copies.
		hasRoom := d.data.amounts[node]+u.Bytes <= n.Capacity && d.data.amounts[node]+s.data[node]+u.Bytes <= d.maxBytes[node]
		if !hasRoom || slices.Contains(s.nodes, node) || leads && (!n.MayLead || d.leads[node] > fewestLeads) {
			continue
		}
		if best < 0 || isBetter(node, best) {
			best = node
		}
	}
	return best
}

// applySplit adds a split's shard, and moves its databases there.
func (m *model) applySplit(s *split) {
	added := Shard{ID: m.NextShard, Nodes: slices.Clone(s.nodes), Voters: min(m.Voters, len(s.nodes)), Closed: true}
	for _, db := range s.databases {
		added.Usage = added.plus(m.Databases[db].Usage)
		m.Databases[db].Shard = len(m.Shards)
	}
	m.Shards[s.from].Usage = m.Shards[s.from].minus(added.Usage)
	m.totals[s.from] = m.totals[s.from].minus(added.Usage)
	m.Shards, m.totals, m.owned = append(m.Shards, added), append(m.totals, added.Usage), append(m.owned, nil)
	m.NextShard++
	m.leads[s.nodes[0]]++
	for node := range m.Nodes {
		m.data.amounts[node] += s.data[node]
		m.load.amounts[node] += s.load[node]
	}
}
