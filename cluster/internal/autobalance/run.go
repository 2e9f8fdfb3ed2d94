package autobalance

import (
	"cmp"
	"maps"
	"slices"
)

// Goals is a set of reasons for a run.
type Goals uint8

// The reasons for a run. They are stored in the cluster metadata.
const (
	ForNodes Goals = 1 << iota // nodes have joined or are leaving
	ForData                    // a node is too full
	ForLoad                    // a node is too busy

	ForAll = ForNodes | ForData | ForLoad
)

// stage is a part of a run.
type stage struct {
	goals  Goals // it applies to a run with one of these
	reason string
	// try changes the model, and reports whether the result is worth a step.
	try func(m *model, goals Goals) bool
}

// stages lists the stages in their order. The cluster metadata stores an index.
var stages = []stage{
	{ForNodes, "a node is being drained", func(m *model, _ Goals) bool { return m.retireShards() }},
	// Shards come before replicas, which are smaller afterwards. On full nodes, replicas must first make room.
	{ForNodes, "a node has no shard to lead", func(m *model, _ Goals) bool { return m.addShards() }},
	{ForNodes | ForData, "the replicas are uneven", evenReplicas},
	{ForNodes, "a node has no shard to lead", func(m *model, _ Goals) bool { return m.addShards() }},
	{ForNodes, "the replicas are uneven", evenReplicas},
	{ForNodes | ForData, "a node is much fuller than the others", func(m *model, _ Goals) bool {
		return relieves(&m.data, m.data.nodesAbove(toleratedRatio), func() { m.moveSlots(&m.data) })
	}},
	{ForLoad, "a node is much busier than the others", relieveBusyNodes},
	{ForLoad, "a node has the replicas of several busy databases", separateBusyReplicas},
	// Separating databases has a price for clients, so it comes last. The smaller shards may then be placed better.
	{ForNodes | ForData, "whole databases fill some nodes much more than others", func(m *model, _ Goals) bool { return m.splitShard(false) }},
	{ForNodes | ForData, "the replicas are uneven", withDatabases(evenReplicas)},
	{ForLoad, "whole databases load some nodes much more than others", func(m *model, _ Goals) bool { return m.splitShard(true) }},
	{ForLoad, "a node is much busier than the others", withDatabases(relieveBusyNodes)},
	{ForLoad, "a node has the replicas of several busy databases", withDatabases(separateBusyReplicas)},
}

func relieveBusyNodes(m *model, _ Goals) bool {
	return relieves(&m.load, m.busyNodes(toleratedRatio), func() {
		m.moveLeaders()
		if len(m.busyNodes(toleratedRatio)) > 0 {
			m.moveSlots(&m.load)
		}
	})
}

func separateBusyReplicas(m *model, _ Goals) bool {
	return relieves(&m.load, m.busyNodes(toleratedRatio), func() { m.moveReplicas(&m.load) })
}

// withDatabases restricts a stage to the clusters in which databases may move.
func withDatabases(try func(*model, Goals) bool) func(*model, Goals) bool {
	return func(m *model, goals Goals) bool { return len(m.Databases) > 0 && try(m, goals) }
}

// SplitsHelp reports whether moving databases to new shards would clearly lower the highest ratio of the data or the load.
func (c *Cluster) SplitsHelp() bool {
	m := newModel(c)
	return m.splitShard(false) || m.splitShard(true)
}

// FirstLoadStage is the index of the first stage that depends on loads.
var FirstLoadStage = slices.IndexFunc(stages, func(s stage) bool { return s.goals == ForLoad })

// evenReplicas moves replicas for their sizes. After a change of the nodes, it does so however little data there is.
func evenReplicas(m *model, goals Goals) bool {
	if goals&ForNodes == 0 {
		return relieves(&m.data, m.data.nodesAbove(toleratedRatio), func() { m.moveReplicas(&m.data) })
	}
	m.moveReplicas(&m.data)
	return true
}

// relieves calls change if there are nodes, and reports whether that has clearly relieved one of them.
func relieves(e *measure, nodes []int, change func()) bool {
	if len(nodes) == 0 {
		return false
	}
	before := measure{amounts: slices.Clone(e.amounts), fair: e.fair}
	change()
	return isRelieved(&before, e, nodes)
}

// minGain is the part of a node's ratio whose removal justifies a change.
const minGain = 0.07

// isRelieved reports whether the ratio of one of some nodes has fallen by minGain.
func isRelieved(before, after *measure, nodes []int) bool {
	return slices.ContainsFunc(nodes, func(node int) bool { return after.ratio(node) <= before.ratio(node)*(1-minGain) })
}

// Step is a set of changes that are made together. Nodes are indexes of Cluster.Nodes, and shards are IDs.
type Step struct {
	// Stage is the index of the stage.
	Stage  int
	Reason string

	Add       []NewShard
	Transfers []Transfer // ordered by their targets
	Remove    []uint32
	Moves     []Move
	Leaders   []Leader
	// Databases has the IDs of the databases that move to the only new shard. The step then has no other changes.
	Databases []int

	// Bytes is the size of the copies on all replicas.
	Bytes         float64
	Before, After Imbalance
	// Result is the cluster after the step.
	Result *Cluster
}

