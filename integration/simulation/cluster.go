package simulation

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/server"
	"github.com/larder-db/larder/server/config"
)

const (
	clientPort, peerPort, adminPort = 6379, 16379, 7379
	secret                          = "simulated"
	clientIP                        = "127.1.0.250" // where clients are

	// recoveryTimeout bounds how long a healed cluster may take until it is whole, in simulated time.
	recoveryTimeout = 2 * time.Minute
	commandTimeout  = 10 * time.Second
	restartDelay    = 500 * time.Millisecond

	// segmentSize is less than log-segment-size allows. So faults meet logs that begin a new segment, and a sync is cheap: it copies the whole file.
	segmentSize = 64 << 10
)

// Cluster is a number of servers in this process. It is a history.System.
type Cluster struct {
	Net     *Network
	Members []*Node
	latency *latencies
	shards  int // 1: every node serves all clients; more: clients are redirected

	leaseReads bool  // the servers run with lease-reads yes
	damaged    *Node // the only node whose files may be damaged, or nil

	clients  *Host
	mu       sync.Mutex
	failures []error  // that no plan has made
	paused   []string // moves and migrations that are to go on (resumePending)
}

// Node is a machine with a data folder. At most one server runs on it.
type Node struct {
	cluster    *Cluster
	index      int
	ip         string
	dir        string
	disk       *disk       // of the next process, or of the one that runs
	joinVia    *Node       // by way of which it joins; nil: it is the first one
	generation int         // how often it began anew, with an empty disk
	leaving    atomic.Bool // it is being removed, and may end by itself
	output     logBuffer
	extraArgs  []string // arguments of its servers
	leaseClock driftingClock
	suspension suspension

	up      bool     // a server runs, or is about to
	process *process // the latest
}

// process is one run of a server.
type process struct {
	node *Node
	host *Host
	disk *disk
	stop context.CancelFunc // asks it to stop
	done chan struct{}

	outOfSpace atomic.Bool // it has ended by itself for a cause in outOfSpaceExit
	lostLog    atomic.Bool // it has ended because its log is unreadable
}

// newCluster prepares machines with folders below dir. No server runs yet.
func newCluster(seed uint64, count, shards int, dir string) *Cluster {
	n := NewNetwork(seed)
	c := &Cluster{Net: n, clients: n.Host(clientIP), latency: newLatencies(seed), shards: shards}
	for i := range count {
		ip := fmt.Sprintf("127.1.0.%d", i+1)
		c.Members = append(c.Members, &Node{cluster: c, index: i, ip: ip, dir: filepath.Join(dir, ip), disk: newDisk(vfs.NewCrashableMem(), c.latency)})
		if i > 0 {
			c.Members[i].joinVia = c.Members[0]
		}
	}
	return c
}

// NodeCount implements history.System.
func (c *Cluster) NodeCount() int { return len(c.Members) }

// NodeIndex implements history.System.
func (c *Cluster) NodeIndex(addr string) int {
	for i, n := range c.Members {
		if n.addr(clientPort) == addr {
			return i
		}
	}
	return -1
}

// Dial implements history.System.
func (c *Cluster) Dial(node int) (history.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	conn, err := c.clients.DialContext(ctx, "tcp", c.Members[node].addr(clientPort))
	if err != nil {
		return nil, err
	}
	return nodes.NewConn(conn), nil
}

// fail notes what no plan has made.
func (c *Cluster) fail(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failures = append(c.failures, err)
}

// Err is what went wrong with the servers beside their answers.
func (c *Cluster) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return errors.Join(c.failures...)
}

func (n *Node) addr(port int) string { return net.JoinHostPort(n.ip, strconv.Itoa(port)) }

func (n *Node) name() string { return "n" + strconv.Itoa(n.index+1) }

