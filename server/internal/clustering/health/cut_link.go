package health

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/backoff"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// A leader keeps its quorum if only its link to one follower is cut, but that follower's clients cannot be served. The leader
// then hands over to a voter that reaches that follower, and all others that the leader reaches. A follower that crashes or
// returns looks like that for a moment, so the evidence is gathered on demand, in this order:
//
//  1. The leader has missed the follower for an election timeout.
//  2. The voter reaches the follower.
//  3. The leader does not.
//  4. The voter still does, and it reaches the other followers.

// Bounds of the time after a hand-over in which a node takes no leadership for the sake of balance.
const (
	minCutHoldDown = 30 * time.Second
	maxCutHoldDown = maxStepDownBackoff
)

// nodeSet is a set of nodes.
type nodeSet map[metadata.NodeID]bool

func setOf(ids []metadata.NodeID) nodeSet {
	s := nodeSet{}
	for _, id := range ids {
		s[id] = true
	}
	return s
}

func (s nodeSet) sorted() []metadata.NodeID { return slices.Sorted(maps.Keys(s)) }

// reviewMissed updates since when this node has missed the followers of its groups, and wakes avoidCutLinks if it has missed
// one for an election timeout. Only watchLinks calls it.
func (t *Tracker) reviewMissed(silent nodeSet, now time.Duration) {
	missed := setOf(t.network.Load().down)
	maps.Copy(missed, silent)
	maps.DeleteFunc(t.missedSince, func(id metadata.NodeID, _ time.Duration) bool { return !missed[id] })
	for id := range missed {
		if t.missedSince[id] == 0 {
			t.missedSince[id] = now
		}
		if now-t.missedSince[id] < t.electionTimeout*3/4 { // reviews are about a timeout apart
			delete(missed, id)
		}
	}
	if t.missed.Store(&missed); len(missed) > 0 {
		background.Signal(t.wakeCut)
	}
}

// Reach implements control.Options.Reach.
func (t *Tracker) Reach(ctx context.Context, ids []metadata.NodeID, mutual bool) (reached []metadata.NodeID) {
	ctx, cancel := context.WithTimeout(ctx, t.probeTimeout())
	defer cancel()
	v, answered := t.node.View(), make([]bool, len(ids))
	var probes sync.WaitGroup
	for i, id := range ids {
		if id == t.self {
			answered[i] = true
		} else if v != nil && v.Address(id) != "" {
			probes.Go(func() { answered[i] = t.reaches(ctx, v.Address(id), id, mutual) })
		}
	}
	probes.Wait()
	for i, id := range ids {
		if answered[i] {
			reached = append(reached, id)
		}
	}
	return reached
}

// reaches probes a node. If mutual is set, it has the node probe this one instead, which tests both directions.
func (t *Tracker) reaches(ctx context.Context, address string, id metadata.NodeID, mutual bool) bool {
	if mutual {
		reached, _ := t.client.Reach(ctx, address, id, []metadata.NodeID{t.self}, false) // empty after an error
		return len(reached) > 0
	}
	_, err := t.client.Probe(ctx, address, t.self, id, probeBytes)
	return err == nil
}

// askReach returns the peers that a node reaches in both directions.
func (t *Tracker) askReach(ctx context.Context, id metadata.NodeID, peers []metadata.NodeID) (nodeSet, error) {
	v := t.node.View()
	if v == nil || v.Address(id) == "" {
		return nil, errNoAddress
	}
	ctx, cancel := context.WithTimeout(ctx, t.probeTimeout()+t.electionTimeout)
	defer cancel()
	reached, err := t.client.Reach(ctx, v.Address(id), id, peers, true)
	return setOf(reached), err
}

// askAll calls askReach concurrently, and returns the answers by node. A node that fails reaches none.
func (t *Tracker) askAll(ctx context.Context, questions map[metadata.NodeID]nodeSet) map[metadata.NodeID]nodeSet {
	ids := slices.Sorted(maps.Keys(questions))
	answers := make([]nodeSet, len(ids))
	var calls sync.WaitGroup
	for i, id := range ids {
		calls.Go(func() { answers[i], _ = t.askReach(ctx, id, questions[id].sorted()) })
	}
	calls.Wait()
	reached := map[metadata.NodeID]nodeSet{}
	for i, id := range ids {
		reached[id] = answers[i]
	}
	return reached
}

// mayHaveGoodLink reports whether a peer's latest report allows that its link to another node is good. That rules out dead
// nodes without a request, and nodes whose links all work by chance.
func (t *Tracker) mayHaveGoodLink(from, to metadata.NodeID) bool {
	t.links.Lock()
	defer t.links.Unlock()
	l := t.links.to[from]
	if l == nil || l.report == nil {
		return true
	}
	theirs := l.report.Links.To(to)
	return theirs == nil || theirs.State == governor.LinkGood.String()
}

// cutGroup is a group that this node leads, and of which it misses followers.
type cutGroup struct {
	shard           *local.Shard
	heard, missed   []metadata.NodeID // its followers
	possibleLeaders []raftfsm.Follower
}

// cutGroups returns the groups that may be handed over now.
func (t *Tracker) cutGroups(missed nodeSet) (groups []cutGroup) {
	now := t.now()
	for _, sh := range t.ledGroups() {
		g := cutGroup{shard: sh}
		for _, f := range sh.Group.Followers() {
			if id := metadata.NodeID(f.ID); missed[id] {
				g.missed = append(g.missed, id)
			} else {
				g.heard = append(g.heard, id)
			}
		}
		if len(g.missed) > 0 && t.cutHandOvers.allows(sh.ID, now) {
			g.possibleLeaders = slices.DeleteFunc(sh.Group.Successors(), func(f raftfsm.Follower) bool { return missed[metadata.NodeID(f.ID)] })
			groups = append(groups, g)
		}
	}
	return groups
}