// NextStage returns the stage with which the run continues. A step moves databases to a single shard, so its stage repeats.
func (step *Step) NextStage() int {
	if len(step.Databases) > 0 {
		return step.Stage
	}
	return step.Stage + 1
}

// NewShard is a shard that a step adds. Its first node leads.
type NewShard struct {
	ID    uint32
	Nodes []int
}

// Transfer moves slots between two shards.
type Transfer struct {
	From, To uint32
	Slots    []int // sorted
	Bytes    float64
}

// Move moves a replica between two nodes.
type Move struct {
	Shard    uint32
	From, To int
}

// Leader makes a voter the leader of a shard.
type Leader struct {
	Shard uint32
	Node  int
}

// Next returns the next step of a run from a stage on, or nil if the run has ended. It skips the steps that accept rejects.
func Next(c *Cluster, goals Goals, firstStage int, accept func(*Step) bool) *Step {
	for i := firstStage; i < len(stages) && len(c.Nodes) > 0; i++ {
		if stages[i].goals&goals == 0 {
			continue
		}
		m := newModel(c)
		if !stages[i].try(m, goals) {
			continue
		}
		step := m.stepFrom(c)
		step.Stage, step.Reason = i, stages[i].reason
		if len(step.Transfers)+len(step.Remove)+len(step.Moves)+len(step.Leaders)+len(step.Databases) > 0 && accept(step) {
			return step
		}
	}
	return nil
}

// Plan returns the remaining steps of a run, if the estimates stay as they are. accept is asked only about the first.
func Plan(c *Cluster, goals Goals, firstStage int, accept func(*Step) bool) (steps []*Step) {
	for step := Next(c, goals, firstStage, accept); step != nil; step = Next(step.Result, goals, step.NextStage(), AcceptAll) {
		steps = append(steps, step)
	}
	return steps
}

// AcceptAll accepts every step.
func AcceptAll(*Step) bool { return true }

// stepFrom returns the difference between the model and the cluster that it was made from.
func (m *model) stepFrom(c *Cluster) *Step {
	step := &Step{Before: c.Imbalance(), Result: m.Clone()}
	sizes := make([]float64, len(m.Shards))
	transfers := map[[2]int]*Transfer{}
	for slot, before := range c.Slots {
		from, to := before.Shard, m.Slots[slot].Shard
		sizes[from] += before.Bytes
		step.Result.Slots[slot].Usage = before.Usage // without the padding
		if from == to {
			continue
		}
		t := transfers[[2]int{from, to}]
		if t == nil {
			t = &Transfer{From: m.Shards[from].ID, To: m.Shards[to].ID}
			transfers[[2]int{from, to}] = t
		}
		t.Slots = append(t.Slots, slot)
		t.Bytes += before.Bytes
		step.Bytes += before.Bytes * float64(len(m.Shards[to].Nodes))
	}
	for _, t := range slices.SortedFunc(maps.Values(transfers), func(a, b *Transfer) int { return cmp.Or(cmp.Compare(a.To, b.To), cmp.Compare(a.From, b.From)) }) {
		step.Transfers = append(step.Transfers, *t)
	}
	for i, after := range m.Shards {
		if i >= len(c.Shards) {
			step.Add = append(step.Add, NewShard{after.ID, after.Nodes})
			continue
		}
		step.Result.Shards[i].Usage = c.Shards[i].Usage
		step.addChangesOfNodes(&c.Shards[i], after.Nodes, sizes[i]+c.Shards[i].Bytes)
		if after.Retiring && len(m.owned[i]) == 0 {
			step.Remove = append(step.Remove, after.ID)
		}
	}
	for i, before := range c.Databases {
		if to := m.Databases[i].Shard; to != before.Shard {
			step.Databases = append(step.Databases, before.ID)
			step.Bytes += before.Bytes * float64(len(m.Shards[to].Nodes))
			step.Result.Shards[before.Shard].Usage = step.Result.Shards[before.Shard].minus(before.Usage)
		}
	}
	step.Result.removeShards(step.Remove)
	step.After = step.Result.Imbalance()
	return step
}

// addChangesOfNodes adds the moves of a shard's replicas, or else that of its leadership.
func (step *Step) addChangesOfNodes(before *Shard, after []int, bytes float64) {
	arriving := slices.DeleteFunc(slices.Clone(after), before.isOn)
	if len(arriving) == 0 && len(after) > 0 && !before.isLedBy(after[0]) {
		step.Leaders = append(step.Leaders, Leader{before.ID, after[0]})
	}
	for _, node := range before.Nodes {
		if !slices.Contains(after, node) {
			step.Moves = append(step.Moves, Move{before.ID, node, arriving[0]})
			step.Bytes += bytes
			arriving = arriving[1:]
		}
	}
}

// removeShards removes shards that have no slots.
func (c *Cluster) removeShards(ids []uint32) {
	var kept []Shard
	indexes := make([]int, len(c.Shards))
	for i, s := range c.Shards {
		indexes[i] = len(kept)
		if !slices.Contains(ids, s.ID) {
			kept = append(kept, s)
		}
	}
	for i := range c.Slots {
		c.Slots[i].Shard = indexes[c.Slots[i].Shard]
	}
	for i := range c.Databases {
		c.Databases[i].Shard = indexes[c.Databases[i].Shard]
	}
	c.Shards = kept
}
