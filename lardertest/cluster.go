package lardertest

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/url"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/embedded"
	"github.com/larder-db/larder/internal/lock"
)

const (
	// timeout limits each wait for a server. It is generous, because tests often run on overloaded machines.
	timeout      = time.Minute
	pollInterval = 5 * time.Millisecond
	maxNodes     = 7
	// balanceTimeout limits the wait for the leaders to spread, which an overloaded machine may prevent.
	balanceTimeout = 15 * time.Second
)

// Cluster is a set of nodes that replicate the same data, and share one clock.
type Cluster struct {
	t          reporter
	starter    string // the goroutine that has started the cluster
	directives []string
	features   features
	tls        *tls.Config                  // of clients; nil without the directive TLS
	login      atomic.Pointer[url.Userinfo] // set by RequireAuth and RequireUserAuth
	dir        string
	nodes      []*Node
	clock      embedded.Clock

	closed    atomic.Bool
	closeOnce sync.Once
	cleanup   runtime.Cleanup // releases the leftovers unless Close is called
	mu        struct {
		lock.Leaf
		fatal []error // of the servers
	}
}

// StartCluster starts a cluster of 1 to 7 nodes, and closes it when the test ends. It returns when the leaders are
// spread over the nodes and the cluster can fail over, which takes three nodes. Each node has a replica of all data,
// unless the directive replicas is given. On an overloaded machine, the wait for the leaders to spread ends after 15 seconds.
//
// Any node accepts any command, also after [Cluster.MoveDatabase] or [Cluster.SpreadDatabase] has added shards. With the
// directives "cluster-enabled yes" and "shards N", the nodes speak the protocol of Redis Cluster instead.
func StartCluster(t testing.TB, nodes int, directives ...string) *Cluster {
	t.Helper()
	c := &Cluster{t: t, starter: goroutineID(), directives: directives}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Errorf("%v", err)
		}
		if t.Failed() {
			for _, n := range c.nodes {
				t.Logf("lardertest: the log of %s:\n%s", n, &n.log)
			}
		}
	})
	c.check(c.start(nodes))
	return c
}

// NewCluster is StartCluster for TestMain, examples and development servers. The caller must call Close.
func NewCluster(nodes int, directives ...string) (*Cluster, error) {
	c := &Cluster{t: panicReporter{}, directives: directives}
	if err := c.start(nodes); err != nil {
		return nil, errors.Join(fmt.Errorf("lardertest: %w", err), c.Close())
	}
	return c, nil
}

func (c *Cluster) start(nodes int) (err error) {
	if nodes < 1 || nodes > maxNodes {
		return fmt.Errorf("a cluster has 1 to %d nodes, not %d", maxNodes, nodes)
	}
	if c.dir, err = os.MkdirTemp("", "lardertest"); err != nil {
		return err
	}
	c.features, c.directives = extractFeatures(c.directives)
	if c.features.tls {
		if c.tls, err = generateCertificate(c.TLSFiles()); err != nil {
			return fmt.Errorf("generating a certificate: %w", err)
		}
	}
	left := leftovers{dir: c.dir}
	for i := range nodes {
		n := &Node{cluster: c, index: i, disk: newDisk(), turn: make(chan struct{}, 1)}
		c.nodes = append(c.nodes, n)
		if err := n.openPorts(nodes > 1); err != nil {
			return err
		}
		left.ports = append(left.ports, n.ports...)
	}
	c.cleanup = runtime.AddCleanup(c, leftovers.release, left)
	if err := c.nodes[0].checkDirectives(); err != nil {
		return err
	}
	if err := c.nodes[0].start(); err != nil {
		return err
	}
	errs := make([]error, nodes)
	var joining sync.WaitGroup
	for _, n := range c.nodes[1:] {
		joining.Go(func() { errs[n.index] = n.start() })
	}
	joining.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	err = c.poll(timeout, func() error {
		for _, n := range c.nodes {
			if err := n.process.Load().Server.CheckFormed(nodes); err != nil {
				return fmt.Errorf("the cluster has not formed: %s: %w", n, err)
			}
		}
		return nil
	})
	if err == nil && nodes > 1 {
		c.awaitBalance()
	}
	return err
}

// awaitBalance waits until no transfer of leadership is due. An unbalanced cluster still works, so a timeout is only logged.
func (c *Cluster) awaitBalance() {
	err := c.poll(balanceTimeout, func() error {
		if slices.ContainsFunc(c.nodes, func(n *Node) bool { return !n.process.Load().Server.IsBalanced() }) {
			return errors.New("the leaders are not balanced yet, and may move during the test")
		}
		return nil
	})
	if err != nil {
		fmt.Fprintln(&c.nodes[0].log, "lardertest:", err)
	}
}

// leftovers are the resources that killed nodes keep for their restart.
type leftovers struct {
	dir   string
	ports []*port
}

// release runs when a cluster that was never closed is unreachable. A running node keeps its cluster reachable.
func (l leftovers) release() {
	for _, p := range l.ports {
		p.close()
	}
	_ = os.RemoveAll(l.dir) // there is no test left to report to
}

