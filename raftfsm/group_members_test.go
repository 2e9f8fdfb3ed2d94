package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	metrics "github.com/hashicorp/go-metrics/compat"
	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
)

func countMembers(g *Group) (voters, learners int) {
	servers, _ := g.Configuration()
	for _, s := range servers {
		if s.Suffrage == raft.Voter {
			voters++
		} else {
			learners++
		}
	}
	return voters, learners
}

// TestMembershipChangesProtectLeaderAndLastVoter checks that followers can be demoted and removed, the leader only
// after a leadership transfer, and the last voter never. Changes based on a stale configuration index are rejected.
func TestMembershipChangesProtectLeaderAndLastVoter(t *testing.T) {
	synctest.Test(t, testMembershipChangesProtectLeaderAndLastVoter)
}

func testMembershipChangesProtectLeaderAndLastVoter(t *testing.T) {
	_, leader, others := threeVoters(t, stableLeader)
	g, self := leader.group, leader.opts.ID
	b, c := others[0].opts.ID, others[1].opts.ID
	_, index := g.Configuration()
	for what, err := range map[error]error{
		ErrOwnLocation:          g.RemoveServer(self, 0),
		ErrNoMember:             g.RemoveServer("nobody", 0),
		ErrConfigurationChanged: g.RemoveServer(b, index+1),
		ErrNotLeader:            others[0].group.RemoveServer(c, 0),
	} {
		if !errors.Is(err, what) {
			t.Errorf("wanted %v, got %v", what, err)
		}
	}
	if err := g.DemoteVoter(b, index); err != nil {
		t.Fatal(err)
	}
	if v, l := countMembers(g); v != 2 || l != 1 {
		t.Fatalf("%d voters, %d learners", v, l)
	}
	if err := g.DemoteVoter(c, index); !errors.Is(err, ErrConfigurationChanged) {
		t.Errorf("change with a stale configuration index: got %v, want ErrConfigurationChanged", err)
	}
	if err := g.RemoveServer(c, 0); err != nil {
		t.Fatal(err)
	}
	for _, err := range []error{g.DemoteVoter(self, 0), g.RemoveServer(self, 0)} {
		if !errors.Is(err, ErrLastVoter) {
			t.Errorf("wanted %v, got %v", ErrLastVoter, err)
		}
	}
	if err := g.AddVoter(b, raft.ServerAddress(b), 0); err != nil {
		t.Fatal(err)
	}
	if err := g.AddNonvoter(c, raft.ServerAddress(c), 0); err != nil {
		t.Fatal(err)
	}
	eventually(t, "leadership is transferred", func() bool {
		return g.TransferLeadership(b, raft.ServerAddress(b)) == nil || others[0].group.CanRead()
	})
	eventually(t, "the new leader serves", others[0].group.CanRead)
	if err := others[0].group.RemoveServer(self, 0); err != nil {
		t.Fatal(err)
	}
	if v, l := countMembers(others[0].group); v != 1 || l != 1 {
		t.Fatalf("%d voters, %d learners", v, l)
	}
}

// dispatchHook is a metrics sink that calls do on Raft's main goroutine right after it has dispatched an entry.
type dispatchHook struct {
	metrics.BlackholeSink
	do func()
}

func (d *dispatchHook) AddSampleWithLabels(key []string, _ float32, _ []metrics.Label) {
	if slices.Contains(key, "dispatchLog") {
		d.do()
	}
}

// ackTransport closes acked once Raft has processed a follower's acknowledgement of a configuration change, which shows
// in a request that follows the change. From the change on, it drops all entries for the replica blockedID.
type ackTransport struct {
	Transport
	change    *atomic.Uint64 // index of the configuration change, or 0
	blockedID raft.ServerID
	acked     chan struct{}
	once      *sync.Once
}

