package simulation

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/server"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
)

const (
	clientPort, peerPort, adminPort = 6379, 16379, 7379
	metricsPort                     = 9121
	secret                          = "simulated"
	clientIP                        = "127.1.0.250" // the address of all clients

	// recoveryTimeout limits how long a cluster may take to recover after a fault, in simulated time.
	recoveryTimeout = 2 * time.Minute
	commandTimeout  = 10 * time.Second
	pollInterval    = 100 * time.Millisecond
	restartDelay    = 500 * time.Millisecond

	// segmentSize is below the minimum of log-segment-size, so that faults often hit a segment switch. It also keeps syncs
	// cheap, which copy the whole file.
	segmentSize = 64 << 10
)

// Cluster is a set of servers in this process. It implements history.System.
type Cluster struct {
	Net     *Network
	Members []*Node
	latency *latencies
	shards  int // with more than one, the servers run in cluster mode

	voters          int  // per shard, if more than three
	leaseReads      bool // the servers run with lease-reads yes
	smallMigrations bool // see tuneMigrator
	longCommands    bool // commands can take time; see Node.prolongCommands

	lookupSeed  uint64       // if not 0, overwrites defer their lookups; see Node.lookupsHook
	lookupPolls atomic.Int64 // that have found deferred lookups

	hostNames     bool // the servers announce host names
	reshards      bool // the number of shards may change
	hasNodeLimit  bool // the servers run with maxdisk, or with overflow no
	slotAlignment int  // migrations move multiples of so many slots

	subnets         int      // the number of further subnets to which nodes have moved
	formerAddresses sync.Map // the indexes of those nodes, by their earlier client addresses

	damaged        *Node       // the only node whose files may be damaged, or nil
	severalDamaged atomic.Bool // any node's files may be damaged, but each record has an intact copy

	runHasFailed func() bool  // nil outside the swarm
	shrunkenAt   atomic.Int64 // when a volume was last shrunken, in Unix nanoseconds

	clients  *Host
	mu       sync.Mutex
	failures []error  // unexpected exits and failed recoveries
	paused   []string // API paths of the moves and migrations for resumePending
}

// Node is a machine with a data directory. At most one server runs on it.
type Node struct {
	cluster    *Cluster
	index      int
	ip         string
	ipChange   sync.Mutex // held while ip changes, and while a client reads it
	dir        string
	disk       *disk       // of the running process, or else of the next
	joinVia    *Node       // nil for the first node
	generation int         // the number of times that its disk was erased
	leaving    atomic.Bool // it is being removed, and may exit
	unwanted   atomic.Bool // it has a database of its own, and may exit
	output     logBuffer
	extraArgs  []string
	leaseClock driftingClock
	suspension suspension

	commandTime  atomic.Int64 // time.Duration that the next commands take together
	clockError   atomic.Int64 // time.Duration by which the next server's clock is ahead
	featureLevel atomic.Int32 // that the next server announces; 0 for this release's

	up      bool     // a server runs, or is about to
	process *process // the latest
}

// process is one run of a server.
type process struct {
	node *Node
	host *Host
	disk *disk
	stop context.CancelFunc // starts a graceful shutdown
	done chan struct{}

	config atomic.Pointer[config.Config] // nil until it is loaded

	savesAtStop atomic.Bool // its shutdown takes a checkpoint
	hasExited   atomic.Bool
	outOfSpace  atomic.Bool // it has exited with outOfSpaceExit
	metDamage   atomic.Bool // it has exited because its log is unreadable, or a write during DEBUG RELOAD needs damaged data

	realFiles realFiles
}

