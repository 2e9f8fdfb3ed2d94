package nodes

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// Timeouts of Node.Command and Node.TryCommand.
const (
	commandTimeout = 30 * time.Second
	tryTimeout     = 300 * time.Millisecond
)

// Options configures a cluster.
type Options struct {
	Binary     string   // the path of the larder binary
	OldNodes   int      // this many of the first nodes run LastRelease instead of Binary
	Count      int      // the number of nodes; a single node gets no cluster directives
	SpareNodes int      // how many nodes Join may add
	Replicas   int      // per shard; 0 means one on every node
	Directives []string // additional command-line arguments for every node
	Dir        string   // for data and logs; the default is a temporary directory
	DiskSize   int64    // bytes in each node's private disk; if 0 or if mounting fails, nodes use plain directories
	Seed       uint64   // for frame loss and jitter
	Failover   bool     // see Server.Failover
	Metrics    bool     // the nodes serve metrics at Node.MetricsAddr
	Damage     bool     // faults may damage files, and make reads fail; every read is then slower
}

// Cluster is a set of nodes and the network between them.
type Cluster struct {
	Nodes []*Node
	// Net is the network between the nodes. If it cannot be created, Net is nil and NetErr is the cause.
	Net    *Switch
	NetErr error
	// Dir holds the nodes' data directories and log files.
	Dir string
	// Damaged is the only node whose files may be damaged, or nil. AwaitIntact resets it.
	Damaged *Node

	options Options
	network *network
}

// adminToken is the admin token of every Cluster. Its nodes listen on addresses for which the server requires one.
const adminToken = "only-for-tests"

// Start starts a cluster and waits until it is healthy. The cluster is shut down when the test ends.
func Start(t testing.TB, o Options) *Cluster {
	t.Helper()
	if o.Replicas == 0 {
		o.Replicas = o.Count
	}
	c := &Cluster{options: o, Dir: o.Dir}
	if c.Dir == "" {
		c.Dir = t.TempDir()
	}
	t.Cleanup(c.close)
	c.setUpNetwork(t)
	var servers []*Server
	for range o.Count {
		servers = append(servers, c.addNode(t).server)
	}
	if o.Count == 1 {
		servers[0].Start()
	} else {
		FormCluster(servers)
	}
	for _, n := range c.Nodes {
		n.supervise()
	}
	if err := c.AwaitHealthy(); err != nil {
		t.Fatal(c.WithLogs(err))
	}
	return c
}

// Join starts one of the Options.SpareNodes and waits until it responds.
func (c *Cluster) Join(t testing.TB) *Node {
	t.Helper()
	n := c.addNode(t)
	n.server.JoinVia(c.Nodes[0].server)
	n.server.Start()
	n.supervise()
	return n
}

// setUpNetwork creates the nodes' network. Where that is not permitted, as in most containers, it logs that network faults are
// unavailable, and the nodes use loopback addresses.
func (c *Cluster) setUpNetwork(t testing.TB) {
	t.Helper()
	network, err := newNetwork(c.options.Count+c.options.SpareNodes, c.options.Seed)
	if err == nil {
		c.network, c.Net = network, network.Switch
		return
	}
	c.NetErr = fmt.Errorf("no private network: %w", err)
	t.Logf("LINKS ARE NOT TESTED: %v", c.NetErr)
}