func (w *ackTransport) AppendEntries(id raft.ServerID, to raft.ServerAddress, q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) error {
	change := w.change.Load()
	if change == 0 || isHeartbeat(q) {
		return w.Transport.AppendEntries(id, to, q, a)
	}
	if id == w.blockedID {
		return errUnreachable
	}
	if q.PrevLogEntry >= change {
		w.once.Do(func() { close(w.acked) })
	}
	return w.Transport.AppendEntries(id, to, q, a)
}

// TestPromotionCommitsWhenLearnerAcknowledgesEarly makes a learner acknowledge its promotion before the leader counts
// it as a voter. The change must commit although the quorum depends on that acknowledgement.
func TestPromotionCommitsWhenLearnerAcknowledgesEarly(t *testing.T) {
	synctest.Test(t, testPromotionCommitsWhenLearnerAcknowledgesEarly)
}

func testPromotionCommitsWhenLearnerAcknowledgesEarly(t *testing.T) {
	change, acked, once := new(atomic.Uint64), make(chan struct{}), new(sync.Once)
	var wires []*ackTransport
	_, leader, others := threeVoters(t, func(n *node) {
		wires = append(wires, &ackTransport{n.opts.Transport, change, "", acked, once})
		n.opts.Transport = wires[len(wires)-1]
		stableLeader(n)
	})
	g, learner := leader.group, others[0].opts.ID
	if err := g.DemoteVoter(learner, 0); err != nil {
		t.Fatal(err)
	}
	for _, w := range wires {
		w.blockedID = others[1].opts.ID
	}
	leader.log.onStore = func(logs []*raft.Log) error {
		if logs[0].Type == raft.LogConfiguration {
			change.Store(logs[0].Index)
		}
		return nil
	}
	config := metrics.DefaultConfig("")
	config.EnableRuntimeMetrics = false
	sink := &dispatchHook{do: func() {
		if change.Load() > 0 {
			<-acked
		}
	}}
	_, err := metrics.NewGlobal(config, sink)
	defer func() { _, _ = metrics.NewGlobal(config, &metrics.BlackholeSink{}) }()
	if err != nil {
		t.Fatal(err)
	}
	defer once.Do(func() { close(acked) }) // in case leadership is lost
	if err := g.AddVoter(learner, raft.ServerAddress(learner), 0); err != nil {
		t.Fatal(err)
	}
	if v, _ := countMembers(g); v != 3 {
		t.Errorf("%d voters", v)
	}
}

// TestCloseCompletesPendingMembershipChanges checks that no caller hangs, although Raft shuts down without responding
// to changes that are committed but not applied.
func TestCloseCompletesPendingMembershipChanges(t *testing.T) {
	for name, graceful := range map[string]bool{"Close waits for Raft": true, "Close gives up": false} {
		t.Run(name, func(t *testing.T) {
			const changes = 30
			n := newNode(t, "a")
			entered, release := make(chan struct{}, 1), make(chan struct{})
			n.engine.onApply = func(uint64, *engine.Batch) error {
				entered <- struct{}{}
				<-release
				return nil
			}
			n.open().ready()
			n.propose("x")
			<-entered
			answers := make(chan error, changes)
			for i := range changes {
				id := raft.ServerID(fmt.Sprint("learner-", i))
				go func() { answers <- n.group.AddNonvoter(id, raft.ServerAddress(id), 0) }()
			}
			eventually(t, "the changes are committed", func() bool { return len(n.group.Stats().Servers) == 1+changes })
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			if !graceful {
				cancel()
			}
			closed := make(chan error, 1)
			go func() { closed <- n.group.Close(ctx) }()
			<-n.group.closing
			eventually(t, "Raft stops if Close gives up", func() bool { return graceful || n.group.State() == raft.Shutdown })
			close(release)
			for range changes {
				select {
				case err := <-answers:
					if graceful && err != nil {
						t.Errorf("membership change failed: %v", err)
					}
				case <-time.After(testTimeout):
					t.Fatal("a membership change did not return")
				}
			}
			if err := <-closed; graceful && err != nil {
				t.Error(err)
			}
		})
	}
}
