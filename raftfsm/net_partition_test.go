package raftfsm

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
)

var errUnreachable = errors.New("the network is down")

// network connects replicas in memory and injects faults between them.
type network struct {
	mu      sync.Mutex
	cut     map[raft.ServerAddress]bool
	hold    raft.ServerAddress // the replica whose outgoing entries are blocked
	deliver bool               // if set, the entries are delivered and only the responses are blocked
	release chan struct{}
	nodes   map[raft.ServerAddress]*node
	// packetLoss, if set, decides for each request whether it or its response is lost.
	packetLoss func() (lost, answerLost bool)
}

// dial is a SnapshotDialer: it connects to a replica over a pipe.
func (n *network) dial(from raft.ServerAddress) SnapshotDialer {
	return func(_ context.Context, _ raft.ServerID, to raft.ServerAddress) (io.ReadWriteCloser, error) {
		n.mu.Lock()
		defer n.mu.Unlock()
		if n.cut[from] || n.cut[to] {
			return nil, errUnreachable
		}
		group := n.nodes[to].dialed.Load()
		if group == nil {
			return nil, errUnreachable
		}
		here, there := net.Pipe()
		go group.ServeSnapshot(there)
		return here, nil
	}
}

// received copies a request, as a network does. The receiver changes it, and Raft's in-memory transport passes the sender's own.
func received(q *raft.AppendEntriesRequest) *raft.AppendEntriesRequest { return new(*q) }

// faultyTransport is one replica's connection to a network. Without withLinks, all entries go through AppendEntries.
type faultyTransport struct {
	*raft.InmemTransport
	net *network
}

func (w *faultyTransport) faults() *faultyTransport { return w }

func (w *faultyTransport) isCut(to raft.ServerAddress) bool {
	w.net.mu.Lock()
	defer w.net.mu.Unlock()
	return w.net.cut[to] || w.net.cut[w.LocalAddr()]
}

// sendLossy calls send, subject to the network's partitions and packet loss.
func (w *faultyTransport) sendLossy(to raft.ServerAddress, send func() error) error {
	lost, answerLost := false, false
	w.net.mu.Lock()
	packetLoss := w.net.packetLoss
	w.net.mu.Unlock()
	if packetLoss != nil {
		lost, answerLost = packetLoss()
	}
	if lost || w.isCut(to) {
		return errUnreachable
	}
	if err := send(); err != nil || !answerLost {
		return err
	}
	return errUnreachable
}

func (w *faultyTransport) AppendEntries(id raft.ServerID, to raft.ServerAddress, q *raft.AppendEntriesRequest,
	a *raft.AppendEntriesResponse) error {
	if w.isCut(to) {
		return errUnreachable
	}
	w.net.mu.Lock()
	held, deliver, release := w.net.hold == w.LocalAddr() && len(q.Entries) > 0, w.net.deliver, w.net.release
	w.net.mu.Unlock()
	if !held {
		return w.sendLossy(to, func() error { return w.InmemTransport.AppendEntries(id, to, received(q), a) })
	}
	if deliver {
		_ = w.InmemTransport.AppendEntries(id, to, received(q), a)
	}
	<-release
	return errUnreachable
}

func (w *faultyTransport) RequestVote(id raft.ServerID, to raft.ServerAddress, q *raft.RequestVoteRequest,
	a *raft.RequestVoteResponse) error {
	return w.sendLossy(to, func() error { return w.InmemTransport.RequestVote(id, to, q, a) })
}

func (w *faultyTransport) RequestPreVote(id raft.ServerID, to raft.ServerAddress, q *raft.RequestPreVoteRequest,
	a *raft.RequestPreVoteResponse) error {
	return w.sendLossy(to, func() error { return w.InmemTransport.RequestPreVote(id, to, q, a) })
}

func (n *network) holdEntriesOf(who raft.ServerAddress, deliver bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hold, n.deliver, n.release = who, deliver, make(chan struct{})
}

func (n *network) isolate(who raft.ServerAddress) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut[who] = true
}

func (n *network) heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.cut)
	n.hold = ""
	if n.release != nil {
		close(n.release)
		n.release = nil
	}
}

// stableLeader lengthens the timeouts so that a busy machine causes no leader change.
func stableLeader(n *node) {
	n.opts.Timeouts.Heartbeat, n.opts.Timeouts.Lease = time.Second, time.Second
}

// threeVoters opens a group of three and returns its leader and followers. Each change function is applied to every
// node before it is opened.
func threeVoters(t *testing.T, change ...func(n *node)) (net *network, leader *node, others []*node) {
	net = &network{cut: make(map[raft.ServerAddress]bool), nodes: make(map[raft.ServerAddress]*node)}
	var servers []raft.Server
	var nodes []*node
	var wires []*faultyTransport
	for _, id := range []string{"a", "b", "c"} {
		servers = append(servers, raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(id)})
		_, inner := raft.NewInmemTransportWithTimeout(raft.ServerAddress(id), time.Second)
		wires = append(wires, &faultyTransport{inner, net})
	}
	for i, s := range servers {
		for _, w := range wires {
			wires[i].Connect(w.LocalAddr(), w.InmemTransport)
		}
		n := newNode(t, string(s.ID))
		n.opts.Opening = uint64(1000 * (i + 1))
		n.opts.Bootstrap = servers
		n.opts.Timeouts = shortTimeouts
		n.opts.Timeouts.Stuck = time.Hour // the reaper watches futures only after the loss of leadership
		n.opts.Transport = wires[i]
		n.opts.DialSnapshot = net.dial(s.Address)
		for _, f := range change {
			f(n)
		}
		n.open()
		nodes = append(nodes, n)
		net.mu.Lock()
		net.nodes[s.Address] = n
		net.mu.Unlock()
	}
	t.Cleanup(func() {
		for _, n := range nodes {
			n.close()
		}
	})
	eventually(t, "a leader", func() bool {
		i := slices.IndexFunc(nodes, func(n *node) bool { return n.group.CanRead() })
		if i >= 0 {
			leader = nodes[i]
			others = append(slices.Clone(nodes[:i]), nodes[i+1:]...)
		}
		return i >= 0
	})
	return net, leader, others
}

