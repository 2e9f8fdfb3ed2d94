package raftfsm

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/raftfsm/peer"
)

func endpoint(t testing.TB, id string) *peer.Endpoint {
	t.Helper()
	e, err := peer.Listen(peer.Options{Bind: []string{"127.0.0.1"}, Secret: "s3cret", NodeID: func() string { return id },
		ClusterID: func() string { return "larder" }, HandshakeTimeout: testTimeout})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	})
	return e
}

var processStart = time.Now()

// tcpCluster runs several groups on several nodes over TCP. Raft's configurations hold stale addresses, so peers must
// be resolved by ID.
type tcpCluster struct {
	t         testing.TB
	endpoints map[raft.ServerID]*peer.Endpoint
	groups    [][]*node // by group and node
}

func newTCPCluster(t testing.TB, groups, size int, times Timeouts) *tcpCluster {
	f := &tcpCluster{t: t, endpoints: map[raft.ServerID]*peer.Endpoint{}}
	var servers []raft.Server
	addresses := map[raft.ServerID]raft.ServerAddress{}
	for i := range size {
		id := fmt.Sprintf("node-%d", i)
		e := endpoint(t, id)
		f.endpoints[raft.ServerID(id)] = e
		servers = append(servers, raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress("was at " + id)})
		addresses[raft.ServerID(id)] = raft.ServerAddress(e.Addr().String())
	}
	for group := range groups {
		var replicas []*node
		for i, s := range servers {
			n := newNode(t, string(s.ID))
			n.opts.Group = uint32(group)
			n.opts.Stable = n.stable.Group(uint32(group))
			n.opts.Opening = uint64(1000 * (i + 1))
			n.opts.Bootstrap = servers
			n.opts.Timeouts = times
			n.opts.Uptime = func() time.Duration { return time.Since(processStart) }
			n.opts.Transport = NewNetwork(NetworkOptions{Endpoint: f.endpoints[s.ID], Group: uint32(group), Address: addresses[s.ID],
				Resolve: func(id raft.ServerID) raft.ServerAddress { return addresses[id] }})
			replicas = append(replicas, n.open())
		}
		f.groups = append(f.groups, replicas)
	}
	t.Cleanup(func() {
		var all sync.WaitGroup
		for _, replicas := range f.groups {
			for _, n := range replicas {
				all.Go(func() { n.close() })
			}
		}
		all.Wait()
	})
	return f
}

func (f *tcpCluster) leader(group int) (leader *node) {
	f.t.Helper()
	eventually(f.t, "a leader", func() bool {
		for _, n := range f.groups[group] {
			if n.group.CanRead() {
				leader = n
			}
		}
		return leader != nil
	})
	return leader
}

// TestGroupsReplicateOverSharedTCPEndpoints commits writes and confirms leadership in three groups concurrently.
func TestGroupsReplicateOverSharedTCPEndpoints(t *testing.T) {
	f := newTCPCluster(t, 3, 3, Timeouts{Disk: time.Hour}) // a disk stall would invalidate leadership confirmations within a term
	var all sync.WaitGroup
	for group := range f.groups {
		all.Go(func() {
			committed := map[string]bool{}
			for i := 0; len(committed) < 50; i++ { // leadership may change on a slow machine
				leader := f.leader(group)
				command := fmt.Sprintf("%d/%d", group, i)
				if leader.propose(command).wait(t) == nil {
					committed[command] = true
				}
				v := make(proofResult, 1)
				term, after := leader.group.LeaderTerm(), leader.group.Uptime()
				leader.group.Prove(after, func(err error) { v <- err })
				if err := <-v; err == nil && leader.group.Proven() < after && term != 0 && leader.group.LeaderTerm() == term {
					t.Error("Proven is earlier than the confirmed time")
				}
			}
			for _, n := range f.groups[group] {
				eventually(t, "every replica applies all writes", func() bool {
					has := 0
					for _, c := range n.engine.commands() {
						if committed[c] {
							has++
						}
					}
					return has == len(committed)
				})
			}
		})
	}
	all.Wait()
}