// addNode prepares a node's address, directory and disk, without starting it.
func (c *Cluster) addNode(t testing.TB) *Node {
	t.Helper()
	n := &Node{Index: len(c.Nodes), cluster: c, metricsPort: 9121}
	n.Dir = filepath.Join(c.Dir, n.Name())
	n.LogPath = filepath.Join(c.Dir, n.Name()+".log")
	program := c.options.Binary
	if n.Index < c.options.OldNodes {
		program = BuildRelease(t, LastRelease)
	}
	s := NewServer(t, program, n.Dir)
	n.server, s.LogPath, s.Failover = s, n.LogPath, c.options.Failover
	t.Cleanup(func() { n.detachRun() }) // runs before the server's cleanup kills the process

	var ns *namespace // nil for the test's own
	if c.network != nil {
		ns, s.Host = c.network.namespaces[n.Index], c.network.ip(n.Index)
		s.Port, s.ClusterPort, s.AdminPort = 6379, 16379, 7379
	} else {
		s.Host = loopbackHost(n.Index)
		n.metricsPort = mustFreePort(t, s.Host)
	}
	if c.options.Damage {
		var err error
		if n.readFilter, err = newReadFilter(ns); err != nil {
			t.Logf("READ ERRORS ARE NOT TESTED: %v", err)
		} else {
			ns = n.readFilter.namespace
		}
	}
	if ns != nil {
		s.Within = ns.run
	}
	s.Directives = c.directives(n)
	c.Nodes = append(c.Nodes, n)

	if err := os.MkdirAll(n.Dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if c.options.DiskSize > 0 {
		if err := mount(n.Dir, c.options.DiskSize); err != nil {
			t.Logf("FULL DISKS ARE NOT TESTED: no small disk can be mounted: %v", err)
			c.options.DiskSize = 0
		}
	}
	return n
}

// loopbackHost returns a node's loopback address. It prefers one other than 127.0.0.1, where outgoing connections cannot take a port
// while the node is down.
func loopbackHost(index int) string {
	host := fmt.Sprintf("127.0.0.%d", index+2)
	if _, err := FreePort(host); err != nil {
		return "127.0.0.1"
	}
	return host
}

// HasPrivateDisks reports whether each node has its own file system, which Node.FillDisk needs.
func (c *Cluster) HasPrivateDisks() bool { return c.options.DiskSize > 0 }

// directives returns a node's Server.Directives.
func (c *Cluster) directives(n *Node) []string {
	args := WithTestDefaults("--protected-mode", "no", "--checkpoint-log-bytes", "4mb")
	if c.options.Count > 1 {
		args = append(args, "--replicas", strconv.Itoa(c.options.Replicas), "--replace-after", "5", "--admin-bind", n.server.Host, "--admin-token", adminToken)
	}
	if c.options.Metrics {
		args = append(args, "--metrics-port", strconv.Itoa(n.metricsPort))
	}
	return append(args, c.options.Directives...)
}

// Heal restores all links, resumes or restarts all nodes, frees and unblocks their disks, and resets their clocks.
func (c *Cluster) Heal() error {
	var err error
	if c.Net != nil {
		c.Net.Clear()
	}
	for _, n := range c.Nodes {
		n.Resume()
		if c.HasPrivateDisks() {
			err = errors.Join(err, n.FreeDisk())
		}
		err = errors.Join(err, n.Start())
	}
	for _, n := range c.Nodes {
		if e := n.awaitReady(); e != nil {
			err = errors.Join(err, e)
			continue
		}
		for _, subcommand := range []string{"LARDER-CLOCK", "LARDER-DISK"} {
			if _, e := n.Command("DEBUG", subcommand, "0"); e != nil {
				err = errors.Join(err, fmt.Errorf("%s: %w", n.Name(), e))
			}
		}
	}
	return err
}

// ExitError returns the first non-nil Node.ExitError.
func (c *Cluster) ExitError() error {
	for _, n := range c.Nodes {
		if err := n.ExitError(); err != nil {
			return err
		}
	}
	return nil
}

// AwaitSameData waits until all replicas of each shard have the same digest, and returns the digests. No client may write
// concurrently. After a timeout, the error lists the shards that differ.
func (c *Cluster) AwaitSameData() (string, error) {
	for deadline := time.Now().Add(Timeout); ; {
		byShard, err := c.digests()
		if err == nil {
			err = compareDigests(byShard)
		}
		if err == nil {
			return fmt.Sprint(byShard), nil
		}
		if time.Now().After(deadline) {
			return "", fmt.Errorf("the replicas differ: %w", err)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// compareDigests returns an error if the digests of any shard differ.
func compareDigests(byShard map[string][]string) (err error) {
	for shard, digests := range byShard {
		if slices.ContainsFunc(digests, func(d string) bool { return d != digests[0] }) {
			err = errors.Join(err, fmt.Errorf("shard %s: %v", shard, digests))
		}
	}
	return err
}

// digests returns, by shard, the digests of its replicas.
func (c *Cluster) digests() (map[string][]string, error) {
	byShard := map[string][]string{}
	for _, n := range c.Nodes {
		reply, err := n.Command("DEBUG", "LARDER-DIGESTS")
		if err != nil {
			return nil, fmt.Errorf("%s: %w", n.Name(), err)
		}
		for i := 0; i+1 < len(reply.Elements); i += 2 {
			shard := reply.Elements[i].Text
			byShard[shard] = append(byShard[shard], reply.Elements[i+1].Text)
		}
	}
	return byShard, nil
}

// logTailBytes is how much of each node's log WithLogs includes.
const logTailBytes = 4000

// WithLogs returns err with the end of each node's log appended.
func (c *Cluster) WithLogs(err error) error {
	var b strings.Builder
	for _, n := range c.Nodes {
		fmt.Fprintf(&b, "\nlog of %s:\n%s", n.Name(), readTail(n.LogPath, logTailBytes))
	}
	return fmt.Errorf("%w%s", err, b.String())
}

// close releases the disks and the network, after the servers' cleanups have killed their processes.
func (c *Cluster) close() {
	for _, n := range c.Nodes {
		if n.readFilter != nil {
			n.readFilter.close()
		}
		if c.HasPrivateDisks() {
			unmount(n.Dir)
		}
	}
	if c.network != nil {
		c.network.close()
	}
}
