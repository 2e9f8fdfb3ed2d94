package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/engine"
)

// checkDoneOnce checks that Done was called exactly once, and that no reply was written after it.
func (o *outcome) checkDoneOnce(t *testing.T) {
	t.Helper()
	if n := o.doneCalls.Load(); n != 1 {
		t.Errorf("Done was called %d times, want 1", n)
	}
	if o.replies.late > 0 {
		t.Error("replies were written to the batch after Done")
	}
}

// blockStore blocks the node's StoreLogs calls for commands. entered receives a value for each blocked call, and
// release unblocks them all.
func (n *node) blockStore() (entered <-chan struct{}, release func()) {
	in, out := make(chan struct{}, 1000), make(chan struct{})
	n.log.onStore = func(logs []*raft.Log) error {
		if logs[0].Type == raft.LogCommand {
			in <- struct{}{}
			<-out
		}
		return nil
	}
	return in, func() { close(out) }
}

func TestFollowerRefusesProposals(t *testing.T) {
	n := newNode(t, "a")
	n.opts.Bootstrap = nil
	n.open()
	defer n.close()
	o := n.propose("x")
	if err := o.wait(t); !errors.Is(err, ErrNotLeader) {
		t.Fatal(err)
	}
	o.checkDoneOnce(t)
}

func TestFailedStoreIsIndeterminate(t *testing.T) {
	n := newNode(t, "a")
	fail := false
	n.log.onStore = func(logs []*raft.Log) error {
		if fail && logs[0].Type == raft.LogCommand {
			return errors.New("disk full")
		}
		return nil
	}
	n.open().ready()
	defer n.close()
	fail = true
	o := n.propose("x")
	if err := o.wait(t); !errors.Is(err, ErrIndeterminate) {
		t.Fatal(err)
	}
	o.checkDoneOnce(t)
}

// TestTimedOutProposalIsAppliedWithoutReplies checks that a proposal that times out fails with ErrIndeterminate, and
// that its entry is still applied later, without touching the batch.
func TestTimedOutProposalIsAppliedWithoutReplies(t *testing.T) {
	n := newNode(t, "a")
	n.opts.Timeouts.Proposal = 30 * time.Millisecond
	entered, release := n.blockStore()
	n.open().ready()
	defer n.close()
	o := n.propose("x")
	<-entered
	if err := o.wait(t); !errors.Is(err, ErrIndeterminate) {
		t.Fatal(err)
	}
	if in := n.group.Stats().InFlight; in != 1 {
		t.Fatalf("Raft still has the batch, but %d are in flight", in)
	}
	release()
	eventually(t, "the entry is applied", func() bool { return slices.Equal(n.engine.commands(), []string{"x"}) })
	for _, c := range n.engine.appliedCalls() {
		if c.withBatch {
			t.Fatal("the entry was applied with a batch that had already been returned")
		}
	}
	eventually(t, "nothing is in flight", func() bool { return n.group.Stats().InFlight == 0 })
	o.checkDoneOnce(t)
	eventuallyCommits(t, []*node{n}, "y")
}

// TestReaperSkipsBatchBeingApplied checks that a batch whose timeout expires while the FSM applies it completes
// normally.
func TestReaperSkipsBatchBeingApplied(t *testing.T) {
	n := newNode(t, "a")
	n.opts.Timeouts.Proposal = time.Millisecond
	withBatch, release := make(chan bool, 1), make(chan struct{})
	n.engine.onApply = func(_ uint64, b *engine.Batch) error {
		withBatch <- b != nil
		<-release
		return nil
	}
	n.open().ready()
	defer n.close()
	o := n.propose("x")
	for !<-withBatch { // retry until a batch reaches the FSM before its timeout
		release <- struct{}{}
		o = n.propose("x")
	}
	n.group.reapOnce(false, new(entryProgress))
	time.Sleep(2 * time.Millisecond)
	n.group.reapOnce(false, new(entryProgress))
	if o.doneCalls.Load() != 0 {
		t.Error("Done was called while the batch was being applied")
	}
	release <- struct{}{}
	if err := o.wait(t); err != nil || len(o.replies.ints) != 1 {
		t.Fatal(err, o.replies.ints)
	}
	o.checkDoneOnce(t)
}