// TestFailoverOverTCP closes all connections of the leader, as a process exit does. The other voters must elect a
// leader and accept writes.
func TestFailoverOverTCP(t *testing.T) {
	f := newTCPCluster(t, 1, 3, Timeouts{})
	first := f.leader(0)
	down := time.Now()
	if err := f.endpoints[first.opts.ID].Close(); err != nil {
		t.Fatal(err)
	}
	v, _ := first.prove()
	if err := <-v; err == nil {
		t.Fatal("leadership was confirmed without a connection")
	}
	f.groups[0] = slices.DeleteFunc(f.groups[0], func(n *node) bool { return n == first })
	f.leader(0)
	t.Logf("new leader after %v", time.Since(down))
	eventually(t, "the remaining voters serve", func() bool { // leadership may change again, on a slow machine
		second := f.leader(0)
		v, _ := second.prove()
		return second.propose("y").wait(t) == nil && <-v == nil
	})
	first.close()
}

// The idle connections to a replica stay in the pool when that replica restarts.
func TestVoteRequestsReachARestartedReplica(t *testing.T) {
	here, there := endpoint(t, "here"), endpoint(t, "there")
	at := raft.ServerAddress(there.Addr().String())
	n := NewNetwork(NetworkOptions{Endpoint: here, Group: 3, Address: raft.ServerAddress(here.Addr().String()), Timeout: testTimeout})
	defer n.Close()
	// exchange starts the replica, sends concurrent requests on separate connections, and stops the replica.
	exchange := func(count int, request func() error) {
		voter := NewNetwork(NetworkOptions{Endpoint: there, Group: 3, Address: at})
		defer voter.Close()
		results := make(chan error, count)
		for range count {
			go func() { results <- request() }()
		}
		var received []raft.RPC
		for range count {
			select {
			case rpc := <-voter.Consumer():
				received = append(received, rpc)
			case err := <-results:
				t.Fatalf("a request has not arrived: %v", err)
			}
		}
		for _, rpc := range received {
			refuse(rpc, nil)
			must(t, <-results)
		}
	}
	for _, request := range []func() error{
		func() error {
			return n.RequestPreVote("there", at, &raft.RequestPreVoteRequest{}, &raft.RequestPreVoteResponse{})
		},
		func() error {
			return n.RequestVote("there", at, &raft.RequestVoteRequest{}, &raft.RequestVoteResponse{})
		},
	} {
		exchange(pooledConns, request)
		exchange(1, request)
	}
}

// TestMessagesToWrongNodeIDAreRejected simulates a node that has taken over the address of a lost replica, as after a
// disk wipe. Every request for the old ID must fail with ErrOtherNode, while requests for its own ID succeed.
func TestMessagesToWrongNodeIDAreRejected(t *testing.T) {
	here, there := endpoint(t, "here"), endpoint(t, "there")
	at := raft.ServerAddress(there.Addr().String())
	answering := NewNetwork(NetworkOptions{Endpoint: there, Group: 3, Address: at})
	defer answering.Close()
	stop := make(chan struct{})
	var answers sync.WaitGroup
	defer answers.Wait()
	defer close(stop)
	answers.Go(func() {
		for {
			select {
			case rpc := <-answering.Consumer():
				refuse(rpc, nil)
			case <-stop:
				return
			}
		}
	})
	for _, resolve := range []func(raft.ServerID) raft.ServerAddress{
		nil,
		func(raft.ServerID) raft.ServerAddress { return "" },
		func(raft.ServerID) raft.ServerAddress { return at },
	} {
		n := NewNetwork(NetworkOptions{Endpoint: here, Group: 3, Address: raft.ServerAddress(here.Addr().String()), Resolve: resolve,
			Timeout: testTimeout})
		defer n.Close()
		send := func(id raft.ServerID, at raft.ServerAddress) (errs []error) {
			errs = append(errs, n.AppendEntries(id, at, &raft.AppendEntriesRequest{}, &raft.AppendEntriesResponse{}))
			errs = append(errs, n.RequestVote(id, at, &raft.RequestVoteRequest{}, &raft.RequestVoteResponse{}))
			errs = append(errs, n.RequestPreVote(id, at, &raft.RequestPreVoteRequest{}, &raft.RequestPreVoteResponse{}))
			errs = append(errs, n.TimeoutNow(id, at, &raft.TimeoutNowRequest{}, &raft.TimeoutNowResponse{}))
			errs = append(errs, n.InstallSnapshot(id, at, &raft.InstallSnapshotRequest{}, &raft.InstallSnapshotResponse{}, strings.NewReader("")))
			snapshots, err := DialSnapshots(here, 3, resolve)(t.Context(), id, at)
			if err == nil {
				err = snapshots.Close()
			}
			return append(errs, err)
		}
		snapshots := there.Serve(peer.Service{Kind: peer.Snapshot, Group: 3})
		for i, err := range send("there", PlaceAddress(at, "there")) {
			if err != nil {
				t.Errorf("message %d: %v", i, err)
			}
		}
		for _, address := range []raft.ServerAddress{at, PlaceAddress(at, "gone"), PlaceAddress(at, "there")} {
			for i, err := range send("gone", address) {
				if !errors.Is(err, peer.ErrOtherNode) {
					t.Errorf("message %d to %s: %v", i, address, err)
				}
			}
		}
		_ = snapshots.Close()
	}
}

