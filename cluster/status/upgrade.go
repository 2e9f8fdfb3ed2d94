package status

import (
	"fmt"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
)

// UpgradeWindow is a node's position on the finalization.
type UpgradeWindow struct {
	Level int `json:"level"` // the highest that the process supports
	// Remaining is the part of the node's finalize-after that has not passed yet. It is negative for "never".
	Remaining time.Duration `json:"remaining"`
	// Elapsed is how long all nodes have had the node's release, by its count.
	Elapsed time.Duration `json:"elapsed,omitempty"`
}

// UpgradeReport is the status of an upgrade that has not been finalized.
type UpgradeReport struct {
	Level       int    `json:"level" doc:"The cluster's feature level"`
	Obstacle    string `json:"obstacle,omitempty" doc:"Why the upgrade cannot be finalized now"`
	SecondsLeft *int64 `json:"seconds_left,omitempty" doc:"Until the automatic finalization; absent with an obstacle, or if finalize-after is never"`
	Summary     string `json:"summary" doc:"For operators: the other fields as sentences"`
}

// NewUpgradeReport returns the status of an upgrade from level to target. The window of an unresponsive node is nil.
func NewUpgradeReport(level, target int, nodes []metadata.Node, windows []*UpgradeWindow) *UpgradeReport {
	r := &UpgradeReport{Level: level, Summary: "The upgrade is not finalized, so nodes can return to " + metadata.PreviousRelease}
	var remaining time.Duration
	automatic := true
	for i, w := range windows {
		switch {
		case w == nil:
			r.Obstacle = fmt.Sprintf("node %s does not answer", nodes[i].Client)
		case min(w.Level, nodes[i].SupportedLevel()) < target:
			r.Obstacle = fmt.Sprintf("node %s runs an earlier release", nodes[i].Client)
		default:
			remaining, automatic = max(remaining, w.Remaining), automatic && w.Remaining >= 0
		}
	}
	switch {
	case r.Obstacle != "":
		r.Summary += ". It cannot be finalized while " + r.Obstacle + "."
	case automatic:
		remaining = (remaining + time.Second - 1).Truncate(time.Second)
		r.SecondsLeft = new(int64(remaining / time.Second))
		r.Summary += fmt.Sprintf(". It will be finalized in %v, or by larder cluster finalize.", remaining)
	default:
		r.Summary += ". To finalize it, run larder cluster finalize."
	}
	return r
}