// TestProposeReturnsErrBusyAtInFlightLimit checks that Propose fails instead of blocking, and works again once batches
// complete.
func TestProposeReturnsErrBusyAtInFlightLimit(t *testing.T) {
	n := newNode(t, "a")
	n.opts.MaxInFlight = 5
	entered, release := n.blockStore()
	n.open().ready()
	defer n.close()
	var outcomes []*outcome
	for range n.group.MaxInFlight() {
		outcomes = append(outcomes, n.propose("x"))
	}
	<-entered
	more := n.propose("y")
	if err := more.wait(t); !errors.Is(err, ErrBusy) {
		t.Fatal(err)
	}
	release()
	for _, o := range append(outcomes[:0:0], outcomes...) {
		if err := o.wait(t); err != nil {
			t.Fatal(err)
		}
		o.checkDoneOnce(t)
	}
	more.checkDoneOnce(t)
	if err := n.propose("z").wait(t); err != nil {
		t.Fatal(err)
	}
}

// TestCloseWaitsForInFlightProposals also checks that new proposals fail with ErrClosed.
func TestCloseWaitsForInFlightProposals(t *testing.T) {
	n := newNode(t, "a")
	entered, release := n.blockStore()
	n.open().ready()
	o := n.propose("x")
	<-entered
	closed := make(chan error)
	go func() { closed <- n.group.Close(context.Background()) }()
	eventually(t, "Close refuses new proposals", func() bool {
		n.group.inFlight.mu.Lock()
		defer n.group.inFlight.mu.Unlock()
		return n.group.inFlight.mu.closed
	})
	late := n.propose("y")
	if err := late.wait(t); !errors.Is(err, ErrClosed) {
		t.Fatal(err)
	}
	release()
	if err := <-closed; err != nil {
		t.Fatal(err)
	}
	if err := o.wait(t); err != nil || len(o.replies.ints) != 1 {
		t.Fatal(err)
	}
	o.checkDoneOnce(t)
	late.checkDoneOnce(t)
	after := n.propose("z")
	if err := after.wait(t); !errors.Is(err, ErrClosed) && !errors.Is(err, ErrNotLeader) {
		t.Fatal(err)
	}
	if err := n.group.WaitReady(context.Background()); !errors.Is(err, ErrClosed) {
		t.Fatal(err)
	}
}

func TestCloseWithCancelledContextCompletesProposals(t *testing.T) {
	n := newNode(t, "a")
	entered, release := n.blockStore()
	n.open().ready()
	o := n.propose("x")
	<-entered
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	closed := make(chan error)
	go func() { closed <- n.group.Close(ctx) }()
	<-n.group.closing
	release()
	if err := <-closed; err != nil && !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	if err := o.wait(t); err != nil && !errors.Is(err, ErrIndeterminate) {
		t.Fatal(err)
	}
	o.checkDoneOnce(t)
}

// TestEntryMatchesBatchOnlyWithSameOrigin checks that an entry from another node, group or process start does not
// complete the local batch with the same number. Batch numbers restart in each process and group.
func TestEntryMatchesBatchOnlyWithSameOrigin(t *testing.T) {
	e := openFakeEngine(&fakeDisk{})
	f := newIdleInstance(t, Options{Engine: e, Opening: 5, Group: 7}).fsm
	register := f.group.inFlight
	var answers []error
	p := &Proposal{Batch: &engine.Batch{}, Done: func(_ *Proposal, err error) { answers = append(answers, err) }}
	number, err := register.add(p, engine.Footprint{}, 0)
	if err != nil {
		t.Fatal(err)
	}
	for i, o := range []engine.Origin{
		{Node: 4, Group: 7, Batch: number},
		{Node: 5, Group: 8, Batch: number},
		{Node: 5, Group: 7, Batch: number + 1},
		{Node: 5, Group: 7, Batch: number},
		{Node: 5, Group: 7, Batch: number},
	} {
		f.Apply(&raft.Log{Index: uint64(i + 1), Data: (&engine.Batch{}).Seal(engine.Header{Origin: o})})
		if c := e.calls[i]; c.withBatch != (i == 3) {
			t.Fatalf("%+v: with batch: %v", o, c.withBatch)
		}
	}
	if len(answers) != 1 || answers[0] != nil {
		t.Fatal(answers)
	}
}

