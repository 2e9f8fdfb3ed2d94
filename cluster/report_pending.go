package cluster

import (
	"fmt"
	"slices"
	"time"
)

// awaitsPlanner reports whether the planner is about to move replicas or votes. It does so only once it has the sizes of a new
// node, so the metadata alone may look settled for a while.
func (r *Report) awaitsPlanner(d *Document, sizes *sizeTable, p Planner) bool {
	p.EnsureDefaults()
	silence := Silence{}
	for _, n := range r.Nodes {
		switch {
		case !n.Answers:
			silence[n.ID] = p.Seen + time.Second
		case n.State == NodeUp && n.Replicas == 0 && sizes.nodes[n.ID] == nil:
			return true
		}
	}
	if slices.ContainsFunc(d.Shards, func(s Shard) bool { _, known := sizes.shards[s.ID]; return !known }) {
		return slices.ContainsFunc(r.Nodes, func(n NodeReport) bool { return n.Answers && n.State == NodeUp && n.Replicas == 0 })
	}
	next := p.plan(*d, silence, sizes, 0)
	return len(next.Moves) > len(d.Moves) || !slices.Equal(next.Voters, d.Voters)
}

// fullNodesWarning returns a sentence about the nodes that refuse writes, or soon will, or "".
func (d *Document) fullNodesWarning(sizes *sizeTable) string {
	room := newRoom(d, sizes, false)
	var full, refusing []string
	var cause, limit string
	hasSpare := false
	for _, n := range d.Nodes {
		report := sizes.nodes[n.ID]
		if report == nil {
			continue
		}
		if report.Refuses != "" {
			refusing, cause = append(refusing, "node "+n.Client), report.Refuses
		}
		lack := room.lack(n.ID, Size{}, forRepair)
		hasSpare = hasSpare || room.lack(n.ID, Size{}, forChoice) == Size{}
		if lack != (Size{}) && room.keepsKeys(n.ID) {
			full, limit = append(full, "node "+n.Client), limitFor(lack)
		}
	}
	switch {
	case len(full) == 0 && len(refusing) == 0:
		return ""
	case len(full) == 0:
		return fmt.Sprintf("%s (%s): the log has the details.", sentenceFor(refusing, "refuses writes", "refuse writes"), cause)
	}
	effect, remedy := "will soon be refused", "add nodes"
	if len(refusing) > 0 {
		effect = "are refused"
	}
	if hasSpare && len(d.upNodes()) > d.totalReplicas() {
		remedy = "run larder cluster auto-balance once"
	}
	return fmt.Sprintf("%s %s: delete keys, raise %s, or %s.",
		sentenceFor(full, "is full, so writes to its shards", "are full, so writes to their shards"), effect, limit, remedy)
}
