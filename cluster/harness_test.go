package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/cluster/agent"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/raftfsm"
)

// testNetwork connects test nodes in memory.
type testNetwork struct {
	t  *testing.T
	mu sync.Mutex
	// byAddress maps peer addresses to nodes.
	byAddress  map[string]*testNode
	transports map[string]*raft.InmemTransport // by group and node
	// backups, if set, returns a node's implementation of Backups.
	backups func(*testNode) control.Backups
}

// unresponsiveNodes implements Options.Silent. It returns no nodes, and whether this node leads the meta group.
func (n *testNode) unresponsiveNodes() ([]metadata.NodeID, bool) {
	m := n.meta.Load()
	return nil, m != nil && m.Leads()
}

// testNode is a minimal server: it opens the replicas that the metadata assigns to it.
type testNode struct {
	w          *testNetwork
	self       metadata.Node
	log        *aof.Log
	stable     *raftfsm.StableFile
	local      *control.Server
	server     *http.Server
	listener   *pipeListener
	client     *control.Client
	meta       atomic.Pointer[control.Meta]
	agent      *agent.Agent
	isolated   atomic.Bool // disconnected from all other nodes
	transports []*raft.InmemTransport

	serving sync.WaitGroup
	closed  <-chan struct{}
	stop    context.CancelFunc // closes closed

	mu       sync.Mutex
	replicas map[uint32]*testReplica
	conns    []net.Conn
}

type testReplica struct {
	*raftfsm.Group
	engine *engine.Engine
}