// proposeThenIsolate proposes a write on a leader whose replication is blocked, then partitions that leader. If deliver
// is set, the followers store the entry. It retries if a slow machine causes an early leader change.
func proposeThenIsolate(t *testing.T, deliver bool) (net *network, leader *node, others []*node, o *outcome) {
	t.Helper()
	for {
		net, leader, others = threeVoters(t)
		net.holdEntriesOf(raft.ServerAddress(leader.opts.ID), deliver)
		o = leader.propose("doubtful")
		eventually(t, "the entry is stored, or refused", func() bool {
			return o.doneCalls.Load() > 0 || leader.logContains("doubtful") &&
				(!deliver || others[0].logContains("doubtful") && others[1].logContains("doubtful"))
		})
		if o.doneCalls.Load() == 0 {
			net.isolate(raft.ServerAddress(leader.opts.ID))
			return net, leader, others, o
		}
		net.heal()
	}
}

// endsWithCommand reports whether the last argument in an entry ends with the given text.
func endsWithCommand(entry []byte, command string) bool {
	_, commands, _ := engine.DecodeHeader(entry) // it returns no commands for other entries
	return strings.HasSuffix(string(commands), command)
}

// logContains reports whether the node's log holds an entry with the command.
func (n *node) logContains(command string) bool {
	first, _ := n.log.FirstIndex()
	last, _ := n.log.LastIndex()
	for i := first; i <= last; i++ {
		var l raft.Log
		if n.log.GetLog(i, &l) == nil && l.Type == raft.LogCommand && endsWithCommand(l.Data, command) {
			return true
		}
	}
	return false
}

func (n *node) stateIs(state ...string) func() bool {
	return func() bool { return slices.Equal(n.engine.commands(), state) }
}

// TestIndeterminateProposalIsCommittedByNextLeader checks that a replicated proposal fails with ErrIndeterminate when
// its leader is partitioned, and is later applied on all replicas without its batch.
func TestIndeterminateProposalIsCommittedByNextLeader(t *testing.T) {
	synctest.Test(t, testIndeterminateProposalIsCommittedByNextLeader)
}

func testIndeterminateProposalIsCommittedByNextLeader(t *testing.T) {
	net, leader, others, o := proposeThenIsolate(t, true)
	if err := o.wait(t); !errors.Is(err, ErrIndeterminate) || !errors.Is(err, raft.ErrLeadershipLost) {
		t.Fatal(err)
	}
	if leader.group.CanRead() {
		t.Fatal("a partitioned leader still serves")
	}
	for _, n := range others {
		eventually(t, "the others commit it", n.stateIs("doubtful"))
	}
	net.heal()
	eventually(t, "the old leader applies it", leader.stateIs("doubtful"))
	for _, c := range leader.engine.appliedCalls() {
		if c.withBatch {
			t.Fatal("the entry was applied with a batch that had already been returned")
		}
	}
	o.checkDoneOnce(t)
}

// TestIndeterminateProposalIsDiscardedByNextLeader checks that an unreplicated proposal fails with ErrIndeterminate
// when its leader is partitioned, and is never applied.
func TestIndeterminateProposalIsDiscardedByNextLeader(t *testing.T) {
	synctest.Test(t, testIndeterminateProposalIsDiscardedByNextLeader)
}

func testIndeterminateProposalIsDiscardedByNextLeader(t *testing.T) {
	net, leader, others, o := proposeThenIsolate(t, false)
	if err := o.wait(t); !errors.Is(err, ErrIndeterminate) {
		t.Fatal(err)
	}
	refused := leader.propose("elsewhere")
	if err := refused.wait(t); !errors.Is(err, ErrNotLeader) {
		t.Fatal(err)
	}
	var certain *outcome
	eventually(t, "the remaining voters commit a write", func() bool {
		for _, n := range others {
			if n.group.CanRead() {
				certain = n.propose("certain")
				return certain.wait(t) == nil
			}
		}
		return false
	})
	net.heal()
	eventually(t, "the old leader follows", func() bool {
		return slices.Contains(leader.engine.commands(), "certain") && !leader.logContains("doubtful")
	})
	for _, n := range append(others, leader) {
		eventually(t, "all agree", n.stateIs(others[0].engine.commands()...))
		if slices.Contains(n.engine.commands(), "doubtful") || slices.Contains(n.engine.commands(), "elsewhere") {
			t.Fatal(n.engine.commands())
		}
	}
	o.checkDoneOnce(t)
	refused.checkDoneOnce(t)
}