func TestFutureErrorsAreMapped(t *testing.T) {
	for _, c := range []struct{ is, want error }{
		{raft.ErrNotLeader, ErrNotLeader},
		{raft.ErrLeadershipTransferInProgress, ErrNotLeader},
		{raft.ErrEnqueueTimeout, ErrNotLeader},
		{fmt.Errorf("entry 5: %w", aof.ErrTooLarge), ErrTooLarge},
		{fmt.Errorf("entry 5: %w", aof.ErrNoRoom), ErrNoRoom},
		{raft.ErrLeadershipLost, ErrIndeterminate},
		{raft.ErrRaftShutdown, ErrIndeterminate},
		{errors.New("disk full"), ErrIndeterminate},
		{nil, ErrIndeterminate},
	} {
		if got := proposalError(c.is); !errors.Is(got, c.want) || errors.Is(got, ErrIndeterminate) != (c.want == ErrIndeterminate) {
			t.Errorf("%v: %v", c.is, got)
		}
	}
}

// TestOversizedBatchIsRejectedWithoutLosingLeadership checks that the batch fails with ErrTooLarge before it reaches
// the log. An error from the log would make Raft step down and leave the outcome indeterminate.
func TestOversizedBatchIsRejectedWithoutLosingLeadership(t *testing.T) {
	n := newNode(t, "a")
	n.opts.MaxEntry = 1000
	n.open().ready()
	defer n.close()
	term := n.group.LeaderTerm()
	if err := n.propose(strings.Repeat("x", 1000)).wait(t); !errors.Is(err, ErrTooLarge) || errors.Is(err, ErrIndeterminate) {
		t.Fatal(err)
	}
	if err := n.propose("x").wait(t); err != nil || n.group.LeaderTerm() != term {
		t.Fatal(err, n.group.LeaderTerm())
	}
}

// TestWaitEmptyWithExpiredContext checks that waitEmpty succeeds despite a cancelled context if nothing is in flight,
// and fails if a barrier is.
func TestWaitEmptyWithExpiredContext(t *testing.T) {
	late, cancel := context.WithCancel(context.Background())
	cancel()
	for range 50 {
		f := newInFlight(1)
		f.close()
		if err := f.waitEmpty(late); err != nil {
			t.Fatal(err)
		}
	}
	f := newInFlight(1)
	f.beginBarrier()
	f.close()
	if err := f.waitEmpty(late); err == nil {
		t.Error("waitEmpty succeeded with a barrier in flight")
	}
}

// A proposal behind an entry of 30 s gets its reply in the same term. It times out only if that entry makes no progress.
func TestProposalOutlastsALongEntry(t *testing.T) {
	for progress, want := range map[uint64]error{1: nil, 0: ErrIndeterminate} {
		synctest.Test(t, func(t *testing.T) {
			release := make(chan struct{})
			_, leader, _ := threeVoters(t, func(n *node) {
				var counter atomic.Uint64
				n.opts.Timeouts.Proposal = 10 * time.Second
				n.opts.EntryProgress = func() uint64 { return counter.Add(progress) }
				n.engine.onApply = func(uint64, *engine.Batch) error {
					<-release
					return nil
				}
			})
			term := leader.group.Term()
			leader.propose("long")
			time.Sleep(time.Second)
			behind := leader.propose("behind")
			time.Sleep(29 * time.Second)
			close(release)
			if err := behind.wait(t); !errors.Is(err, want) || leader.group.Term() != term {
				t.Errorf("progress %d: got %v in term %d, want %v in term %d", progress, err, leader.group.Term(), want, term)
			}
		})
	}
}
