// Package nodes runs clusters of real larder processes for tests, and injects faults: it kills and pauses processes, cuts
// and degrades network links, fills and wipes disks, and makes reads fail. Where permitted, each node has its own network
// namespace.
//
// Every process is killed by its PID when the test ends, and also dies with the test binary. Namespaces and network
// devices are not persistent, so they disappear with the test binary too.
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

// Timeouts for waits on a process, for Node.Command and for Node.TryCommand. The first two are generous, because test machines can
// be slow and no test depends on how long a wait takes.
const (
	waitTimeout    = 60 * time.Second
	commandTimeout = 30 * time.Second
	tryTimeout     = 300 * time.Millisecond
)

// Options configures a cluster.
type Options struct {
	Binary     string   // the path of the larder binary
	Count      int      // the number of nodes; a single node gets no cluster directives
	SpareNodes int      // how many nodes Join may add
	Replicas   int      // per shard; 0 means one on every node
	Directives []string // additional command-line arguments for every node
	Dir        string   // for data and logs; the default is a temporary directory
	DiskSize   int64    // bytes in each node's private disk; if 0 or if mounting fails, nodes use plain directories
	Seed       uint64   // for frame loss and jitter
	Failover   bool     // use production failover timeouts instead of StableLeaderEnv
	Metrics    bool     // the nodes serve metrics at Node.MetricsAddr
	Damage     bool     // faults may damage files, and make reads fail; every read is then slower
}

// StableLeaderEnv returns an environment in which servers keep their leader even if a busy machine stalls it for seconds.
// Replacing a crashed leader then takes 5 to 10 s, so failover tests should not use it.
func StableLeaderEnv() []string { return append(os.Environ(), stableLeader) }

const stableLeader = "LARDER_CONF_ELECTION_TIMEOUT=5000"

// ForEarlierRelease translates an environment for releases up to 0.7.0, which reject election-timeout.
func ForEarlierRelease(env []string) []string {
	env = slices.Clone(env)
	if i := slices.Index(env, stableLeader); i >= 0 {
		env[i] = "LARDER_TEST_HEARTBEAT=5s"
	}
	return env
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

// secret is the cluster secret and admin token of every test cluster.
const secret = "histories"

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
	for i := range o.Count {
		if err := c.addNode(t, i); err != nil {
			t.Fatal(err)
		}
	}
	for i, n := range c.Nodes {
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
		if i == 0 { // the others join it
			if err := c.awaitNode(n); err != nil {
				t.Fatal(c.WithLogs(err))
			}
		}
	}
	if err := c.AwaitHealthy(); err != nil {
		t.Fatal(c.WithLogs(err))
	}
	return c
}

// Join starts one of the Options.SpareNodes and waits until it responds.
func (c *Cluster) Join(t testing.TB) *Node {
	t.Helper()
	if err := c.addNode(t, len(c.Nodes)); err != nil {
		t.Fatal(err)
	}
	n := c.Nodes[len(c.Nodes)-1]
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	if err := c.awaitNode(n); err != nil {
		t.Fatal(c.WithLogs(err))
	}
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
func (c *Cluster) addNode(t testing.TB, index int) error {
	n := &Node{Index: index, cluster: c, port: 6379, peerPort: 16379, metricsPort: 9121}
	n.Dir = filepath.Join(c.Dir, n.Name())
	n.LogPath = filepath.Join(c.Dir, n.Name()+".log")
	if c.network != nil {
		n.namespace, n.ip = c.network.namespaces[index], c.network.ip(index)
	} else if err := n.useLoopback(); err != nil {
		return err
	}
	if c.options.Damage {
		var err error
		if n.readFilter, err = newReadFilter(n.namespace); err != nil {
			t.Logf("READ ERRORS ARE NOT TESTED: %v", err)
		} else {
			n.namespace = n.readFilter.namespace
		}
	}
	if index > 0 {
		n.mu.joinVia = c.Nodes[0]
	}
	if err := os.MkdirAll(n.Dir, 0o755); err != nil {
		return err
	}
	if c.options.DiskSize > 0 {
		if err := mount(n.Dir, c.options.DiskSize); err != nil {
			t.Logf("FULL DISKS ARE NOT TESTED: no small disk can be mounted: %v", err)
			c.options.DiskSize = 0
		}
	}
	c.Nodes = append(c.Nodes, n)
	return nil
}

// useLoopback assigns the node a loopback address and free ports. It prefers an address other than 127.0.0.1, where outgoing
// connections cannot take a port while the node is down.
func (n *Node) useLoopback() (err error) {
	for _, n.ip = range []string{fmt.Sprintf("127.0.0.%d", n.Index+2), "127.0.0.1"} {
		if n.port, err = FreePort(n.ip); err == nil {
			n.peerPort, err = FreePort(n.ip)
		}
		if err == nil && n.cluster.options.Metrics {
			n.metricsPort, err = FreePort(n.ip)
		}
		if err == nil {
			return nil
		}
	}
	return err
}

// HasPrivateDisks reports whether each node has its own file system, which Node.FillDisk needs.
func (c *Cluster) HasPrivateDisks() bool { return c.options.DiskSize > 0 }

// serverArgs returns a node's command line. A node that is not yet a member joins through joinVia, or bootstraps the cluster if
// that is nil.
func (c *Cluster) serverArgs(n *Node, joinVia *Node) []string {
	args := []string{"server", "--port", strconv.Itoa(n.port), "--bind", n.ip, "--protected-mode", "no", "--dir", n.Dir,
		"--save", "", "--enable-debug-command", "yes", "--log-segment-size", "1mb", "--checkpoint-log-bytes", "4mb"}
	if c.options.Count > 1 {
		args = append(args, "--cluster-port", strconv.Itoa(n.peerPort), "--cluster-secret", secret,
			"--replicas", strconv.Itoa(c.options.Replicas), "--replace-after", "5",
			"--admin-bind", n.ip, "--admin-token", secret)
	}
	if c.options.Metrics {
		args = append(args, "--metrics-port", strconv.Itoa(n.metricsPort))
	}
	if joinVia != nil {
		args = append(args, "--cluster-join", joinVia.Addr())
	}
	return append(args, c.options.Directives...)
}

// awaitNode waits until the node responds to PING.
func (c *Cluster) awaitNode(n *Node) error {
	for deadline := time.Now().Add(waitTimeout); ; {
		_, err := n.Command("PING")
		if err == nil {
			return nil
		}
		if exitErr := n.ExitError(); exitErr != nil {
			return exitErr
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("%s does not answer: %w", n.Name(), err)
		}
		time.Sleep(10 * time.Millisecond)
	}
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
		if e := c.awaitNode(n); e != nil {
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
	for deadline := time.Now().Add(waitTimeout); ; {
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
		output, readErr := os.ReadFile(n.LogPath)
		if readErr != nil {
			continue
		}
		fmt.Fprintf(&b, "\nlog of %s:\n%s", n.Name(), output[max(0, len(output)-logTailBytes):])
	}
	return fmt.Errorf("%w%s", err, b.String())
}

func (c *Cluster) close() {
	for _, n := range c.Nodes {
		n.Kill()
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
