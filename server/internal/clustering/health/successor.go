package health

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/internal/backoff"
	"github.com/larder-db/larder/server/internal/local"
)

// A new leader serves nothing until it has applied all earlier entries, whereas the old one answers reads beside a long entry.
// A planned transfer therefore begins only once the leader and its successor have both finished the entries so far. Clients are
// not affected by that wait.

// applyPollInterval is how often a transfer asks for the progress of a replica.
const applyPollInterval = 10 * time.Millisecond

var errStillApplying = errors.New("a long command is still being applied: try again when it has ended")

// group returns the node's replica of a group, or nil.
func (t *Tracker) group(id uint32) *local.Shard {
	groups := t.node.Groups()
	if i := slices.IndexFunc(groups, func(sh *local.Shard) bool { return sh.ID == id }); i >= 0 {
		return groups[i]
	}
	return nil
}

// reportApplying returns the progress of the node's replica of a group, or nil if it has none.
func (t *Tracker) reportApplying(group uint32) *plan.ApplyProgress {
	sh := t.group(group)
	if sh == nil {
		return nil
	}
	_, active := sh.Group.Applying()
	return &plan.ApplyProgress{Index: sh.Engine.AppliedIndex(), Active: active}
}

// isTransferPlanned reports whether this node can keep serving until a successor is ready.
func (t *Tracker) isTransferPlanned() bool {
	if t.Stopping() {
		return !t.exiting.Load()
	}
	return !t.Resigning()
}

// awaitApplied waits up to an election timeout for the entry that this node is applying, and then for one of the fittest
// candidates to apply as much. It returns the candidates that have done so. If none of them is working on entries, it returns all.
func (t *Tracker) awaitApplied(ctx context.Context, group uint32, candidates []metadata.NodeID) ([]metadata.NodeID, error) {
	sh, deadline := t.group(group), t.now()+t.electionTimeout
	if sh == nil {
		return candidates, nil
	}
	mayWait := func() bool { return t.now() < deadline && backoff.Sleep(ctx, applyPollInterval) == nil }
	for first, active := sh.Group.Applying(); active; {
		if !mayWait() {
			return nil, errStillApplying
		}
		calls, _ := sh.Group.Applying()
		active = calls == first
	}
	for index := sh.Engine.AppliedIndex(); ; {
		ready, applying := readyCandidates(candidates, t.ask(ctx, candidates, group), index)
		switch {
		case len(ready) > 0:
			return ready, nil
		case mayWait():
		case applying:
			return nil, errStillApplying
		default: // they lack entries, which the transfer itself judges
			return candidates, nil
		}
	}
}

// readyCandidates returns the candidates that have applied an index, unless a fitter one has not, and whether any other one is
// applying entries. The candidates are ordered by fitness. One that reports no progress counts as ready.
func readyCandidates(candidates []metadata.NodeID, answers []answer, index uint64) (ready []metadata.NodeID, applying bool) {
	var lagging *plan.Health // the fittest that is not ready
	for i, a := range answers {
		h := a.health
		if h != nil && h.Applied != nil && h.Applied.Index < index {
			applying = applying || h.Applied.Active
			if lagging == nil {
				lagging = h
			}
			continue
		}
		if lagging == nil || h != nil && h.Fitness.Compare(lagging.Fitness) <= 0 {
			ready = append(ready, candidates[i])
		}
	}
	return ready, applying
}
