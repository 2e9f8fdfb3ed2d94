package autobalance

import "slices"

// The ratios of a node's data or load to its fair share.
const (
	TriggerRatio   = 1.25 // starts a run, if it lasts
	toleratedRatio = 1.15 // a stage does nothing up to here
	goalRatio      = 1.08 // a stage that acts continues down to here
)

const (
	// MinRequests is the number of requests per second below which a cluster counts as idle.
	MinRequests = 250
	// minExcessLoad is the least load above a node's fair share that matters. Less may be an error of the samples.
	minExcessLoad = 25
	// Data above a node's fair share matters from a part of its capacity on, or from a size on.
	minExcessFill  = 0.02
	minExcessBytes = 256 << 20
	// maxPaddingBytes limits the size that an empty cluster is assumed to have.
	maxPaddingBytes = 64 << 20
	// pieceDivisor limits the part of a node's capacity that a migration copies before the source drops it.
	pieceDivisor = 16
)

// model is a copy of a Cluster on which a stage tries its changes. Its sizes are padded, so that little data is divided by
// the numbers of slots and replicas.
type model struct {
	*Cluster
	totals     []Usage // by shard, including its slots
	owned      [][]int // by shard, sorted
	leads      []int   // by node, without retiring shards
	ranges     int
	data, load measure
	// maxBytes is the size up to which each node may grow for another reason than its data.
	maxBytes []float64
}

// measure is the data or the load of all nodes.
type measure struct {
	amounts, fair []float64
	// minExcess is the least amount above its fair share that matters for each node.
	minExcess []float64
	// on returns the amount that some data adds to a replica.
	on func(u Usage, leader bool) float64
}

func (e *measure) ratio(node int) float64 { return e.amounts[node] / e.fair[node] }

func (e *measure) ratioWith(node int, change float64) float64 {
	return (e.amounts[node] + change) / e.fair[node]
}

// gain returns by how much a change lowers the sum of the squared ratios, each weighted by its node's fair share.
func (e *measure) gain(node int, change float64) float64 {
	return -change * (2*e.amounts[node] + change) / e.fair[node]
}

// exceeds reports whether a node is above a ratio by an amount that matters.
func (e *measure) exceeds(node int, ratio float64) bool {
	return e.ratio(node) > ratio && e.amounts[node]-e.fair[node] >= e.minExcess[node]
}

// isUpsetBy reports whether a change is not negligible, and leaves a node above goalRatio.
func (e *measure) isUpsetBy(node int, change float64) bool {
	return change > e.fair[node]*minRelief && e.ratioWith(node, change) > goalRatio
}