// arguments are the server's. Its parts are small, so that checkpoints and snapshots come often and opening is cheap.
func (n *Node) arguments() []string {
	args := []string{"--dir", n.dataDir(), "--bind", n.ip, "--port", strconv.Itoa(clientPort), "--protected-mode", "no", "--save", "",
		"--cluster-port", strconv.Itoa(peerPort), "--cluster-secret", secret, "--replicas", strconv.Itoa(n.cluster.replicas()), "--replace-after", "5",
		"--admin-bind", n.ip, "--admin-port", strconv.Itoa(adminPort), "--admin-token", secret, "--enable-debug-command", "yes",
		"--maxmemory", "64mb", "--io-threads", "2", "--checkpoint-log-bytes", "4mb", "--appendfsync", "always"}
	if n.joinVia != nil {
		args = append(args, "--cluster-join", n.joinVia.addr(clientPort))
	}
	if n.cluster.shards > 1 {
		args = append(args, "--cluster-enabled", "yes", "--shards", strconv.Itoa(n.cluster.shards))
	}
	if n.cluster.leaseReads {
		args = append(args, "--lease-reads", "yes")
	}
	return append(args, n.extraArgs...)
}

// replicas is how many a shard has.
func (c *Cluster) replicas() int { return min(len(c.Members), 3) }

// Start starts a server, unless one runs, as soon as the one before it has ended. It does not wait for that, nor until clients are served.
func (n *Node) Start() {
	if n.up {
		return
	}
	ctx, stop := context.WithCancel(context.Background())
	previous, p := n.process, &process{node: n, host: n.cluster.Net.Host(n.ip), disk: n.disk, stop: stop, done: make(chan struct{})}
	n.up, n.process = true, p
	go func() {
		defer close(p.done)
		if previous != nil {
			<-previous.done
		}
		if ctx.Err() == nil {
			p.run(ctx)
		}
	}()
}

// run serves until ctx ends.
func (p *process) run(ctx context.Context) {
	n := p.node
	srv, err := p.start(ctx)
	for ; err != nil && ctx.Err() == nil; srv, err = p.start(ctx) { // as a service manager would
		if !p.disk.isFaulty() {
			n.cluster.fail(fmt.Errorf("%s does not start: %w", n.name(), err))
			return
		}
		fmt.Fprintf(&n.output, "does not start: %v\n", err)
		time.Sleep(restartDelay)
	}
	if err != nil {
		return
	}
	p.disk.inUse.Store(true)
	<-ctx.Done()
	p.disk.inUse.Store(false)
	srv.Stop(false)
	if err := srv.Wait(); err != nil {
		fmt.Fprintf(&n.output, "stopped: %v\n", err)
	}
}

func (p *process) start(ctx context.Context) (*server.Server, error) {
	c, _, err := config.Load(config.Options{Version: server.Version, Args: p.node.arguments(), Memory: 4 << 30})
	if err != nil {
		return nil, err
	}
	c.Load().LogSegmentSize = segmentSize // no server reads the values yet
	return server.StartWith(ctx, c, slog.New(suspendedLog{Handler: slog.NewTextHandler(&p.node.output, nil), suspension: &p.node.suspension}),
		server.Options{Network: p.host, Files: p.disk, Exit: p.exit, Late: p.node.late, LeaseClock: p.node.leaseClock.now,
			OneOfMany: true, SmallFiles: true})
}

// exit is called where the server would end its process.
func (p *process) exit(status int) {
	p.host.Kill()
	if said := p.node.output.String(); outOfSpaceExit.MatchString(said[max(strings.LastIndex(said, "exiting after a fatal error"), 0):]) {
		p.outOfSpace.Store(true)
	}
	p.lostLog.Store(nodes.ExitedOnUnreadableLog(p.node.output.String()))
	if p.disk.isFaulty() || p.lostLog.Load() || status == server.ExitRemoved && p.node.leaving.Load() {
		return // as it has to
	}
	p.node.cluster.fail(fmt.Errorf("%s has ended by itself with status %d", p.node.name(), status))
}

// Stop stops the server as an operator would, and waits for it.
func (n *Node) Stop() {
	if !n.up {
		return
	}
	n.up = false
	n.process.stop()
	<-n.process.done
}

// Kill ends the server at once, as far as anybody else can tell. Its writes stay.
func (n *Node) Kill() { n.crash(100, 0) }

// crash ends the server, and leaves so much of what it has not synced on the disk, in percent. Which parts, the seed decides.
func (n *Node) crash(kept int, seed uint64) {
	if !n.up {
		return
	}
	n.up = false
	n.process.host.Kill() // before the disk is copied: what anybody was told is there
	n.disk = n.disk.afterCrash(kept, seed)
	n.process.stop()
}

