package autobalance

import (
	"maps"
	"math"
	"slices"
	"time"
)

// Monitor follows a cluster over time, and decides when a run starts. Its zero value is ready for use.
type Monitor struct {
	loads     []Usage // by slot, smoothed
	sampledAt time.Time

	// since has the time from which each imbalance has lasted.
	since map[imbalance]time.Time
	// The ends of the periods in which slots and shards are left alone.
	restingSlots  map[int]time.Time
	restingShards map[uint32]time.Time
}

// imbalance names a node that is too full, is too busy, or lacks a shard.
type imbalance struct {
	goal Goals
	node string
}

// restFactor is how many times the delay of the Monitor a slot or a shard stays after it has moved for its load.
const restFactor = 4

// Interrupt restarts the timing and the smoothing, because the cluster is changing or its estimates are missing.
func (o *Monitor) Interrupt() { o.since, o.loads = nil, nil }

// Observe takes a sample, and returns the goals of a run that should start now, or 0. An imbalance must have lasted for delay, and
// the run must relieve it clearly. Observe replaces the loads of the slots in c by their averages, and calls MarkResting.
func (o *Monitor) Observe(c *Cluster, now time.Time, delay time.Duration, accept func(*Step) bool) (goals Goals) {
	if len(c.Nodes) == 0 {
		return 0
	}
	lasting := o.timeImbalances(newModel(c), now, delay)
	o.smooth(c, now, delay/3)
	o.MarkResting(c, now)
	for _, goal := range []Goals{ForNodes, ForData, ForLoad} {
		if len(lasting[goal]) > 0 && isWorthRunning(c, goal, lasting[goal], accept) {
			return goal
		}
	}
	return 0
}

// timeImbalances returns the nodes whose imbalances have lasted for delay, and restarts their times. An imbalance begins at
// TriggerRatio, and ends at toleratedRatio.
func (o *Monitor) timeImbalances(m *model, now time.Time, delay time.Duration) map[Goals][]int {
	since, lasting := map[imbalance]time.Time{}, map[Goals][]int{}
	track := func(goal Goals, continuing, triggering []int) {
		for _, node := range continuing {
			key := imbalance{goal, m.Nodes[node].Name}
			begun, known := o.since[key]
			triggers := slices.Contains(triggering, node)
			switch {
			case known && triggers && now.Sub(begun) >= delay:
				lasting[goal] = append(lasting[goal], node)
				since[key] = now
			case known:
				since[key] = begun
			case triggers:
				since[key] = now
			}
		}
	}
	lacking := m.nodesWithoutShard()
	track(ForNodes, lacking, lacking)
	track(ForData, m.data.nodesAbove(toleratedRatio), m.data.nodesAbove(TriggerRatio))
	track(ForLoad, m.busyNodes(toleratedRatio), m.busyNodes(TriggerRatio))
	o.since = since
	return lasting
}

// smooth replaces the loads of the slots by their exponential averages with a time constant.
func (o *Monitor) smooth(c *Cluster, now time.Time, constant time.Duration) {
	weight := 1.0
	if len(o.loads) != len(c.Slots) {
		o.loads = make([]Usage, len(c.Slots))
	} else if constant > 0 {
		weight = -math.Expm1(-float64(max(now.Sub(o.sampledAt), 0)) / float64(constant))
	}
	o.sampledAt = now
	for i := range c.Slots {
		slot, average := &c.Slots[i], &o.loads[i]
		average.Reads += weight * (slot.Reads - average.Reads)
		average.Writes += weight * (slot.Writes - average.Writes)
		slot.Reads, slot.Writes = average.Reads, average.Writes
	}
}

// isWorthRunning reports whether a run would clearly help one of some nodes.
func isWorthRunning(c *Cluster, goal Goals, nodes []int, accept func(*Step) bool) bool {
	steps := Plan(c, goal, 0, accept)
	if len(steps) == 0 {
		return false
	}
	before, after := newModel(c), newModel(steps[len(steps)-1].Result)
	switch goal {
	case ForData:
		return isRelieved(&before.data, &after.data, nodes)
	case ForLoad:
		return isRelieved(&before.load, &after.load, nodes)
	}
	return len(after.Shards) > len(before.Shards)
}

// NoteStep records that a step has begun. What it moves for its load then rests for a while.
func (o *Monitor) NoteStep(step *Step, now time.Time, delay time.Duration) {
	if step.Stage < FirstLoadStage {
		return
	}
	if o.restingSlots == nil {
		o.restingSlots, o.restingShards = map[int]time.Time{}, map[uint32]time.Time{}
	}
	end := now.Add(restFactor * delay)
	slots, average := step.Result.Slots, 0.0
	for i := range slots {
		average += slots[i].LoadOn(true) / float64(len(slots))
	}
	for _, t := range step.Transfers {
		for _, slot := range t.Slots {
			if slots[slot].LoadOn(true) > average/2 { // the others have moved only to keep the ranges few
				o.restingSlots[slot] = end
			}
		}
	}
	for _, move := range step.Moves {
		o.restingShards[move.Shard] = end
	}
	for _, leader := range step.Leaders {
		o.restingShards[leader.Shard] = end
	}
}

// MarkResting sets the fields Resting in c.
func (o *Monitor) MarkResting(c *Cluster, now time.Time) {
	maps.DeleteFunc(o.restingSlots, func(_ int, end time.Time) bool { return !now.Before(end) })
	maps.DeleteFunc(o.restingShards, func(_ uint32, end time.Time) bool { return !now.Before(end) })
	for slot := range c.Slots {
		_, c.Slots[slot].Resting = o.restingSlots[slot]
	}
	for i := range c.Shards {
		_, c.Shards[i].Resting = o.restingShards[c.Shards[i].ID]
	}
}