// newCluster creates machines with directories below dir, without starting their servers.
func newCluster(seed uint64, count, shards int, dir string) *Cluster {
	n := NewNetwork(seed)
	c := &Cluster{Net: n, clients: n.Host(clientIP), latency: newLatencies(seed), shards: shards, slotAlignment: 1}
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
	if i, moved := c.formerAddresses.Load(addr); moved { // a redirect names it until the new one is committed
		return i.(int)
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

// fail records a failure that no fault explains.
func (c *Cluster) fail(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failures = append(c.failures, err)
}

// Err returns the failures of the servers that clients do not see in replies.
func (c *Cluster) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return errors.Join(c.failures...)
}

func (n *Node) addr(port int) string { return net.JoinHostPort(n.host(), strconv.Itoa(port)) }

func (n *Node) name() string { return "n" + strconv.Itoa(n.index+1) }

// arguments returns the server's arguments. Its limits are small, so that checkpoints and snapshots are frequent and
// startup is cheap.
func (n *Node) arguments() []string {
	args := []string{"--dir", n.dataDir(), "--bind", n.ip, "--port", strconv.Itoa(clientPort), "--protected-mode", "no", "--save", "",
		"--cluster-port", strconv.Itoa(peerPort), "--cluster-secret", secret, "--replicas", strconv.Itoa(n.cluster.replicas()), "--replace-after", "5",
		"--admin-bind", n.ip, "--admin-port", strconv.Itoa(adminPort), "--admin-token", secret, "--enable-debug-command", "yes",
		"--metrics-port", strconv.Itoa(metricsPort),
		"--maxmemory", "64mb", "--io-threads", "2", "--checkpoint-log-bytes", "4mb", "--appendfsync", "always"}
	if n.joinVia != nil {
		args = append(args, "--cluster-join", n.joinVia.addr(clientPort))
	}
	if n.cluster.shards > 1 {
		args = append(args, "--cluster-enabled", "yes", "--shards", strconv.Itoa(n.cluster.shards))
	}
	if n.cluster.hostNames {
		args = append(args, "--cluster-announce-host", n.host())
	}
	if n.cluster.leaseReads {
		args = append(args, "--lease-reads", "yes")
	}
	return append(args, n.extraArgs...)
}

// replicas returns the number of replicas of each shard.
func (c *Cluster) replicas() int { return min(len(c.Members), max(c.voters, 3)) }

// Start starts a server as soon as the previous one has exited, unless one is running. It does not wait.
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
		if ctx.Err() == nil && p.realFiles.begin(n.dataDir(), p.disk) {
			p.run(ctx)
			if err := p.realFiles.end(); err != nil {
				n.cluster.fail(err)
			}
		}
	}()
}

// run serves until ctx ends.
func (p *process) run(ctx context.Context) {
	n := p.node
	srv, err := p.start(ctx)
	for ; err != nil && ctx.Err() == nil; srv, err = p.start(ctx) { // as a service manager would
		if !p.disk.isFaulty() {
			n.cluster.fail(fmt.Errorf("%s cannot start: %w", n.name(), err))
			return
		}
		fmt.Fprintf(&n.output, "cannot start: %v\n", err)
		time.Sleep(restartDelay)
	}
	if err != nil {
		return
	}
	p.disk.inUse.Store(true)
	<-ctx.Done()
	p.disk.inUse.Store(false)
	srv.Stop(p.savesAtStop.Load())
	if err := srv.Wait(); err != nil {
		fmt.Fprintf(&n.output, "stopped: %v\n", err)
	}
}

func (p *process) start(ctx context.Context) (*server.Server, error) {
	c, _, err := config.Load(config.Options{Version: node.Version, Args: p.node.arguments(), Memory: 4 << 30})
	if err != nil {
		return nil, err
	}
	c.Load().LogSegmentSize = segmentSize // no server is reading the configuration yet
	p.config.Store(c)
	return server.StartWith(ctx, c, slog.New(suspendedLog{Handler: slog.NewTextHandler(&p.node.output, nil), suspension: &p.node.suspension}),
		server.Options{Network: p.host, Files: p.disk, Exit: p.exit, Late: p.late, Paused: p.node.pauseHook(), ResolvesLookups: p.node.lookupsHook(), LeaseClock: p.node.leaseClock.now,
			ClockError: time.Duration(p.node.clockError.Load()), BootID: strconv.Itoa(p.disk.boots),
			FeatureLevel: int(p.node.featureLevel.Load()), OneOfMany: true, SmallFiles: true, TuneMigrator: p.node.cluster.tuneMigrator,
			WrapBucket: func(b backup.Bucket) backup.Bucket { return hostBucket{b, p.host} }})
}