// Command asks the node. It may be down.
func (n *Node) Command(args ...string) (nodes.Reply, error) {
	conn, err := n.cluster.Dial(n.index)
	if err != nil {
		return nodes.Reply{}, err
	}
	defer func() { _ = conn.Close() }()
	replies, err := conn.Do(commandTimeout, args)
	if err != nil {
		return nodes.Reply{}, err
	}
	if replies[0].IsError() {
		return nodes.Reply{}, errors.New(replies[0].Text)
	}
	return replies[0], nil
}

// IsLeader says whether the node leads the shard.
func (n *Node) IsLeader() bool {
	role, err := n.Command("ROLE")
	return err == nil && len(role.Elements) > 0 && role.Elements[0].Text == "master"
}

// admin returns the administrators' API of a node, and what ends its connections.
func (n *Node) admin() (api *cluster.AdminClient, closeIdle func()) {
	transport := &http.Transport{DialContext: n.cluster.clients.DialContext, DisableKeepAlives: true}
	return &cluster.AdminClient{Address: n.addr(adminPort), Token: secret, HTTP: &http.Client{Transport: transport}}, transport.CloseIdleConnections
}

// checkHealthy returns nil if each group has its voters, all of them answer, and nothing is under way.
func (c *Cluster) checkHealthy() error {
	for _, n := range c.Members {
		if _, err := n.Command("PING"); err != nil {
			return fmt.Errorf("%s: %w", n.name(), err)
		}
	}
	r, err := c.Members[0].status()
	if err != nil {
		return err
	}
	want := c.replicas() - 1 + c.replicas()%2 // of two, one votes
	for _, g := range r.Groups {
		voters := 0
		for _, v := range g.Replicas {
			if v.Votes() && !v.Answers {
				return fmt.Errorf("%s, which votes in group %d, does not answer", v.Node, g.Group)
			}
			if v.Damage != "" {
				return fmt.Errorf("%s is damaged in group %d: %s; %s", v.Node, g.Group, v.Damage, v.RepairFailure)
			}
			if v.Votes() {
				voters++
			}
		}
		if voters < want {
			return fmt.Errorf("group %d has %d voters", g.Group, voters)
		}
	}
	if len(r.Groups) != c.shards+1 || !r.Settled {
		return fmt.Errorf("%d groups, settled: %t", len(r.Groups), r.Settled)
	}
	return nil
}

// AwaitHealthy waits until the cluster is whole.
func (c *Cluster) AwaitHealthy() error {
	return eventually("the cluster is not whole", func() error {
		c.resumePending()
		c.restartExited()
		return c.checkHealthy()
	})
}

// awaitSameData waits until the nodes' replicas of each shard hold the same. Nobody may write meanwhile.
func awaitSameData(members []*Node) error {
	return eventually("the replicas do not hold the same", func() error {
		first := map[string]string{}
		for _, n := range members {
			r, err := n.Command("DEBUG", "LARDER-DIGESTS")
			if err != nil {
				return err
			}
			for i := 0; i+1 < len(r.Elements); i += 2 {
				shard, digest := r.Elements[i].Text, r.Elements[i+1].Text
				if first[shard] == "" {
					first[shard] = digest
				}
				if digest != first[shard] {
					return fmt.Errorf("of shard %s %s has %s, others %s", shard, n.name(), digest, first[shard])
				}
			}
		}
		return nil
	})
}

func eventually(failure string, check func() error) error {
	for deadline := time.Now().Add(recoveryTimeout); ; time.Sleep(100 * time.Millisecond) {
		err := check()
		if err == nil {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("%s after %v: %w", failure, recoveryTimeout, err)
		}
	}
}

// close ends all servers.
func (c *Cluster) close() {
	for _, n := range c.Members {
		if n.process != nil {
			n.process.stop()
		}
	}
	for _, n := range c.Members {
		if n.process != nil {
			<-n.process.done
		}
	}
}

// logBuffer keeps the latest of what a node's servers have logged.
type logBuffer struct {
	mu   sync.Mutex
	text []byte
}

const maxLogBytes = 1 << 20

// Write implements io.Writer.
func (s *logBuffer) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.text = append(s.text, b...)
	if len(s.text) > 2*maxLogBytes {
		s.text = append([]byte(nil), s.text[len(s.text)-maxLogBytes:]...)
	}
	return len(b), nil
}

// String returns it.
func (s *logBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return string(s.text)
}