// poll calls attempt until it succeeds, a server has a fatal error, or limit has passed.
func (c *Cluster) poll(limit time.Duration, attempt func() error) error {
	for deadline, delay := time.Now().Add(limit), pollInterval/16; ; delay = min(2*delay, pollInterval) {
		err := attempt()
		if err == nil || time.Now().After(deadline) || c.closed.Load() || c.fatalErrors() != nil {
			return err
		}
		time.Sleep(delay)
	}
}

// Close stops all nodes and deletes their data. It returns the fatal errors that they have had. Tests need not call it.
func (c *Cluster) Close() (err error) {
	c.closeOnce.Do(func() {
		c.closed.Store(true)
		c.cleanup.Stop()
		for _, n := range c.nodes {
			n.kill()
		}
		for _, n := range c.nodes {
			err = errors.Join(err, n.close())
		}
		if err = errors.Join(c.fatalErrors(), err, os.RemoveAll(c.dir)); err != nil {
			err = fmt.Errorf("lardertest: %w", err)
		}
	})
	return err
}

func (c *Cluster) fatalErrors() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return errors.Join(c.mu.fatal...)
}

func (c *Cluster) addFatalError(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.fatal = append(c.mu.fatal, err)
}

// Addr returns the address of the first node, as host:port.
func (c *Cluster) Addr() string { return c.nodes[0].Addr() }

// Host returns the host of [Cluster.Addr].
func (c *Cluster) Host() string { return loopback }

// Port returns the port of [Cluster.Addr], in decimal.
func (c *Cluster) Port() string { return c.nodes[0].Port() }

// Addrs returns the addresses of all nodes.
func (c *Cluster) Addrs() []string {
	addrs := make([]string, len(c.nodes))
	for i, n := range c.nodes {
		addrs[i] = n.Addr()
	}
	return addrs
}

// URL returns the address of the first node as a redis:// or rediss:// URL. It has the login of the latest RequireAuth or
// RequireUserAuth, or else the current value of requirepass.
func (c *Cluster) URL() string {
	u := url.URL{Scheme: "redis", Host: c.Addr(), User: c.login.Load()}
	if c.features.tls {
		u.Scheme = "rediss"
	}
	if password := c.nodes[0].process.Load().Server.Password(); u.User == nil && password != "" {
		u.User = url.UserPassword("default", password)
	}
	return u.String()
}

// Node returns the i-th node, counting from 0.
func (c *Cluster) Node(i int) *Node {
	c.t.Helper()
	if i < 0 || i >= len(c.nodes) {
		c.check(fmt.Errorf("there is no node %d: the %d nodes count from 0", i, len(c.nodes)))
	}
	return c.nodes[i]
}

// Leader returns the node that leads the shard of a key in database 0. It waits for an election, and ignores isolated nodes.
func (c *Cluster) Leader(key string) *Node {
	c.t.Helper()
	c.checkOpen("Leader")
	n, err := c.awaitLeader(key)
	c.check(err)
	return n
}

var errNotRunning = errors.New("no server is running: call Restart first")

func (c *Cluster) awaitLeader(key string) (leader *Node, err error) {
	if !slices.ContainsFunc(c.nodes, func(n *Node) bool { return n.running() != nil }) {
		return nil, errNotRunning
	}
	err = c.poll(timeout, func() error {
		for _, n := range c.nodes {
			if p := n.running(); p != nil && !n.isolated.Load() && p.Server.Leads(key) {
				leader = n
				return nil
			}
		}
		return fmt.Errorf("the shard of key %q has no leader: a majority of its nodes must be running and not isolated", key)
	})
	return leader, err
}

// Heal ends the isolation of all nodes.
func (c *Cluster) Heal() {
	c.t.Helper()
	c.checkOpen("Heal")
	for _, n := range c.nodes {
		n.isolated.Store(false)
	}
}

// Advance moves the clock of all nodes forward by d, in addition to the real time that keeps passing. It adds one
// millisecond, because a key lives through the millisecond of its deadline. A key with a TTL of d has thus always expired.
//
// The clock governs TIME, the TTLs of keys and fields, rate limits, locks, leases, grace periods, stream IDs, the idle
// times of keys, consumers and pending entries, the retention of feeds, the expiry of tokens, and the timeouts of blocked
// commands. When Advance returns, each shard that has a leader has deleted its expired keys, published their events and
// recorded them in its feeds.
//
// Elections and the timers of connections keep real time, as the clients do.
func (c *Cluster) Advance(d time.Duration) {
	c.t.Helper()
	c.checkOpen("Advance")
	if err := c.clock.Skip(d); err != nil {
		c.check(fmt.Errorf("Advance(%v): %w", d, err))
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	for _, n := range c.nodes {
		if p := n.running(); p != nil {
			if err := p.Server.CatchUp(ctx, d); err != nil && !p.Killed() {
				c.check(fmt.Errorf("Advance(%v): %s: %w", d, n, err))
			}
		}
	}
}
