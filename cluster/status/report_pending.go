package status

import (
	"fmt"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
)

// AwaitsPlanner reports whether the planner is about to move replicas or votes. It does so only once it has the sizes of a new
// node, so the metadata alone may look settled for a while.
func (r *Report) AwaitsPlanner(d *metadata.Cluster, sizes *plan.SizeTable, p plan.Planner) bool {
	p.EnsureDefaults()
	silence := plan.Silence{}
	for _, n := range r.Nodes {
		switch {
		case !n.Answers:
			silence[n.ID] = p.Seen + time.Second
		case n.State == metadata.NodeUp && n.Replicas == 0 && sizes.Nodes[n.ID] == nil:
			return true
		}
	}
	if slices.ContainsFunc(d.Shards, func(s metadata.Shard) bool { _, known := sizes.Shards[s.ID]; return !known }) {
		return slices.ContainsFunc(r.Nodes, func(n NodeReport) bool { return n.Answers && n.State == metadata.NodeUp && n.Replicas == 0 })
	}
	next := p.PlanWithSizes(*d, silence, sizes, 0)
	return len(next.Moves) > len(d.Moves) || !slices.Equal(next.Voters, d.Voters)
}

// FullNodesWarning returns a sentence about the nodes that refuse writes, or soon will, or "".
func FullNodesWarning(d *metadata.Cluster, sizes *plan.SizeTable) string {
	room := plan.NewRoom(d, sizes, false)
	var full, refusing []string
	var cause, limit string
	hasSpare := false
	for _, n := range d.Nodes {
		report := sizes.Nodes[n.ID]
		if report == nil {
			continue
		}
		if report.Refuses != "" {
			refusing, cause = append(refusing, "node "+n.Client), report.Refuses
		}
		lack := room.Lack(n.ID, plan.Size{}, plan.ForRepair)
		hasSpare = hasSpare || room.Lack(n.ID, plan.Size{}, plan.ForChoice) == plan.Size{}
		if lack != (plan.Size{}) && room.KeepsKeys(n.ID) {
			full, limit = append(full, "node "+n.Client), plan.LimitFor(lack)
		}
	}
	switch {
	case len(full) == 0 && len(refusing) == 0:
		return ""
	case len(full) == 0:
		return fmt.Sprintf("%s (%s): the log has the details.", SentenceFor(refusing, "refuses writes", "refuse writes"), cause)
	}
	effect, remedy := "will soon be refused", "add nodes"
	if len(refusing) > 0 {
		effect = "are refused"
	}
	if hasSpare && len(d.UpNodes()) > d.TotalReplicas() {
		remedy = "run larder cluster auto-balance once"
	}
	return fmt.Sprintf("%s %s: delete keys, raise %s, or %s.",
		SentenceFor(full, "is full, so writes to its shards", "are full, so writes to their shards"), effect, limit, remedy)
}