// nodesAbove returns the nodes for which exceeds is true.
func (e *measure) nodesAbove(ratio float64) (nodes []int) {
	for node := range e.amounts {
		if e.exceeds(node, ratio) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

func (e *measure) highest() float64 {
	ratio := 1.0
	for node := range e.amounts {
		ratio = max(ratio, e.ratio(node))
	}
	return ratio
}

// relieve calls move for the node with the highest ratio above a goal, until it fails for all such nodes or has succeeded limit times.
func (e *measure) relieve(goal float64, limit int, move func(node int) bool) {
	stuck := make([]bool, len(e.amounts))
	progress := false
	for limit > 0 {
		worst := -1
		for node := range e.amounts {
			if !stuck[node] && e.ratio(node) > goal && (worst < 0 || e.ratio(node) > e.ratio(worst)) {
				worst = node
			}
		}
		switch {
		case worst < 0 && !progress:
			return
		case worst < 0: // later moves may have opened a way for the stuck nodes
			clear(stuck)
			progress = false
		case move(worst):
			progress = true
			limit--
		default:
			stuck[worst] = true
		}
	}
}

func newModel(c *Cluster) *model {
	m := &model{Cluster: c.Clone()}
	m.data.on = func(u Usage, _ bool) float64 { return u.Bytes }
	m.load.on = Usage.LoadOn
	m.pad()
	m.recount()
	return m
}

// pad adds a small size to every slot, or to every shard if no slots move.
func (m *model) pad() {
	var total float64
	for i := range m.Shards {
		total += m.Shards[i].Bytes
	}
	for i := range m.Slots {
		total += m.Slots[i].Bytes
	}
	floor := float64(maxPaddingBytes)
	for i := range m.Nodes {
		floor = min(floor, m.Nodes[i].Capacity*minExcessFill/4)
	}
	padding := max(total/64, floor)
	for i := range m.Slots {
		m.Slots[i].Bytes += padding / float64(len(m.Slots))
	}
	for i := range m.Shards {
		if len(m.Slots) == 0 || m.Shards[i].Closed {
			m.Shards[i].Bytes += padding / float64(len(m.Shards))
		}
	}
}

// recount derives all other fields from the Cluster.
func (m *model) recount() {
	m.totals, m.owned = make([]Usage, len(m.Shards)), make([][]int, len(m.Shards))
	for i := range m.Shards {
		m.totals[i] = m.Shards[i].Usage
	}
	for slot, s := range m.Slots {
		m.totals[s.Shard] = m.totals[s.Shard].plus(s.Usage)
		m.owned[s.Shard] = append(m.owned[s.Shard], slot)
	}
	m.ranges = m.Ranges()

	nodes := len(m.Nodes)
	m.leads, m.data.amounts, m.load.amounts = make([]int, nodes), make([]float64, nodes), make([]float64, nodes)
	for i, s := range m.Shards {
		m.charge(i, m.totals[i])
		if len(s.Nodes) > 0 && !s.Retiring {
			m.leads[s.Nodes[0]]++
		}
	}
	var bytes, capacity, load float64
	for i, n := range m.Nodes {
		m.load.amounts[i] += n.Reads
		bytes += m.data.amounts[i]
		load += m.load.amounts[i]
		capacity += n.Capacity
	}
	m.data.fair, m.data.minExcess = make([]float64, nodes), make([]float64, nodes)
	m.maxBytes = make([]float64, nodes)
	for i, n := range m.Nodes {
		fair, minExcess := max(bytes, 1)*n.Capacity/capacity, min(n.Capacity*minExcessFill, minExcessBytes)
		m.data.fair[i], m.data.minExcess[i] = fair, minExcess
		m.maxBytes[i] = max(fair*toleratedRatio, fair+minExcess/2, m.data.amounts[i]+fair/100)
	}
	m.load.fair = slices.Repeat([]float64{max(load, 1) / float64(nodes)}, nodes)
	m.load.minExcess = slices.Repeat([]float64{minExcessLoad}, nodes)
}

// charge adds data to the nodes of a shard.
func (m *model) charge(shard int, u Usage) {
	for i, node := range m.Shards[shard].Nodes {
		m.data.amounts[node] += u.Bytes
		m.load.amounts[node] += u.LoadOn(i == 0)
	}
}

func (m *model) isIdle() bool {
	var requests float64
	for _, u := range m.totals {
		requests += u.Reads + u.Writes
	}
	for _, n := range m.Nodes {
		requests += n.Reads
	}
	return requests < MinRequests
}

// busyNodes returns the nodes whose load is above a ratio.
func (m *model) busyNodes(ratio float64) []int {
	if m.isIdle() {
		return nil
	}
	return m.load.nodesAbove(ratio)
}

// countInZone returns how many of some nodes are in the zone of another.
func (m *model) countInZone(nodes []int, node int) (n int) {
	for _, other := range nodes {
		if m.Nodes[other].Zone == m.Nodes[node].Zone {
			n++
		}
	}
	return n
}

// secondCopy returns the room that a migration takes on a node that holds both of its shards.
func (m *model) secondCopy(node int, bytes float64) float64 {
	return min(bytes, m.Nodes[node].Capacity/pieceDivisor)
}
