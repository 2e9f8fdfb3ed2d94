package history

import (
	"maps"
	"slices"
)

// addShards adds the conditions of each shard. The other conditions must have been added.
func (t *timeline) addShards(samples []sample, byNode map[int][]sample, events []Event) {
	lifetimes := shardLifetimes(samples)
	if len(lifetimes) == 0 {
		t.add(failover, allNodes, 0, forever)
	}
	for i, shard := range slices.Sorted(maps.Keys(lifetimes)) {
		lifetime := lifetimes[shard]
		if i > 0 {
			t.add(sharded, allNodes, lifetime.from, forever)
		}
		for node, own := range byNode {
			t.addReplica(shard, lifetime, node, own)
		}
		t.addLeaderChanges(shard, lifetime, samples, events)
	}
}

// shardLifetimes returns the interval in which each shard may have existed.
func shardLifetimes(samples []sample) map[shardID]interval {
	lifetimes := map[shardID]interval{}
	for _, s := range samples {
		for shard := range s.replicas {
			lifetime, known := lifetimes[shard]
			if !known {
				lifetime.from = s.start - pollInterval
			}
			lifetime.to = s.end + settleTime
			lifetimes[shard] = lifetime
		}
	}
	return lifetimes
}

// addReplica adds the times at which a node has lacked entries of a shard.
func (t *timeline) addReplica(shard shardID, lifetime interval, node int, samples []sample) {
	for i, after := range samples[1:] {
		before := samples[i]
		if !lifetime.overlaps(before.start, after.end) {
			continue
		}
		earlier, existed := before.replicas[shard]
		later, exists := after.replicas[shard]
		from, to := before.start-snapshotTime, after.end+settleTime
		if !existed || !exists {
			t.addIn(shard, noReplica, node, from, to)
		}
		if later.checkpoint > max(earlier.applied, earlier.checkpoint) {
			t.addIn(shard, skipping, node, from, to)
		}
	}
}

// addLeaderChanges adds the times between the last sample of each leader of a shard and the first of its successor.
func (t *timeline) addLeaderChanges(shard shardID, lifetime interval, samples []sample, events []Event) {
	leader := sample{start: lifetime.from} // the latest of a leader whose term no node had left
	var term int64                         // the highest so far
	for _, s := range samples {
		r := s.replicas[shard]
		term = max(term, r.term)
		if !r.leads || r.term < term {
			continue
		}
		switch formerTerm := leader.replicas[shard].term; {
		case formerTerm == 0:
			t.addIn(shard, failover, allNodes, leader.start, s.end)
		case r.term > formerTerm: // the other nodes learn of the leader a little later
			t.addIn(shard, t.classifyChange(shard, leader, s, events), allNodes, leader.start, s.end+pollInterval)
		}
		leader = s
	}
	t.addIn(shard, failover, allNodes, leader.start, lifetime.to)
}

// classifyChange returns handover if the leadership has passed directly between two healthy nodes while that was requested.
func (t timeline) classifyChange(shard shardID, former, next sample, events []Event) conditions {
	change := interval{former.start, next.end}
	requested := slices.ContainsFunc(events, func(e Event) bool { return e.Impact == HandsOver && change.overlaps(e.From, e.To) })
	disturbed := t.during(change.from, change.to, former.node, next.node).hasAny(mayLoseLinks)
	if requested && !disturbed && next.replicas[shard].term == former.replicas[shard].term+1 {
		return handover
	}
	return failover
}

// byShard returns a timeline for each shard, which lacks the conditions of the other shards.
func (t timeline) byShard() (timelines []timeline) {
	seen := map[shardID]bool{}
	for _, p := range t {
		if seen[p.shard] {
			continue
		}
		seen[p.shard] = true
		timelines = append(timelines, slices.DeleteFunc(slices.Clone(t), func(other period) bool {
			return other.shard != p.shard && other.shard != allShards
		}))
	}
	return timelines
}