// late is the server's server.Options.Late.
func (p *process) late(at node.Point) {
	if at == node.PointVote {
		p.disk.delayVote()
	}
	p.node.late(at)
}

// exit is called where a real server would exit its process. The simulated one runs on, so only the first call counts.
func (p *process) exit(status int) {
	if p.hasExited.Swap(true) {
		return
	}
	p.host.Kill()
	output := p.node.output.String()
	output = output[max(strings.LastIndex(output, "exiting after a fatal error"), 0):]
	p.outOfSpace.Store(outOfSpaceExit.MatchString(output))
	p.metDamage.Store(nodes.ExitedOnUnreadableLog(output) || strings.Contains(output, "reloading the store and the log"))
	if p.disk.isFaulty() || p.metDamage.Load() || p.node.unwanted.Load() || status == server.ExitRemoved && p.node.leaving.Load() {
		return // the exit is expected
	}
	p.node.cluster.fail(fmt.Errorf("%s has exited unexpectedly with status %d", p.node.name(), status))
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

// Kill stops the server abruptly, as seen from other machines. All its writes remain on the disk.
func (n *Node) Kill() { n.crash(100, 0) }

// crash kills the server, and keeps a percentage of its unsynced data. The seed selects the parts.
func (n *Node) crash(kept int, seed uint64) {
	if !n.up {
		return
	}
	n.up = false
	n.process.host.Kill() // before the disk is cloned, so that the clone has all acknowledged writes
	n.process.realFiles.crash(kept, seed, func() { n.disk = n.disk.afterCrash(kept, seed) })
	n.process.stop()
}

// Command sends a command to the node over a new connection. An error reply is returned as an error.
func (n *Node) Command(args ...string) (nodes.Reply, error) {
	conn, err := n.cluster.Dial(n.index)
	if err != nil {
		return nodes.Reply{}, fmt.Errorf("%w: %w", errNotSent, err)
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

// info returns a field of the node's INFO, or "" if the field is missing or the node does not respond.
func (n *Node) info(field string) string {
	reply, _ := n.Command("INFO", "everything")
	_, rest, _ := strings.Cut(reply.Text, "\n"+field+":")
	value, _, _ := strings.Cut(rest, "\r\n")
	return value
}

// IsLeader reports whether the node leads a shard.
func (n *Node) IsLeader() bool {
	role, err := n.Command("ROLE")
	return err == nil && len(role.Elements) > 0 && role.Elements[0].Text == "master"
}

// admin returns a client of the node's admin API, and a function that closes its connections.
func (n *Node) admin() (api *admin.Client, closeIdle func()) {
	transport := &http.Transport{DialContext: n.cluster.clients.DialContext, DisableKeepAlives: true}
	return &admin.Client{Address: n.addr(adminPort), Token: secret, HTTP: &http.Client{Transport: transport}}, transport.CloseIdleConnections
}

// checkHealthy returns an error unless each group has its voters, all of them respond and are undamaged, and no move or
// migration is in progress.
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
	want := c.replicas() - 1 + c.replicas()%2 // of two replicas, one votes
	for _, g := range r.Groups {
		voters := 0
		for _, v := range g.Replicas {
			if v.Votes() && !v.Answers {
				return fmt.Errorf("%s, which votes in group %d, does not respond", v.Node, g.Group)
			}
			if v.Damage != "" {
				return fmt.Errorf("%s is damaged in group %d: %s; %s", v.Node, g.Group, v.Damage, v.RepairFailure)
			}
			if v.Votes() {
				voters++
			}
		}
		if voters < want {
			return fmt.Errorf("group %d has %d voters: %s Replicas: %+v, moves: %+v", g.Group, voters, r.Verdict, g.Replicas, r.Moves)
		}
	}
	if len(r.Groups) != c.shards+1 && !c.reshards || !r.Settled {
		return fmt.Errorf("%d groups, settled: %t, moves: %+v, migrations: %+v, reshard: %+v", len(r.Groups), r.Settled, r.Moves, r.Migrations, r.Reshard)
	}
	return nil
}

// AwaitHealthy waits until checkHealthy succeeds.
func (c *Cluster) AwaitHealthy() error {
	return c.eventually("the cluster is not healthy", func() error {
		c.resumePending()
		c.restartExited()
		c.cancelRejectedMigrations()
		return c.checkHealthy()
	})
}

// start starts the nodes that are down, and waits until all have joined and the cluster is healthy.
func (c *Cluster) start() error {
	each(c.Members, (*Node).Start)
	err := eventually("the cluster is not healthy", func() error {
		if c.Err() != nil {
			return nil
		}
		if status, err := c.Members[0].status(); err == nil && len(status.Nodes) < len(c.Members) {
			return errors.New("nodes are missing")
		}
		return c.checkHealthy()
	})
	return errors.Join(err, c.Err())
}

// broadcast sends a command to each node, and ignores failures.
func (c *Cluster) broadcast(args ...string) {
	for _, n := range c.Members {
		_, _ = n.Command(args...) // it may be down
	}
}

// compact runs COMPACT on each node, and waits a few seconds for its end. Unlike SAVE, it also takes a checkpoint of the
// cluster metadata.
func (c *Cluster) compact() {
	c.broadcast("COMPACT")
	isCompacting := func(n *Node) bool { return n.info("larder_compact_in_progress") == "1" }
	for deadline := time.Now().Add(5 * time.Second); time.Now().Before(deadline) && slices.ContainsFunc(c.Members, isCompacting); {
		time.Sleep(2 * pollInterval)
	}
}

// awaitSameData waits until the nodes' replicas of each shard have the same digest. No client may be writing.
func awaitSameData(members []*Node) error {
	return eventually("the replicas differ", func() error {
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
					return fmt.Errorf("the digest of shard %s is %s on %s, and %s on others", shard, digest, n.name(), first[shard])
				}
			}
		}
		return nil
	})
}