// pipeListener accepts in-memory connections.
type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func newPipeListener() *pipeListener {
	return &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// dial connects to the listener, whatever the address.
func (l *pipeListener) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	here, there := net.Pipe()
	select {
	case l.conns <- there:
		return here, nil
	case <-l.closed:
		return nil, errUnreachable
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (l *pipeListener) Close() error   { l.once.Do(func() { close(l.closed) }); return nil }
func (l *pipeListener) Addr() net.Addr { return &net.UnixAddr{} }

var errUnreachable = errors.New("node is unreachable")

func (w *testNetwork) dial(from *testNode) control.Dial {
	return func(ctx context.Context, address string) (net.Conn, error) {
		w.mu.Lock()
		n := w.byAddress[address]
		w.mu.Unlock()
		if n == nil || n.isolated.Load() || from.isolated.Load() {
			return nil, errUnreachable
		}
		here, there := net.Pipe()
		select {
		case n.listener.conns <- there:
			n.trackConn(there)
			from.trackConn(here)
			return here, nil
		case <-n.listener.closed:
			return nil, errUnreachable
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// trackConn records a connection, so that isolate can close it.
func (n *testNode) trackConn(c net.Conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.conns = append(n.conns, c)
}

// inSimulatedTime runs a test under synctest, whose clock advances only when all goroutines are blocked. The test must stop all its
// goroutines, and none may block on a real socket.
func inSimulatedTime(t *testing.T, test func(t *testing.T, w *testNetwork)) {
	synctest.Test(t, func(t *testing.T) { test(t, newTestNetwork(t)) })
}

func newTestNetwork(t *testing.T) *testNetwork {
	return &testNetwork{t: t, byAddress: map[string]*testNode{}, transports: map[string]*raft.InmemTransport{}}
}

var counter atomic.Uint64

func (w *testNetwork) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// startCluster starts a cluster of size nodes, with a replication factor of three.
func (w *testNetwork) startCluster(shards, size int) (nodes []*testNode) {
	for i := range size {
		nodes = append(nodes, w.start(clustertest.Node(i+1, "")))
	}
	nodes[0].bootstrap(shards, 3)
	for _, n := range nodes[1:] {
		n.join(nodes[0])
	}
	return nodes
}

// start starts a node that listens but is not yet a member of a cluster.
func (w *testNetwork) start(self metadata.Node) *testNode {
	n := &testNode{w: w, self: self, replicas: map[uint32]*testReplica{}}
	ctx, stop := context.WithCancel(context.Background())
	n.closed, n.stop = ctx.Done(), stop
	n.listener = newPipeListener()
	n.client = control.NewClient(w.dial(n))
	var err error
	dir := w.t.TempDir()
	n.log, err = aof.Open(aof.Options{Dir: filepath.Join(dir, "log"), Policy: aof.No, SegmentSize: 1 << 20, Logger: slog.New(slog.DiscardHandler)})
	w.check(err)
	n.stable, err = raftfsm.OpenStable(filepath.Join(dir, "raft.db"))
	w.check(err)
	o := idleControl(self.ID)
	o.Meta, o.Replicas, o.Log, o.Markable, o.Silent = n.meta.Load, n.openReplicas, n.shardLog, n.markable, n.unresponsiveNodes
	if w.backups != nil {
		o.Backups = w.backups(n)
	}
	n.local = control.NewServer(o)
	n.server = &http.Server{Handler: n.local.Handler()}
	go func() { _ = n.server.Serve(n.listener) }()
	w.mu.Lock()
	old := w.byAddress[self.Peer]
	w.byAddress[self.Peer] = n
	w.mu.Unlock()
	if old != nil {
		old.isolate()
	}
	w.t.Cleanup(n.close)
	return n
}

func (n *testNode) openReplicas() map[uint32]control.Replica {
	n.mu.Lock()
	defer n.mu.Unlock()
	m := map[uint32]control.Replica{}
	for g, r := range n.replicas {
		m[g] = r.Group
	}
	return m
}

// shardLog returns the log of a shard if the node leads it, or nil.
func (n *testNode) shardLog(shard uint32) control.ShardLog {
	n.mu.Lock()
	defer n.mu.Unlock()
	if r := n.replicas[shard]; r != nil && r.CanRead() {
		return control.GroupLog{Group: r.Group, Loop: 1 << 18}
	}
	return nil
}

// markable returns the node's replica of a shard for creating restore points, or nil.
func (n *testNode) markable(shard uint32) *control.Markable {
	n.mu.Lock()
	defer n.mu.Unlock()
	if r := n.replicas[shard]; r != nil {
		return &control.Markable{Group: delayedGroup{r.Group, time.Duration(shard) * 10 * time.Millisecond}, Slots: r.engine.Keys().Slots, Loop: 1 << 19}
	}
	return nil
}

// delayedGroup delays restore points, so that clients would write between those of two shards if writes were not held.
type delayedGroup struct {
	*raftfsm.Group
	delay time.Duration
}

func (g delayedGroup) Mark(ctx context.Context, h raftfsm.Hold, loop uint32, at func()) (index, term uint64, err error) {
	time.Sleep(g.delay)
	return g.Group.Mark(ctx, h, loop, at)
}

// open opens a replica. If bootstrap is set, the replica bootstraps its Raft group.
func (n *testNode) open(group uint32, bootstrap bool) *testReplica {
	n.mu.Lock()
	defer n.mu.Unlock()
	if r := n.replicas[group]; r != nil {
		return r
	}
	e, err := engine.Open(engine.Options{
		Store:   store.Options{FS: vfs.NewMem(), Dir: "store"},
		Random:  func() uint64 { return 42 }, // slots move between shards of one seed
		Reserve: 64 << 20,
		Logger:  slog.New(slog.DiscardHandler),
	})
	n.w.check(err)
	o := raftfsm.Options{
		ID:        raft.ServerID(n.self.ID),
		Group:     group,
		Opening:   counter.Add(1),
		Engine:    raftfsm.ForEngine(e, "test", group),
		Log:       n.log.Shard(uint64(group)),
		Stable:    n.stable.Group(group),
		Transport: n.w.newTransport(n, group),
		Sync:      n.log.Sync,
		Clock:     time.Now,
		Random:    func() uint64 { return counter.Add(1) },
		Fatal:     func(err error) { n.w.t.Error(err) },
		Timeouts:  raftfsm.Timeouts{Heartbeat: 300 * time.Millisecond, Lease: 300 * time.Millisecond},
	}
	if bootstrap {
		o.Bootstrap = []raft.Server{{ID: o.ID, Address: raft.ServerAddress(n.self.Peer)}}
	}
	g, err := raftfsm.Open(o)
	n.w.check(err)
	r := &testReplica{g, e}
	n.replicas[group] = r
	return r
}

// newTransport creates a node's transport for a group, connected to those of the other nodes.
func (w *testNetwork) newTransport(n *testNode, group uint32) raftfsm.Transport {
	w.mu.Lock()
	defer w.mu.Unlock()
	_, inner := raft.NewInmemTransportWithTimeout(raft.ServerAddress(n.self.Peer), time.Second)
	prefix := fmt.Sprint(group, "/")
	for key, other := range w.transports {
		if len(key) > len(prefix) && key[:len(prefix)] == prefix {
			inner.Connect(other.LocalAddr(), other)
			other.Connect(inner.LocalAddr(), inner)
		}
	}
	w.transports[prefix+string(n.self.ID)] = inner
	n.transports = append(n.transports, inner)
	return inner
}

// bootstrap creates a cluster with this node as its only member.
func (n *testNode) bootstrap(shards, replicas int) {
	d, err := metadata.Found(clustertest.ClusterID, 7, n.self, shards, replicas)
	n.w.check(err)
	r := n.open(metadata.MetaGroup, true)
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	n.w.check(r.WaitReady(ctx))
	n.startAgent(r)
	n.w.check(n.meta.Load().Found(ctx, d))
}

// join adds the node to the cluster of member.
func (n *testNode) join(member *testNode) {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	d, err := n.client.Join(ctx, member.self.Peer, "", n.self)
	n.w.check(err)
	if d.ClusterID != clustertest.ClusterID || d.Node(n.self.ID) == nil {
		n.w.t.Fatalf("joined %+v", d)
	}
	n.startAgent(n.open(metadata.MetaGroup, false))
}

// startAgent opens the metadata, and starts the agent and the goroutine that opens replicas.
func (n *testNode) startAgent(r *testReplica) {
	m, err := control.OpenMeta(control.MetaOptions{Self: n.self.ID, Group: r.Group, Engine: r.engine, Client: n.client, Loop: 1 << 17})
	n.w.check(err)
	n.meta.Store(m)
	n.agent, err = agent.Start(agent.Options{
		Self: n.self.ID, Meta: m, Client: n.client, Replicas: n.openReplicas, Clock: time.Now,
		Planner: plan.Planner{ReplaceAfter: 1500 * time.Millisecond, Seen: time.Second},
		Tick:    20 * time.Millisecond, Call: 500 * time.Millisecond, Rest: 300 * time.Millisecond,
		Logger: slog.New(slog.NewTextHandler(n.w.t.Output(), nil)),
	})
	n.w.check(err)
	n.serving.Go(func() { n.serve(m) })
}

// serve opens the node's replicas whenever the metadata changes.
func (n *testNode) serve(m *control.Meta) {
	for {
		changed := m.Changed()
		if v := m.View(); v != nil {
			for _, s := range v.Metadata.Shards {
				n.openIfAssigned(m, s)
			}
		}
		select {
		case <-changed:
		case <-n.closed:
			return
		}
	}
}

func (n *testNode) openIfAssigned(m *control.Meta, s metadata.Shard) {
	voters, learners := m.View().Metadata.Desired(s.ID)
	for _, id := range append(voters, learners...) {
		if id != n.self.ID {
			continue
		}
		bootstrap := s.Founder == id && !s.Born
		if !bootstrap && !s.Born {
			return
		}
		n.open(s.ID, bootstrap)
		if bootstrap {
			ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
			_, err := m.Do(ctx, metadata.SetBorn{Shard: s.ID, Node: id})
			cancel()
			// Once the test has ended, nodes close one after the other, and the request may fail in any way.
			if err != nil && !errors.Is(err, raftfsm.ErrClosed) && n.w.t.Context().Err() == nil {
				n.w.t.Error(err)
			}
		}
	}
}

// isolate disconnects the node permanently.
func (n *testNode) isolate() {
	n.isolated.Store(true)
	n.mu.Lock()
	for _, c := range n.conns {
		_ = c.Close()
	}
	n.mu.Unlock()
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	for _, w := range n.transports {
		for _, other := range n.w.transports {
			if other != w {
				other.Disconnect(w.LocalAddr())
				w.Disconnect(other.LocalAddr())
			}
		}
	}
}

func (n *testNode) close() {
	if m := n.meta.Load(); m != nil {
		m.Close()
	}
	n.stop()
	n.serving.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	n.mu.Lock()
	var replicas []*testReplica
	for _, r := range n.replicas {
		replicas = append(replicas, r)
	}
	n.mu.Unlock()
	for _, r := range replicas {
		_ = r.Close(ctx) // may time out on a leader whose followers are closed
	}
	if n.agent != nil {
		n.agent.Close()
	}
	_ = n.server.Close()
	n.client.Close()
	for _, r := range replicas {
		_ = r.engine.Close()
	}
	_ = n.stable.Close()
	_ = n.log.Close()
}

// waitTimeout bounds waits for events that must happen. Only a failing test reaches it.
const waitTimeout = 90 * time.Second

// eventually polls until cond holds, and fails the test after waitTimeout.
func (w *testNetwork) eventually(what string, cond func() bool) {
	w.t.Helper()
	for deadline := time.Now().Add(waitTimeout); !cond(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			w.t.Fatalf("timed out waiting until: %s", what)
		}
	}
}

// currentMetadata returns the node's current copy of the cluster metadata.
func (n *testNode) currentMetadata() *metadata.Cluster {
	if m := n.meta.Load(); m != nil && m.View() != nil {
		return m.View().Metadata
	}
	return &metadata.Cluster{}
}

// converged reports whether no move is in progress and every group's leader has the Raft configuration that the metadata specifies.
func (w *testNetwork) converged(nodes ...*testNode) bool {
	d := nodes[0].currentMetadata()
	if len(d.Moves) > 0 {
		return false
	}
	for group := range len(d.Shards) + 1 {
		ok := false
		for _, n := range nodes {
			r := n.openReplicas()[uint32(group)]
			if r == nil || !r.CanRead() {
				continue
			}
			v := plan.GroupView{Members: map[metadata.NodeID]bool{}}
			v.Voters, v.Learners = d.Desired(uint32(group))
			servers, _ := r.Configuration()
			for _, s := range servers {
				v.Members[metadata.NodeID(s.ID)] = s.Suffrage == raft.Voter
			}
			ok = v.Settled()
		}
		if !ok {
			return false
		}
	}
	return true
}