// TestSoleVoterElectsItselfAtOnceOverTCP also checks that Prove completes synchronously. The hour-long timeouts show
// that the start waits for no election timeout.
func TestSoleVoterElectsItselfAtOnceOverTCP(t *testing.T) {
	f := newTCPCluster(t, 2, 1, longTimeouts)
	for group := range f.groups {
		n := f.groups[group][0].ready()
		if err := n.propose("x").wait(t); err != nil {
			t.Fatal(err)
		}
		v := make(proofResult, 1)
		after := n.group.Uptime()
		n.group.Prove(after, func(err error) { v <- err })
		v.wantImmediateSuccess(t)
		if n.group.Proven() < after {
			t.Fatal("leadership is not confirmed")
		}
	}
}

// wantImmediateSuccess checks that the confirmation had succeeded when Prove returned.
func (v proofResult) wantImmediateSuccess(t *testing.T) {
	t.Helper()
	if len(v) == 0 {
		t.Fatal("Prove did not complete synchronously")
	}
	v.wantResult(t, nil)
}

// BenchmarkProve measures concurrent leadership confirmations. Probes bypass the leader's main goroutine and its disk.
func BenchmarkProve(b *testing.B) {
	for _, size := range []int{1, 3} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			f := newTCPCluster(b, 1, size, Timeouts{})
			g := f.leader(0).group
			b.ReportAllocs()
			b.RunParallel(func(pb *testing.PB) {
				done := make(chan error, 1)
				for pb.Next() {
					g.Prove(g.Uptime(), func(err error) { done <- err })
					if err := <-done; err != nil {
						b.Error(err)
					}
				}
			})
		})
	}
}

func BenchmarkProven(b *testing.B) {
	for _, size := range []int{1, 3} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			f := newTCPCluster(b, 1, size, Timeouts{})
			g := f.leader(0).group
			b.ReportAllocs()
			for b.Loop() {
				g.Proven()
			}
		})
	}
}

// BenchmarkProposeOverSockets commits entries on three voters over TCP, which includes the sentry's overhead.
func BenchmarkProposeOverSockets(b *testing.B) {
	n := newTCPCluster(b, 1, 3, Timeouts{}).leader(0)
	b.ReportAllocs()
	for b.Loop() {
		if err := n.propose("x").wait(b); err != nil {
			b.Fatal(err)
		}
	}
}

// TestResponsesDoNotAliasLocalAddress checks that the result of EncodePeer shares no memory with the
// replica's address. Raft decodes responses in place, which would change the address, misattribute a vote and allow two
// leaders in a term.
func TestResponsesDoNotAliasLocalAddress(t *testing.T) {
	n := NewNetwork(NetworkOptions{Endpoint: endpoint(t, "a"), Address: "10.0.0.1:7000"})
	t.Cleanup(func() { _ = n.Close() })
	encoded := n.EncodePeer("a", "10.0.0.1:7000")
	encoded[7] = '9'
	if got := string(n.EncodePeer("a", "10.0.0.1:7000")); got != "10.0.0.1:7000" {
		t.Errorf("the address has become %s", got)
	}
}
