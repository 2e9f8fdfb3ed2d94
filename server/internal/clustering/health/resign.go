package health

import (
	"context"
	"errors"
	"fmt"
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
)

// Bounds of the delay after a failed transfer, which may have blocked writes.
const (
	minResignBackoff = 100 * time.Millisecond
	maxResignBackoff = 10 * time.Second
)

// MarkStopping makes the node unfit to lead for good. It gives away the leaderships that it has or wins, until Close.
func (t *Tracker) MarkStopping() { t.stopping.Store(true) }

// Stopping reports whether MarkStopping has been called.
func (t *Tracker) Stopping() bool { return t.stopping.Load() }

// Resigning implements raftfsm.Options.Resigning.
func (t *Tracker) Resigning() bool {
	h := t.disk.Load()
	return t.Stopping() || h.Resigns && h.State == governor.DiskSlow || t.network.Load().Resigns
}

// avoidsLeading reports whether the node gives its leaderships away. Unlike a resigning node, a mismatched one still takes over from
// a leader that is worse off.
func (t *Tracker) avoidsLeading() bool { return t.Resigning() || t.mismatched.Load() }

// HandOver calls MarkStopping, and transfers all leaderships. It retries until ctx ends, unless no voter could take over. An
// attempt that has begun is completed, which takes a few seconds at most.
func (t *Tracker) HandOver(ctx context.Context) error {
	t.MarkStopping()
	for failures := 1; ; failures++ {
		retry, err := t.transferAll(ctx)
		if !retry || backoff.Sleep(ctx, backoff.After(failures, minResignBackoff, maxResignBackoff)) != nil {
			return err
		}
	}
}

// HandOverNow is HandOver for a node that is about to exit. A successor that is still applying entries is better than an election.
func (t *Tracker) HandOverNow(ctx context.Context) error {
	t.exiting.Store(true)
	return t.HandOver(ctx)
}

// resign transfers leaderships for as long as the node has any and avoids leading.
func (t *Tracker) resign(ctx context.Context) {
	for failures := 1; t.avoidsLeading(); failures++ {
		t.stepDownIfLinksAreBad(isStuck)
		_, err := t.transferAll(ctx)
		if err == nil || ctx.Err() != nil {
			return
		}
		t.stepDownIfLinksAreBad(func(raftfsm.Follower, time.Duration) bool { return true })
		if failures == 1 && !t.Stopping() { // the caller of HandOver reports that
			t.log.Warn("cannot give up leadership; retrying", "error", err)
		}
		for end := t.now() + backoff.After(failures, minResignBackoff, maxResignBackoff); t.now() < end && t.avoidsLeading(); {
			if backoff.Sleep(ctx, observeInterval) != nil {
				return
			}
		}
	}
}

// Bounds of the time between two steps down in one group. A node that is elected again may be the only one that can be.
const (
	minStepDownBackoff = 10 * time.Second
	maxStepDownBackoff = 10 * time.Minute
)

// stepDowns records, by group, how often the node has stepped down recently, and when it last did.
type stepDowns map[uint32]stepDown

type stepDown struct {
	count int
	at    time.Duration
}

// allows reports whether the node may step down in a group again.
func (s stepDowns) allows(group uint32, now time.Duration) bool {
	maps.DeleteFunc(s, func(_ uint32, d stepDown) bool { return now-d.at > 2*maxStepDownBackoff })
	last := s[group]
	return last.count == 0 || now-last.at >= backoff.After(last.count, minStepDownBackoff, maxStepDownBackoff)
}

// record counts a step down, and returns the number of recent ones.
func (s stepDowns) record(group uint32, now time.Duration) int {
	s[group] = stepDown{s[group].count + 1, now}
	return s[group].count
}

func isStuck(f raftfsm.Follower, electionTimeout time.Duration) bool {
	return f.Stuck >= 2*electionTimeout
}

// stepDownIfLinksAreBad gives up the leaderships that cannot be transferred, because every follower is ruled out. It keeps
// those of groups whose other voters could not elect a better leader among themselves.
func (t *Tracker) stepDownIfLinksAreBad(ruledOut func(f raftfsm.Follower, electionTimeout time.Duration) bool) {
	network, now := t.network.Load(), t.now()
	if !network.Resigns {
		return
	}
	for _, sh := range t.ledGroups() {
		voters, electors, transferable := 1, 0, false
		for _, f := range sh.Group.Followers() {
			if f.Suffrage != raft.Voter {
				continue
			}
			if voters++; f.Silent < t.hurryTime() && !slices.Contains(network.unfit, metadata.NodeID(f.ID)) {
				electors++
				transferable = transferable || !ruledOut(f, t.electionTimeout)
			}
		}
		if transferable || 2*electors <= voters || !t.stepDowns.allows(sh.ID, now) {
			continue
		}
		t.stepDowns.record(sh.ID, now)
		sh.Group.StepDown()
	}
}

// ledGroups returns the replicas that lead a group with other voters.
func (t *Tracker) ledGroups() []*local.Shard {
	return slices.DeleteFunc(t.node.Groups(), func(sh *local.Shard) bool { return sh.Group.State() != raft.Leader || sh.Group.IsSoleVoter() })
}

// transferAll tries once to transfer each leadership. retry is true if one has failed although a voter could take over.
func (t *Tracker) transferAll(ctx context.Context) (retry bool, err error) {
	select {
	case t.resigning <- struct{}{}:
		defer func() { <-t.resigning }()
	case <-ctx.Done():
		return false, fmt.Errorf("a leadership transfer is still in progress: %w", context.Cause(ctx))
	}
	groups := t.ledGroups()
	errs := make([]error, len(groups))
	var transfers sync.WaitGroup
	for i, sh := range groups {
		transfers.Go(func() {
			if err := sh.Group.TransferToFurthest(); !errors.Is(err, raftfsm.ErrClosed) && sh.Group.State() == raft.Leader {
				errs[i] = err
			}
		})
	}
	transfers.Wait()
	for i, err := range errs {
		retry = retry || err != nil && !errors.Is(err, errNoneFit) && len(groups[i].Group.Successors()) > 0
	}
	return retry, errors.Join(errs...)
}
