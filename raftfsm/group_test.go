package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
)

func TestConcurrentProposalsGetTheirOwnReplies(t *testing.T) {
	n := newNode(t, "a").open().ready()
	defer n.close()
	const loops, rounds = 4, 50
	var wg sync.WaitGroup
	seen := make(map[int64]string)
	var mu sync.Mutex
	for l := range loops {
		wg.Go(func() {
			for r := range rounds {
				commands := []string{fmt.Sprintf("%d/%d/x", l, r), fmt.Sprintf("%d/%d/y", l, r)}
				o := n.propose(commands...)
				if err := o.wait(t); err != nil {
					t.Error(err)
					return
				}
				mu.Lock()
				for i, place := range o.replies.ints {
					seen[place] = commands[i]
				}
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	state := n.engine.commands()
	if len(state) != 2*loops*rounds || len(seen) != len(state) {
		t.Fatalf("%d commands were applied, %d replies received", len(state), len(seen))
	}
	for i, c := range state {
		if seen[int64(i+1)] != c {
			t.Fatalf("command %d is %q, but its reply went to %q", i+1, c, seen[int64(i+1)])
		}
	}
}

// TestSoleVoterElectsItselfAtOnceAndReplaysLog restarts a sole voter, which must replay only the entries after its
// checkpoint. The hour-long timeouts show that it waits for no election timeout.
func TestSoleVoterElectsItselfAtOnceAndReplaysLog(t *testing.T) {
	n := newNode(t, "a").open().ready()
	for i := range 300 {
		if err := n.propose(fmt.Sprint(i)).wait(t); err != nil {
			t.Fatal(err)
		}
		if i == 100 {
			if err := n.group.Checkpoint(); err != nil {
				t.Fatal(err)
			}
		}
	}
	before, clock := n.engine.commands(), n.engine.Clock()
	n.close()
	at := n.disk.index

	n.resetProcess()
	var prefetched []uint64
	n.engine.onPrefetch = func([]byte) { prefetched = append(prefetched, n.engine.applied) }
	n.open().ready()
	defer n.close()
	if !slices.Equal(n.engine.commands(), before) || n.engine.Clock() != clock {
		t.Fatal("the state differs after the restart")
	}
	for _, c := range n.engine.appliedCalls() {
		if c.index <= at || c.withBatch {
			t.Fatalf("unexpected Apply %+v in a replay from index %d", c, at)
		}
	}
	// 199 entries are replayed in batches of at most 128. A whole batch is prefetched before it is applied.
	if len(prefetched) != 199 || prefetched[0] != prefetched[50] {
		t.Fatalf("the replay prefetched %d entries, the first ones at applied indexes %v", len(prefetched), prefetched[:min(60, len(prefetched))])
	}
}

func TestEntriesBelowTheCheckpointAreSkipped(t *testing.T) {
	e := openFakeEngine(&fakeDisk{ok: true, index: 5})
	f := newIdleInstance(t, Options{Engine: e}).fsm
	entry := (&engine.Batch{}).Seal(engine.Header{})
	var logs []*raft.Log
	for i := uint64(3); i <= 8; i++ {
		logs = append(logs, &raft.Log{Index: i, Data: entry})
	}
	logs[4].Type = raft.LogConfiguration
	logs[4].Data = raft.EncodeConfiguration(raft.Configuration{})
	if r := f.ApplyBatch(logs); len(r) != len(logs) {
		t.Fatalf("%d responses", len(r))
	}
	if got := fmt.Sprint(e.calls); got != "[{6 false} {8 false}]" {
		t.Fatal("applied ", got)
	}
}

// TestLeaderServesOnlyAfterBarrier checks that a new leader serves no reads until it has applied the entries of earlier
// terms.
func TestLeaderServesOnlyAfterBarrier(t *testing.T) {
	n := newNode(t, "a").open().ready()
	if err := n.propose("x").wait(t); err != nil {
		t.Fatal(err)
	}
	n.close()
	n.resetProcess()
	hold, held := make(chan struct{}), make(chan struct{})
	n.engine.onApply = func(uint64, *engine.Batch) error {
		close(held)
		<-hold
		return nil
	}
	var notifications []bool
	changed := make(chan struct{}, 1)
	n.opts.OnLeadership = func(leader bool) {
		notifications = append(notifications, leader)
		wakeUp(changed)
	}
	n.open()
	<-held
	if n.group.State() != raft.Leader || n.group.CanRead() {
		t.Fatalf("state %v, CanRead = %v while an old entry is unapplied; want Leader and false", n.group.State(), n.group.CanRead())
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if err := n.group.WaitReady(ctx); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	close(hold)
	n.ready()
	eventually(t, "OnLeadership is called", func() bool { return len(changed) > 0 }) // after CanRead has become true
	n.close()
	if !slices.Equal(notifications, []bool{true, false}) {
		t.Fatal("OnLeadership calls, want [true false]: ", notifications)
	}
	if n.group.CanRead() {
		t.Fatal("CanRead is true after Close")
	}
}

func TestBarrierOfEarlierTermDoesNotAllowReads(t *testing.T) {
	n := newNode(t, "a")
	var serves atomic.Bool
	n.opts.OnLeadership = serves.Store
	n.open()
	defer n.close()
	eventually(t, "OnLeadership is called", serves.Load) // until then, the group could set barrierTerm again
	n.group.barrierTerm.Add(^uint64(0))
	if n.group.CanRead() {
		t.Fatal("CanRead accepts the barrier of an earlier term")
	}
}

func TestEntryOfUnknownFeatureLevelIsFatal(t *testing.T) {
	n := newNode(t, "a").open().ready()
	n.close()
	entry := (&engine.Batch{}).Seal(engine.Header{Level: engine.FeatureLevel + 1})
	last, _ := n.log.LastIndex()
	if err := n.log.StoreLog(&raft.Log{Index: last + 1, Term: 2, Data: entry}); err != nil {
		t.Fatal(err)
	}
	n.resetProcess()
	n.open()
	defer n.close()
	eventually(t, "Fatal", func() bool { return n.fatal.Load() != nil })
	err := *n.fatal.Load()
	if !errors.Is(err, engine.ErrFeatureLevel) || !strings.Contains(err.Error(), "install that release") {
		t.Fatal(err)
	}
}

func TestNothingIsAppliedAfterAFailedApply(t *testing.T) {
	n := newNode(t, "a").open().ready()
	defer n.close()
	injected := errors.New("wrong")
	n.engine.onApply = func(uint64, *engine.Batch) error { return injected }
	if err := n.propose("x").wait(t); !errors.Is(err, ErrIndeterminate) {
		t.Fatal(err)
	}
	if err := *n.fatal.Load(); !errors.Is(err, injected) {
		t.Fatal(err)
	}
	n.engine.onApply = nil
	if err := n.propose("y").wait(t); !errors.Is(err, ErrIndeterminate) || len(n.engine.commands()) > 0 {
		t.Fatal(err, n.engine.commands())
	}
	if err := n.group.Checkpoint(); err == nil {
		t.Fatal("Checkpoint succeeded after Apply failed")
	}
}

func TestOptionsValidationReportsAllErrors(t *testing.T) {
	_, err := Open(Options{})
	for _, want := range []string{"ID", "Engine", "Log", "Stable", "Transport", "Sync", "Clock", "Random", "Fatal"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Fatalf("%v does not name %s", err, want)
		}
	}
	o := Options{ID: "a", Timeouts: Timeouts{Heartbeat: time.Second, Lease: 2 * time.Second}}
	o.EnsureDefaults()
	if err := o.Validate(); err == nil || !strings.Contains(err.Error(), "LeaderLeaseTimeout") {
		t.Fatal(err)
	}
}

func TestEntryHeaderHasSeedClockAndOrigin(t *testing.T) {
	n := newNode(t, "a").open().ready()
	defer n.close()
	var headers []engine.Header
	n.log.onStore = func(logs []*raft.Log) error {
		h, _, err := engine.DecodeHeader(logs[0].Data)
		headers = append(headers, h)
		return err
	}
	before := n.group.Now()
	for range 2 {
		if err := n.propose("x").wait(t); err != nil {
			t.Fatal(err)
		}
	}
	first, second := headers[0], headers[1]
	if first.Seed != 4 || first.Clock < before || first.Clock > n.group.Now() {
		t.Fatalf("%+v", first)
	}
	if o := first.Origin; o.Node != n.opts.Opening || o.Group != 7 || o.Batch == 0 || o.Batch == second.Origin.Batch {
		t.Fatalf("%+v, then %+v", first, second)
	}
	if s := n.group.Stats(); s.State != "Leader" || s.Applied != n.engine.AppliedIndex() || len(s.Servers) != 1 ||
		s.LeaderID != "a" || s.InFlight != 0 {
		t.Fatalf("%+v", s)
	}
}
