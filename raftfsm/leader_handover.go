package raftfsm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// This file implements leadership transfer without Raft's LeadershipTransfer. That call rejects all proposals until the
// goroutine that replicates to the target responds, and the goroutine may be waiting for an unreachable follower or
// sending a snapshot. If leadership is lost during the wait, it never responds, and Raft rejects proposals in all later
// terms too. The steps here are:
//
//  1. Check that the target is fit to lead (Options.RankSuccessors). Wait until it is a responsive voter that is not receiving
//     a snapshot and lacks few entries. Clients are unaffected.
//  2. Hold new commands, block new batches in the gate, and wait until those in flight are committed and the target has them.
//  3. Send TimeoutNow. The target wins the election because it has the whole log.
//  4. Unblock the gate. Raft rejects the queued batches if leadership has moved, and accepts them otherwise.
//
// Commands wait for at most three election timeouts, whatever the target does. A resigning leader may be slow itself, so it
// waits longer for its batches in step 2, and then continues without them.

var (
	// ErrNotReady means that a replica cannot take over leadership now, because it is unresponsive or has to catch up.
	ErrNotReady = errors.New("the replica is unresponsive or has to catch up first")
	// ErrNoVote means that the replica is a learner and cannot lead.
	ErrNoVote = errors.New("the replica has no vote")

	errTransferInProgress = errors.New("another leadership transfer is in progress")
	errNotElected         = errors.New("the replica was not elected")
)

// transferPollInterval is how often a leadership transfer checks its progress.
const transferPollInterval = time.Millisecond

// resignPatience is how long a resigning leader waits for its batches in flight, in election timeouts.
const resignPatience = 4

// TransferLeadership transfers leadership to the given voter, and returns nil once that voter leads. It first waits up
// to one election timeout for an earlier transfer to finish.
func (g *Group) TransferLeadership(id raft.ServerID, address raft.ServerAddress) error {
	if _, _, err := g.transferTarget(id); err != nil && !errors.Is(err, ErrNotReady) {
		return fmt.Errorf("shard %d: transfer leadership to %s: %w", g.opts.Group, id, err)
	}
	return g.transferToFittest([]Follower{{Server: raft.Server{ID: id, Address: address}}})
}

// TransferToFurthest transfers leadership to the first of Successors that is fit and ready. It returns ErrNotReady if none is.
func (g *Group) TransferToFurthest() error { return g.transferToFittest(g.Successors()) }

// transferToFittest tries the candidates in the order of Options.RankSuccessors.
func (g *Group) transferToFittest(candidates []Follower) (err error) {
	var ids []raft.ServerID
	addresses := map[raft.ServerID]raft.ServerAddress{}
	for _, f := range candidates {
		ids, addresses[f.ID] = append(ids, f.ID), f.Address
	}
	if rank := g.opts.RankSuccessors; rank != nil && len(ids) > 0 {
		if ids, err = rank(g.context, ids, g.electionCondition().MustHandOver()); err != nil {
			return fmt.Errorf("shard %d: transfer leadership: %w", g.opts.Group, unfitError{err})
		}
	}
	err = fmt.Errorf("shard %d: transfer leadership: %w", g.opts.Group, ErrNotReady)
	for _, id := range ids {
		if err = g.transferLeadership(id, addresses[id]); err == nil {
			return nil
		}
		if err = fmt.Errorf("shard %d: transfer leadership to %s: %w", g.opts.Group, id, err); !errors.Is(err, ErrNotReady) {
			break
		}
	}
	return err
}

// unfitError is an error of Options.RankSuccessors. It matches ErrNotReady.
type unfitError struct{ error }

func (e unfitError) Unwrap() []error { return []error{e.error, ErrNotReady} }

// Successors returns the voters that could take over leadership, longest log first: those that are responsive and are
// neither receiving a snapshot nor catching up after one. It is empty if this replica does not lead.
func (g *Group) Successors() []Follower {
	list := slices.DeleteFunc(g.Followers(), func(f Follower) bool {
		return g.checkEligible(&f) != nil || f.Silent >= g.opts.Timeouts.Heartbeat
	})
	slices.SortStableFunc(list, func(a, b Follower) int { return cmp.Compare(b.Match, a.Match) })
	return list
}

// checkEligible returns an error if the follower is a learner, or is receiving a snapshot or catching up after one.
func (g *Group) checkEligible(f *Follower) error {
	switch {
	case f.Suffrage != raft.Voter:
		return ErrNoVote
	case g.followers.get(f.ID).progress().isRecovering():
		return ErrNotReady
	}
	return nil
}

// transferTarget returns the given follower and the number of entries that it lacks, or an error if leadership cannot
// be transferred to it.
func (g *Group) transferTarget(id raft.ServerID) (f Follower, lacks uint64, err error) {
	list := g.Followers()
	i := slices.IndexFunc(list, func(f Follower) bool { return f.ID == id })
	if i < 0 {
		if _, leads := g.leadingTerm(); !leads {
			return f, 0, ErrNotLeader
		}
		return f, 0, ErrNoMember
	}
	last := g.LastIndex()
	return list[i], last - min(list[i].Match, last), g.checkEligible(&list[i])
}

