package raftfsm

import (
	"fmt"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/raftfsm/condition"
)

// This file collects the replica's condition from the mechanisms that raise its flags. Package condition decides what
// follows from them. Each function adds to the one before, because the cheaper ones run more often.

// servingCondition returns the flags that can keep a leader from serving. Every read calls it.
func (g *Group) servingCondition() condition.Set {
	// A sole voter does not step aside, since no other replica could take over.
	aside := g.opts.Stalled() && g.running.Load() != nil && !g.IsSoleVoter()
	return condition.SteppingAside.When(aside) | condition.Halted.When(g.damage.halted.Load()) | condition.AwaitingEntry.When(g.damage.awaitsEntry())
}

// electionCondition returns the flags that matter in elections and transfers. It may be called before Raft has started.
func (g *Group) electionCondition() condition.Set {
	d, node := &g.damage, g.opts.NodeCondition()
	if lock.Checked && !node.MayServe() {
		panic(fmt.Sprintf("the node's condition %q forbids serving, but reads do not check it", node))
	}
	return g.servingCondition() | node |
		condition.Suspect.When(g.lossGuard.suspect.Load()) |
		condition.Abstaining.When(g.abstention.isActive()) |
		condition.Damaged.When(d.isDamaged() || d.entries.lastFailure.Load() != nil) | // an entry matters once fetching it has failed
		condition.Backlogged.When(g.sentry.backlog.holdingBack.Load()) |
		condition.Resigning.When(g.opts.Resigning())
}

// condition returns all flags that the replica and its node raise.
func (g *Group) condition() condition.Set {
	c := g.electionCondition() | condition.Repairing.When(g.Damage().Damaged)
	if g.CanRead() {
		return c
	}
	_, leader := g.Leader()
	if leader == "" || g.isRestarting() {
		c |= condition.Leaderless
	} else if leader != g.opts.ID && g.opts.IsUnreachable(leader) {
		c |= condition.CutOff
	}
	isCopying := g.isCopying.Load() || g.files.received.Load()
	c |= condition.Copying.When(isCopying)
	c |= condition.Lagging.When(isCopying || g.lag.isLagging()) // 0.14.0 ignores Copying
	return c | condition.Behind.When(!g.sentry.backlog.isCurrent.Load())
}

// stepsAside reports whether the replica must send nothing as a leader (leader_disk.go).
func (g *Group) stepsAside() bool { return !g.servingCondition().MayLead() }

// IsCurrent reports whether this replica could serve as leader without delay: it already does, or it is intact, is not
// stalled, and has applied all but the most recent commits.
func (g *Group) IsCurrent() bool {
	if g.CanRead() {
		return true
	}
	c := g.electionCondition()
	return g.sentry.backlog.isCurrent.Load() && c.MayServe() && !c.MustHandOver()
}
