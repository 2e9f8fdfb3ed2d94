package history

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Some guarantees have exceptions, such as a request that is in flight when a leader fails. The timeline shows when those apply.
// It takes changes of leaders and failures of nodes from the polls of Watch, and not from the plan: the death of a follower then
// excuses nothing on other nodes, and an election on an overloaded machine counts like any other. Only the faults that no poll
// reveals come from the plan.

// conditions is a set of departures from a healthy cluster with one shard.
type conditions uint16

const (
	// Conditions of the cluster.
	nodeFault  conditions = 1 << iota // an event with the impact StopsNodes
	linkFault                         // an event with the impact DisturbsLinks
	otherFault                        // an event with the impact Unlimited
	sharded                           // there are or were several shards

	// Conditions of a shard.
	handover // a running leader is replaced on request
	failover // a leader is replaced for another reason, or there is none

	// Conditions of a node.
	down    // its process may have ended, or has just started
	stalled // it is paused or starved; if it leads, this applies to all nodes

	// Conditions of a node in a shard.
	noReplica // it has none
	skipping  // its replica may have skipped entries with a snapshot

	leasesEnd // an event with the impact EndsLeases

	leaderChange = handover | failover
	lacksEntries = noReplica | skipping
	mayLoseLinks = linkFault | otherFault | down | stalled
	anyFault     = nodeFault | linkFault | otherFault
)

func (c conditions) hasAny(others conditions) bool { return c&others != 0 }

func (c conditions) String() string {
	var names []string
	for i, name := range []string{"node fault", "link fault", "other fault", "sharded", "handover", "failover", "down", "stalled", "no replica", "skipping", "end of leases"} {
		if c.hasAny(1 << i) {
			names = append(names, name)
		}
	}
	return cmp.Or(strings.Join(names, ", "), "healthy")
}

const (
	// settleTime is how long nodes may take to reconnect after a fault or a restart.
	settleTime = 500 * time.Millisecond
	// minStall is the shortest delay of a poll that counts as a stall. It is the default election-timeout.
	minStall = 400 * time.Millisecond
	// snapshotTime is how long before its installation a snapshot may disturb a node's clients.
	snapshotTime = time.Second

	allNodes          = -1
	allShards shardID = 0
)

// period is an interval in which a condition may have held.
type period struct {
	interval
	condition conditions
	node      int     // or allNodes
	shard     shardID // or allShards
}

func (p period) String() string {
	text := fmt.Sprintf("%v to %v: %v", p.from, p.to, p.condition)
	if p.node != allNodes {
		text += " on " + nodeName(p.node)
	}
	if p.shard != allShards {
		text += fmt.Sprint(" in shard ", p.shard)
	}
	return text
}

func (p period) affects(nodes []int) bool {
	return p.node == allNodes || slices.Contains(nodes, p.node)
}

// timeline has the periods of a history, in the order of their starts.
type timeline []period

func (h *History) timeline() (t timeline) {
	events := h.Events()
	h.mu.Lock()
	samples := slices.Clone(h.mu.samples)
	h.mu.Unlock()

	t.addFaults(events)
	byNode := map[int][]sample{}
	for _, s := range samples {
		byNode[s.node] = append(byNode[s.node], s)
	}
	for node, own := range byNode {
		t.addNode(node, own)
	}
	t.addShards(samples, byNode, events)
	slices.SortFunc(t, func(a, b period) int { return cmp.Compare(a.from, b.from) })
	return t
}

// add adds a condition that is not specific to a shard.
func (t *timeline) add(c conditions, node int, from, to time.Duration) {
	t.addIn(allShards, c, node, from, to)
}

// addIn appends a period, or extends the last one.
func (t *timeline) addIn(shard shardID, c conditions, node int, from, to time.Duration) {
	if len(*t) > 0 {
		last := &(*t)[len(*t)-1]
		if last.condition == c && last.node == node && last.shard == shard && last.overlaps(from, from) {
			last.to = max(last.to, to)
			return
		}
	}
	*t = append(*t, period{interval{from, to}, c, node, shard})
}

func (t *timeline) addFaults(events []Event) {
	for _, e := range events {
		// TCP doubles its delay with each retransmission, so a connection can stay silent for as long again.
		silence := min(e.To-e.From, maxStepDuration)
		switch e.Impact {
		case StopsNodes:
			t.add(nodeFault, allNodes, e.From, e.To+settleTime)
		case DisturbsLinks:
			t.add(linkFault, allNodes, e.From, e.To+silence+settleTime)
		case EndsLeases:
			t.add(leasesEnd, allNodes, e.From, e.To)
		case Unlimited:
			t.add(otherFault, allNodes, e.From, e.To+settleTime)
		}
	}
}

// addNode adds the conditions that the samples of one node show.
func (t *timeline) addNode(node int, samples []sample) {
	t.add(down, node, 0, samples[0].end)
	for i, after := range samples[1:] {
		before := samples[i]
		switch {
		case before.conn != after.conn:
			t.add(down, node, earliestStop(samples[:i+1]), after.end+settleTime)
		case after.end-before.end < pollInterval+minStall:
		case keepsLeading(before, after):
			t.add(stalled, allNodes, before.start, after.end+settleTime)
		default:
			t.add(stalled, node, before.start, after.end+settleTime)
		}
	}
	t.add(down, node, samples[len(samples)-1].start, forever)
}

// keepsLeading reports whether a node leads the same shard in two samples.
func keepsLeading(before, after sample) bool {
	for shard, r := range before.replicas {
		if r.leads && after.replicas[shard].leads {
			return true
		}
	}
	return false
}

// earliestStop returns when a node may have begun to close connections, if the last sample is the last of its process. A stopping
// node closes each active connection with its next reply, so that sample can be later than the close of another connection.
func earliestStop(samples []sample) time.Duration { return samples[max(len(samples)-2, 0)].start }

// during returns the conditions that may have held at some time of an interval, in any shard or on the given nodes.
func (t timeline) during(from, to time.Duration, nodes ...int) (c conditions) {
	for _, p := range t {
		if p.overlaps(from, to) && p.affects(nodes) {
			c |= p.condition
		}
	}
	return c
}

// longestWithout returns the duration of the longest part of an interval in which none of the conditions has held.
func (t timeline) longestWithout(c conditions, from, to time.Duration, nodes ...int) (longest time.Duration) {
	for _, p := range t {
		if p.condition.hasAny(c) && p.overlaps(from, to) && p.affects(nodes) {
			longest = max(longest, p.from-from)
			from = min(p.to, to)
		}
	}
	return max(longest, to-from)
}

// totalWith returns the time within an interval in which any of the conditions may have held.
func (t timeline) totalWith(c conditions, from, to time.Duration, nodes ...int) (total time.Duration) {
	for _, p := range t {
		if p.condition.hasAny(c) && p.overlaps(from, to) && p.affects(nodes) {
			end := min(p.to, to)
			total += end - max(p.from, from)
			from = end
		}
	}
	return total
}

// stability returns the standing of an interval under the rules that hold only with one leader and no fault.
func (t timeline) stability(from, to time.Duration) standing {
	return standingUnder(t.during(from, to), anyFault|sharded|stalled, leaderChange)
}

// stableBetween reports whether those rules apply to an interval.
func (t timeline) stableBetween(from, to time.Duration) bool { return t.stability(from, to) == checked }