// isBetterLeader reports whether a voter that reaches the given nodes would serve strictly more of the group's followers. cut
// holds the nodes that this node does not reach.
func (g *cutGroup) isBetterLeader(reached, cut nodeSet) bool {
	gains := slices.ContainsFunc(g.missed, func(id metadata.NodeID) bool { return cut[id] && reached[id] })
	loses := slices.ContainsFunc(g.heard, func(id metadata.NodeID) bool { return !reached[id] })
	return gains && !loses
}

// questionsFor returns, by possible leader, the nodes that peersOf selects in any of its groups.
func questionsFor(groups []cutGroup, peersOf func(g *cutGroup, voter metadata.NodeID) []metadata.NodeID) map[metadata.NodeID]nodeSet {
	questions := map[metadata.NodeID]nodeSet{}
	for i := range groups {
		for _, f := range groups[i].possibleLeaders {
			voter := metadata.NodeID(f.ID)
			for _, id := range peersOf(&groups[i], voter) {
				if questions[voter] == nil {
					questions[voter] = nodeSet{}
				}
				questions[voter][id] = true
			}
		}
	}
	return questions
}

func filterNodes(ids []metadata.NodeID, keep func(metadata.NodeID) bool) []metadata.NodeID {
	return slices.DeleteFunc(slices.Clone(ids), func(id metadata.NodeID) bool { return !keep(id) })
}

// avoidCutLinks takes steps 2 to 4 for all groups at once, and transfers the leaderships that have a better leader.
func (t *Tracker) avoidCutLinks(ctx context.Context) {
	groups := t.cutGroups(*t.missed.Load())
	if len(groups) == 0 || t.Resigning() {
		return
	}
	vouched := t.askAll(ctx, questionsFor(groups, func(g *cutGroup, voter metadata.NodeID) []metadata.NodeID {
		return filterNodes(g.missed, func(id metadata.NodeID) bool { return t.mayHaveGoodLink(voter, id) })
	}))
	cut := nodeSet{}
	for _, reached := range vouched {
		maps.Copy(cut, reached)
	}
	paused := t.Patience.Paused()
	for _, id := range t.Reach(ctx, cut.sorted(), true) {
		delete(cut, id)
	}
	if len(cut) == 0 || t.Patience.Paused()-paused >= t.electionTimeout {
		return
	}
	reached := t.askAll(ctx, questionsFor(groups, func(g *cutGroup, voter metadata.NodeID) []metadata.NodeID {
		gained := filterNodes(g.missed, func(id metadata.NodeID) bool { return cut[id] && vouched[voter][id] && t.mayHaveGoodLink(voter, id) })
		if len(gained) == 0 {
			return nil
		}
		return append(gained, g.heard...)
	}))
	maps.DeleteFunc(cut, func(id metadata.NodeID, _ bool) bool { return !(*t.missed.Load())[id] })
	t.handOverGroups(ctx, groups, reached, cut)
}

// handOverGroups transfers each group to the first better leader that takes it. reached is by voter.
func (t *Tracker) handOverGroups(ctx context.Context, groups []cutGroup, reached map[metadata.NodeID]nodeSet, cut nodeSet) {
	errs, moved := make([]error, len(groups)), make([]bool, len(groups))
	var transfers sync.WaitGroup
	for i, g := range groups {
		transfers.Go(func() {
			for _, f := range g.possibleLeaders {
				if !moved[i] && g.isBetterLeader(reached[metadata.NodeID(f.ID)], cut) {
					t.reasons.Store(g.shard.ID, "this node's link to a follower is cut, and the other node reaches that follower")
					errs[i] = g.shard.Group.TransferLeadership(f.ID, f.Address)
					moved[i] = errs[i] == nil || g.shard.Group.State() != raft.Leader
				}
			}
		})
	}
	transfers.Wait()
	now := t.now()
	for i, g := range groups {
		if moved[i] {
			holdDown := backoff.After(t.cutHandOvers.record(g.shard.ID, now), minCutHoldDown, maxCutHoldDown)
			t.cutTrustedAt.Store(max(t.cutTrustedAt.Load(), int64(now+holdDown)))
		}
	}
	err := errors.Join(errs...)
	if err == nil {
		t.cutFailures = 0
		return
	}
	if t.cutFailures++; t.cutFailures == 1 && ctx.Err() == nil {
		t.log.Warn("cannot give up leadership after a link was cut; retrying", "error", err)
	}
	<-background.Shortly(ctx, backoff.After(t.cutFailures, minResignBackoff, maxResignBackoff)).Done()
}

// losesFollowers reports whether a node fails to reach a follower of the group that this node reaches.
func (t *Tracker) losesFollowers(ctx context.Context, group uint32, successor metadata.NodeID) bool {
	var followers []metadata.NodeID
	for _, sh := range t.node.Groups() {
		if sh.ID != group {
			continue
		}
		for _, f := range sh.Group.Followers() {
			if f.Silent < t.electionTimeout {
				followers = append(followers, metadata.NodeID(f.ID))
			}
		}
	}
	reached, err := t.askReach(ctx, successor, followers)
	if err != nil {
		return true
	}
	return len(t.Reach(ctx, filterNodes(followers, func(id metadata.NodeID) bool { return !reached[id] }), true)) > 0
}
