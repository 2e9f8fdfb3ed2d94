package demo

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine/keyspace"
)

// The ports are below those that the system gives to outgoing connections, so those of a killed node stay free.
const (
	minPort      = 7100
	portRange    = 800
	portAttempts = 200

	adminPortOffset = 1000 // the server's defaults
	peerPortOffset  = 10000
)

// logTailBytes is how much of its log the error of a node includes.
const logTailBytes = 1000

// configuration is the file that all nodes share. Its arguments are the number of nodes, their addresses and the secret.
const configuration = `bind 127.0.0.1
cluster-expect %d
cluster-join %s
cluster-secret %s
maxmemory 256mb
auto-balance yes
auto-balance-after 2
`

// localCluster owns the nodes' processes and their directory. Only one goroutine may use it.
type localCluster struct {
	program, dir string
	nodes        []*node
}

type node struct {
	number  int // from 1
	port    int
	dir     string
	process *os.Process // nil while it is stopped
	exited  chan struct{}
}

func newLocalCluster(program string) (*localCluster, error) {
	dir, err := os.MkdirTemp("", "larder-demo-")
	if err != nil {
		return nil, fmt.Errorf("%w: set TMPDIR to a writable directory", err)
	}
	return &localCluster{program: program, dir: dir}, nil
}

func (c *localCluster) close() error {
	for _, n := range c.nodes {
		n.kill()
	}
	return os.RemoveAll(c.dir)
}

func (c *localCluster) configFile() string { return filepath.Join(c.dir, "larder.conf") }

// bootstrap starts the first nodes, and gives each a shard of the cache.
func (c *localCluster) bootstrap(ctx context.Context) error {
	for range firstNodes {
		if _, err := c.newNode(); err != nil {
			return err
		}
	}
	text := fmt.Sprintf(configuration, firstNodes, strings.Join(c.clientAddresses(), ","), rand.Text())
	if err := os.WriteFile(c.configFile(), []byte(text), 0o600); err != nil {
		return err
	}
	for _, n := range c.nodes {
		if err := c.launch(n); err != nil {
			return err
		}
	}
	if err := c.await(ctx, func(r *status.Report) bool { return len(r.Nodes) == firstNodes && isHealthy(r) }); err != nil {
		return err
	}
	spread := admin.SpreadDatabasesRequest{Shards: firstNodes}
	spread.Force = true
	spread.Databases, _ = keyspace.ParseDatabaseSet(strconv.Itoa(cacheDB))
	if err := c.nodes[0].admin().Call(ctx, http.MethodPost, "/v1/placement/spread", spread, nil); err != nil {
		return fmt.Errorf("spread the cache: %w", err)
	}
	return c.await(ctx, isHealthy)
}

// newNode adds a node with free ports, but does not start it.
func (c *localCluster) newNode() (*node, error) {
	var err error
	for range portAttempts {
		port := minPort + mathrand.IntN(portRange)
		if slices.ContainsFunc(c.nodes, func(n *node) bool { return n.port == port }) {
			continue
		}
		if err = probePorts(port, port+adminPortOffset, port+peerPortOffset); err == nil {
			n := &node{number: len(c.nodes) + 1, port: port}
			n.dir = filepath.Join(c.dir, fmt.Sprint("node", n.number))
			c.nodes = append(c.nodes, n)
			return n, os.Mkdir(n.dir, 0o700)
		}
	}
	return nil, fmt.Errorf("found no free port from %d to %d: %w", minPort, minPort+portRange-1, err)
}

// probePorts returns an error unless all ports are free.
func probePorts(ports ...int) error {
	for _, port := range ports {
		l, err := net.Listen("tcp", loopback(port))
		if err == nil {
			err = l.Close()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

func (c *localCluster) clientAddresses() (list []string) {
	for _, n := range c.nodes {
		list = append(list, loopback(n.port))
	}
	return list
}

// launch starts a node's process.
func (c *localCluster) launch(n *node) error {
	log, err := os.Create(n.logFile())
	if err != nil {
		return err
	}
	cmd := exec.Command(c.program, "server", c.configFile(), "--dir", n.dir, "--port", strconv.Itoa(n.port))
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = log, log, childAttributes()
	// The environment may configure a real server, whose sockets, files and backup location the nodes must not use.
	cmd.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool { return strings.HasPrefix(variable, "LARDER_") })
	if err := cmd.Start(); err != nil {
		return errors.Join(fmt.Errorf("start node %d: %w", n.number, err), log.Close())
	}
	exited := make(chan struct{})
	n.process, n.exited = cmd.Process, exited
	go func() {
		_ = cmd.Wait() // checkRunning reports the log instead
		close(exited)
	}()
	return log.Close()
}

func (n *node) logFile() string { return n.dir + ".log" }

func (n *node) admin() *admin.Client {
	return &admin.Client{Address: loopback(n.port + adminPortOffset), HTTP: &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}}
}

// kill sends SIGKILL to the node if it runs, and waits until it has exited.
func (n *node) kill() {
	if n.process != nil {
		_ = n.process.Kill() // fails only if it has exited
		<-n.exited
		n.process = nil
	}
}

// checkRunning returns an error with the end of the node's log if it has exited by itself.
func (n *node) checkRunning() error {
	select {
	case <-n.exited:
		log, _ := os.ReadFile(n.logFile())
		return fmt.Errorf("node %d has exited, and its log ends with:\n%s", n.number, log[max(len(log)-logTailBytes, 0):])
	default:
		return nil
	}
}

// await polls the status until it satisfies done. All nodes must have been started.
func (c *localCluster) await(ctx context.Context, done func(*status.Report) bool) error {
	for {
		for _, n := range c.nodes {
			if err := n.checkRunning(); err != nil {
				return err
			}
		}
		r, err := c.nodes[0].admin().Status(ctx)
		if err == nil && done(&r) {
			return nil
		}
		if cause := sleep(ctx, pollInterval); cause != nil {
			return errors.Join(fmt.Errorf("%w; the last status was %q", cause, r.Verdict), err)
		}
	}
}

func hasLeaders(r *status.Report) bool {
	return !slices.ContainsFunc(r.Groups, func(g status.GroupReport) bool { return g.Leader == "" })
}

// isHealthy reports whether all nodes answer, and no replica or slot is moving.
func isHealthy(r *status.Report) bool {
	return r.Settled && hasLeaders(r) && !slices.ContainsFunc(r.Nodes, func(n status.NodeReport) bool { return !n.Answers })
}

// sharesOf returns the fraction of a database's slots that each node leads.
func (c *localCluster) sharesOf(r *status.Report, db int) []float64 {
	shares := make([]float64, len(c.nodes))
	for _, g := range r.Groups {
		i := slices.IndexFunc(c.nodes, func(n *node) bool {
			return slices.ContainsFunc(r.Nodes, func(m status.NodeReport) bool { return m.ID == g.Leader && m.Client == loopback(n.port) })
		})
		if i < 0 {
			continue
		}
		slots := g.Slots
		if p := slices.IndexFunc(r.Placements, func(p metadata.Placement) bool { return p.Databases.Has(db) }); p >= 0 {
			slots = r.Placements[p].Slots[g.Group]
		}
		for _, s := range slots {
			shares[i] += float64(s.To-s.From+1) / metadata.Slots
		}
	}
	return shares
}

// leaderOf returns the node that leads the shard of a whole database, or nil.
func (c *localCluster) leaderOf(r *status.Report, db int) *node {
	if i := slices.Index(c.sharesOf(r, db), 1); i >= 0 {
		return c.nodes[i]
	}
	return nil
}