// eventually repeats check at growing intervals until it succeeds, or recoveryTimeout has passed.
func eventually(failure string, check func() error) error {
	for start := time.Now(); ; time.Sleep(max(pollInterval, time.Since(start)/20)) {
		err := check()
		if err == nil {
			return nil
		}
		if time.Since(start) > recoveryTimeout {
			return fmt.Errorf("%s after %v: %w", failure, recoveryTimeout, err)
		}
	}
}

// eventually is like the function of that name, but gives up if the cluster's run has already failed. Waiting in vain would take
// most of the CPU time of shrinking.
func (c *Cluster) eventually(failure string, check func() error) (err error) {
	timeout := eventually(failure, func() error {
		if err = check(); c.runHasFailed != nil && c.runHasFailed() {
			return nil
		}
		return err
	})
	if timeout == nil && err != nil {
		return fmt.Errorf("%s after an earlier failure: %w", failure, err)
	}
	return timeout
}

// close stops all servers.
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

// logBuffer keeps the most recent output of a node's servers.
type logBuffer struct {
	mu   sync.Mutex
	text []byte
	file *os.File // receives all output, unless it is nil
}

const maxLogBytes = 1 << 20

// Write implements io.Writer.
func (s *logBuffer) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.text = append(s.text, b...)
	_, _ = s.file.Write(b) // only for diagnostics
	if len(s.text) > 2*maxLogBytes {
		s.text = append([]byte(nil), s.text[len(s.text)-maxLogBytes:]...)
	}
	return len(b), nil
}

// String returns the output.
func (s *logBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return string(s.text)
}