// transferLeadership runs the steps described at the top of this file.
func (g *Group) transferLeadership(id raft.ServerID, address raft.ServerAddress) error {
	if !g.beginTask() {
		return ErrClosed
	}
	defer g.tasks.Done()
	ctx, cancel := context.WithTimeoutCause(g.context, g.opts.Timeouts.Heartbeat, errTransferInProgress)
	defer cancel()
	select {
	case g.transferSlot <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	var pendingRPC sync.WaitGroup // no other transfer may start until TimeoutNow has returned
	defer g.tasks.Go(func() {
		pendingRPC.Wait()
		<-g.transferSlot
	})
	g.Expedite()
	if err := g.awaitCaughtUp(id); err != nil {
		return err
	}
	if err := g.triggerElection(id, address, &pendingRPC); err != nil {
		return err
	}
	return g.pollUntil(1, errNotElected, func() (bool, error) {
		_, leader := g.Leader()
		if leader != "" && leader != id {
			return false, fmt.Errorf("%w: %s won the election", errNotElected, leader)
		}
		return leader == id, nil
	})
}

// awaitCaughtUp waits until the follower has acknowledged a message sent after the call began, and lacks at most
// maxCaughtUpLag entries.
func (g *Group) awaitCaughtUp(id raft.ServerID) error {
	since := g.opts.Uptime()
	return g.pollUntil(1, ErrNotReady, func() (bool, error) {
		f, lacks, err := g.transferTarget(id)
		if err != nil {
			return false, err
		}
		term, _ := g.leadingTerm()
		if g.followers.get(id).progressIn(term).lastAckedSend < since {
			g.confirmer.sendHeartbeat(f.Server, term)
			return false, nil
		}
		return lacks <= maxCaughtUpLag, nil
	})
}

// triggerElection blocks new batches, waits until the follower has the whole log, sends it TimeoutNow, and waits until
// this replica's term as leader ends. The RPC is added to the wait group and may outlive the call.
func (g *Group) triggerElection(id raft.ServerID, address raft.ServerAddress, pendingRPC *sync.WaitGroup) error {
	term, _ := g.leadingTerm()
	ctx, cancel := context.WithTimeout(g.context, g.opts.Timeouts.Heartbeat)
	release := g.opts.HoldCommands(ctx)
	cancel()
	defer release()
	g.gate.beginTransfer()
	defer func() {
		g.gate.endTransfer()
		wakeUp(g.wakeReaper)
	}()
	resigning := g.opts.Resigning()
	if resigning {
		_ = g.pollUntil(resignPatience, ErrNotReady, func() (bool, error) { return g.gate.isDrained() || g.State() != raft.Leader, nil })
	}
	err := g.pollUntil(1, ErrNotReady, func() (bool, error) {
		_, lacks, err := g.transferTarget(id)
		return lacks == 0 && (resigning || g.gate.isDrained()), err
	})
	if err != nil {
		return err
	}
	answer := make(chan error, 1)
	pendingRPC.Go(func() { answer <- g.sendTimeoutNow(id, address) })
	return g.pollUntil(1, errNotElected, func() (bool, error) {
		if now, leads := g.leadingTerm(); !leads || now != term {
			return true, nil
		}
		select {
		case err := <-answer:
			if err != nil && !errors.Is(err, ErrNotLeader) { // the follower refused (log_backlog.go, vote_memory.go) or is unreachable
				err = fmt.Errorf("%w: %w", ErrNotReady, err)
			}
			return false, err
		default:
			return false, nil
		}
	})
}

// sendTimeoutNow makes a follower campaign, if it gets the request in the current term. All read leases end first (L5). It
// fails if this replica does not lead.
func (g *Group) sendTimeoutNow(id raft.ServerID, to raft.ServerAddress) error {
	term, leads := g.leadingTerm()
	if !leads {
		return ErrNotLeader
	}
	g.lease.revoke(term)
	if !g.readServer.recallGrants() {
		return ErrClosed
	}
	q := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(g.opts.ID)}}
	return g.opts.Transport.TimeoutNow(id, to, withSenderTerm(q, term), new(raft.TimeoutNowResponse))
}

// TimeoutNow completes raft.Transport. Raft calls it only for its own LeadershipTransfer, which is not used.
func (t *instanceTransport) TimeoutNow(id raft.ServerID, to raft.ServerAddress, _ *raft.TimeoutNowRequest, _ *raft.TimeoutNowResponse) error {
	return t.group.sendTimeoutNow(id, to)
}

// pollUntil polls cond until it returns true or an error. After the given number of election timeouts it returns timeoutErr.
func (g *Group) pollUntil(timeouts time.Duration, timeoutErr error, cond func() (bool, error)) error {
	ctx, cancel := context.WithTimeoutCause(g.context, timeouts*g.opts.Timeouts.Heartbeat, timeoutErr)
	defer cancel()
	ticker := time.NewTicker(transferPollInterval)
	defer ticker.Stop()
	for {
		if ok, err := cond(); ok || err != nil {
			return err
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
