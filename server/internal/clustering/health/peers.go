package health

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/platform/background"
)

const (
	// maxPeers is the number of other voters with whose disks a node compares its own.
	maxPeers = 8
	// pollPause is the time between two polls of those voters.
	pollPause = 150 * time.Millisecond
	// flagHoldDown is how long other nodes may still flag a node as failed after this one has stopped doing so. Each refreshes
	// its list once a second.
	flagHoldDown = 3 * time.Second
	// transferLogInterval keeps the retries of a transfer from filling the log.
	transferLogInterval = 5 * time.Second
)

// answer is the outcome of a request for a node's health. One of the fields is nil.
type answer struct {
	health *plan.Health
	err    error
}

var errNoAddress = errors.New("the node's address is unknown")

// ask requests the health of nodes concurrently. It waits for one election timeout.
func (t *Tracker) ask(ctx context.Context, ids []metadata.NodeID, group uint32) []answer {
	ctx, cancel := context.WithTimeout(ctx, t.electionTimeout)
	defer cancel()
	v, answers := t.node.View(), make([]answer, len(ids))
	var calls sync.WaitGroup
	for i, id := range ids {
		if v == nil || v.Address(id) == "" {
			answers[i].err = errNoAddress
			continue
		}
		calls.Go(func() { answers[i].health, answers[i].err = t.client.Health(ctx, v.Address(id), id, group) })
	}
	calls.Wait()
	return answers
}

// peerDisks is the result of a poll.
type peerDisks struct {
	at   time.Duration
	list []governor.PeerDisk
}

// pollPeers asks the other voters about their disks. It runs only while this node's is suspect.
func (t *Tracker) pollPeers(ctx context.Context) {
	answers := t.ask(ctx, t.otherVoters(), metadata.MetaGroup)
	p := &peerDisks{at: t.now()}
	for _, a := range answers {
		if a.err != nil {
			continue
		}
		h := a.health
		p.list = append(p.list, governor.PeerDisk{
			Stalled: h.Disk == governor.DiskStalled.String(), Latency: micros(h.Latency), Peak: micros(h.Peak), Resigned: resignationAt(p.at, h.Resigned),
		})
	}
	t.peers.Store(p)
	<-background.Shortly(ctx, pollPause).Done()
}

// otherVoters returns up to maxPeers voters of this node's shards. Those of the meta group count only if there are none.
func (t *Tracker) otherVoters() (ids []metadata.NodeID) {
	v := t.node.View()
	for _, sh := range t.node.Groups() {
		if v == nil || sh.ID == metadata.MetaGroup && len(ids) > 0 {
			break
		}
		voters, _ := v.Metadata.Desired(sh.ID)
		for _, id := range voters {
			if id != t.self && len(ids) < maxPeers && !slices.Contains(ids, id) {
				ids = append(ids, id)
			}
		}
	}
	return ids
}

// noteFlagged records which nodes are flagged as failed now.
func (t *Tracker) noteFlagged(now time.Duration) {
	list := t.node.Unresponsive()
	t.flagged.Lock()
	defer t.flagged.Unlock()
	maps.DeleteFunc(t.flagged.at, func(_ metadata.NodeID, at time.Duration) bool { return now-at > flagHoldDown })
	for _, id := range list {
		t.flagged.at[id] = now
	}
}

// fitnessOf combines a node's answer with this node's knowledge of it.
func (t *Tracker) fitnessOf(id metadata.NodeID, a answer) plan.Fitness {
	f := plan.Fit
	if a.health != nil {
		f = a.health.Fitness
	}
	if a.err != nil || slices.Contains(t.node.Unresponsive(), id) {
		return f.Worse(plan.UnfitFailed)
	}
	t.flagged.Lock()
	defer t.flagged.Unlock()
	if _, recently := t.flagged.at[id]; recently {
		return f.Worse(plan.UnfitRecovering)
	}
	return f
}

var errNoneFit = errors.New("no voter is fit to take over")

// rank returns the candidates that may take over a group from a leader of the given fitness, fittest first, or errNoneFit.
func (t *Tracker) rank(ctx context.Context, group uint32, candidates []metadata.NodeID, leader plan.Fitness, optional bool) (fit []metadata.NodeID, err error) {
	fitness := map[metadata.NodeID]plan.Fitness{}
	var reasons []string
	for i, a := range t.ask(ctx, candidates, group) {
		id := candidates[i]
		if fitness[id] = t.fitnessOf(id, a); fitness[id].MayReplace(leader, optional) {
			fit = append(fit, id)
		} else {
			reasons = append(reasons, fmt.Sprintf("node %s %s", id, fitness[id].Describe()))
		}
	}
	if len(fit) == 0 {
		return nil, fmt.Errorf("%w: %s", errNoneFit, strings.Join(reasons, "; "))
	}
	slices.SortStableFunc(fit, func(a, b metadata.NodeID) int { return fitness[a].Compare(fitness[b]) })
	return fit, nil
}

// Successor implements agent.Options.Successor.
func (t *Tracker) Successor(ctx context.Context, group uint32, candidates []metadata.NodeID, optional bool) metadata.NodeID {
	if optional && (t.disk.Load().BacksOff || t.network.Load().BacksOff) {
		return ""
	}
	fit, err := t.rank(ctx, group, candidates, t.fitness(group), optional)
	if err == nil && optional && t.losesFollowers(ctx, group, fit[0]) {
		err = fmt.Errorf("node %s does not reach all followers", fit[0])
	}
	if err != nil {
		t.log.Debug("keeping leadership", "shard", group, "reason", err)
		return ""
	}
	if optional {
		t.reasons.Store(group, "the other node is the preferred leader")
	} else {
		t.reasons.Store(group, "this node is losing its vote")
	}
	return fit[0]
}

// Ranking returns the raftfsm.Options.RankSuccessors of a group, which also logs each transfer with its reason.
func (t *Tracker) Ranking(group uint32) func(context.Context, []raft.ServerID, bool) ([]raft.ServerID, error) {
	var nextLog atomic.Int64
	return func(ctx context.Context, voters []raft.ServerID, damaged bool) ([]raft.ServerID, error) {
		own := t.fitness(group)
		if damaged {
			own = own.Worse(plan.UnfitDamaged)
		}
		fit, err := t.rank(ctx, group, convertIDs[metadata.NodeID](voters), own, false)
		if err == nil && !damaged && t.isTransferPlanned() {
			fit, err = t.awaitApplied(ctx, group, fit)
		}
		reason, planned := t.reasons.LoadAndDelete(group)
		if err != nil {
			return nil, err
		}
		if own.Compare(plan.UnfitSlow) >= 0 || own == plan.UnfitMismatched {
			reason = "this node " + own.Describe()
		} else if !planned {
			reason = "an operator has requested it"
		}
		if now := t.now(); int64(now) >= nextLog.Load() {
			nextLog.Store(int64(now + transferLogInterval))
			t.log.Info("transferring the leadership", "event", "transfer", "shard", group, "to", fit[0], "reason", reason)
		}
		return convertIDs[raft.ServerID](fit), nil
	}
}

func convertIDs[To, From ~string](ids []From) (converted []To) {
	for _, id := range ids {
		converted = append(converted, To(id))
	}
	return converted
}
