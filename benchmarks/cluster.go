package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Argument templates for "larder cluster". The benchmarks depend on no other part of its command line, except scrubCommand.
var (
	waitCommand   = []string{"wait", "--addr", "ADDR", "--voters", "VOTERS", "--timeout", "TIMEOUT"}
	statusCommand = []string{"status", "--addr", "ADDR", "--json"}
	// migrateCommand may return before the migration ends, so callers poll the status.
	migrateCommand = []string{"migrate-slots", "--addr", "ADDR", "--from", "FROM", "--to", "TO", "--slots", "SLOTS"}
)

// Timeouts for a cluster to converge, and for a migration or other cluster command to finish.
const (
	clusterTimeout   = time.Minute
	migrationTimeout = 10 * time.Minute
)

// voters is the number of nodes in a benchmark cluster.
const voters = 3

// cluster is a cluster of Larder processes.
type cluster struct {
	b          *bench
	program    string   // the binary of new nodes, unless it is the benchmark's
	directives []string // passed to every node
	nodes      []*server

	firstParent string // if set, the directory in which the first node keeps its data
}

// startCluster starts n nodes in sequence, and waits until every group has the given number of voters.
func (b *bench) startCluster(n, voters int, directives ...string) (*cluster, error) {
	return formCluster(&cluster{b: b, directives: directives}, n, voters)
}

// formCluster is like startCluster for a cluster that has its settings, but no nodes yet.
func formCluster(c *cluster, n, voters int) (*cluster, error) {
	c.directives = append([]string{"--appendfsync", "always", "--cluster-secret", "benchmarks"}, c.directives...)
	for range n {
		if _, err := c.addNode(); err != nil {
			c.destroy()
			return nil, err
		}
	}
	if err := c.awaitVoters(voters); err != nil {
		c.destroy()
		return nil, err
	}
	return c, nil
}

// addNode starts a node that joins the cluster, and waits until it responds.
func (c *cluster) addNode() (*server, error) {
	ports, err := nonEphemeralPorts(3)
	if err != nil {
		return nil, err
	}
	directives := []string{"--cluster-port", strconv.Itoa(ports[1]), "--admin-port", strconv.Itoa(ports[2])}
	if len(c.nodes) > 0 {
		directives = append(directives, "--cluster-join", c.nodes[0].addr())
	}
	s, err := c.launchNode(ports[0], directives...)
	if err != nil {
		return nil, err
	}
	return s, s.await(c.b.ctx, "PING\r\n", "+PONG")
}

// launchNode starts a node's process, and adds it to c.nodes.
func (c *cluster) launchNode(port int, directives ...string) (*server, error) {
	parent := c.b.dir
	if len(c.nodes) == 0 && c.firstParent != "" {
		parent = c.firstParent
	}
	dir, err := os.MkdirTemp(parent, "node-")
	if err != nil {
		return nil, err
	}
	s := &server{name: fmt.Sprintf("node %d", len(c.nodes)+1), dir: dir, port: port, cgroup: c.b.cgroup}
	s.args = append([]string{cmp.Or(c.program, c.b.larder), "server", "--bind", "127.0.0.1", "--dir", dir, "--loglevel", "warning",
		"--port", strconv.Itoa(port)}, c.directives...)
	s.args = append(s.args, directives...)
	if err := s.launch(); err != nil {
		return nil, err
	}
	c.nodes = append(c.nodes, s)
	return s, nil
}

// destroy kills the nodes and removes their data.
func (c *cluster) destroy() {
	for _, s := range c.nodes {
		s.destroy()
	}
}

func (c *cluster) addrs() []string {
	addrs := make([]string, len(c.nodes))
	for i, s := range c.nodes {
		addrs[i] = s.addr()
	}
	return addrs
}

// nonEphemeralPorts returns free ports below the ephemeral range. An outgoing connection then cannot take the port of a stopped node,
// or connect to itself when it dials that port. The ports at the given offsets above each one are free too.
func nonEphemeralPorts(n int, offsets ...int) (ports []int, _ error) {
	offsets = append(offsets, 0)
	for range 1000 {
		port, free := 20000+rand.IntN(12000-slices.Max(offsets)), 0
		for _, offset := range offsets {
			if listener, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port+offset))); err == nil {
				defer listener.Close() // kept open until return, so that the ports are distinct
				free++
			}
		}
		if free == len(offsets) {
			ports = append(ports, port)
		}
		if len(ports) == n {
			return ports, nil
		}
	}
	return nil, errors.New("there are no free ports")
}

// command runs "larder cluster" with the template's upper-case placeholders replaced.
func (c *cluster) command(template []string, words ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(c.b.ctx, migrationTimeout)
	defer cancel()
	args := append([]string{"cluster"}, expandTemplate(template, append(words, "ADDR", c.nodes[0].addr())...)...)
	out, err := exec.CommandContext(ctx, c.b.larder, args...).Output()
	if err != nil {
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
			err = fmt.Errorf("%w: %s", err, exit.Stderr)
		}
		return nil, fmt.Errorf("larder %s: %w; %s", strings.Join(args, " "), err, c.logs())
	}
	return out, nil
}

// expandTemplate replaces placeholders in a template. words holds pairs of placeholder and value.
func expandTemplate(template []string, words ...string) []string {
	args := make([]string, len(template))
	for i, arg := range template {
		args[i] = arg
		for j := 0; j < len(words); j += 2 {
			if arg == words[j] {
				args[i] = words[j+1]
			}
		}
	}
	return args
}

// logs returns the nodes' output, for error messages.
func (c *cluster) logs() string {
	var all strings.Builder
	for _, s := range c.nodes {
		if text := s.output.String(); text != "" {
			fmt.Fprintf(&all, "output of %s: %s\n", s.name, text)
		}
	}
	return all.String()
}

// awaitVoters waits until every group has the given number of voters.
func (c *cluster) awaitVoters(voters int) error {
	_, err := c.command(waitCommand, "VOTERS", strconv.Itoa(voters), "TIMEOUT", clusterTimeout.String())
	return err
}

// leader waits until exactly one node reports that it is the leader, and returns it.
func (c *cluster) leader() (*server, error) {
	var found *server
	err := c.b.poll(clusterTimeout, 20*time.Millisecond, func() (bool, error) {
		leaders := 0
		for _, s := range c.nodes {
			if s.probe("ROLE\r\n", "*3\r\n$6\r\nmaster\r\n") == nil {
				found = s
				leaders++
			}
		}
		return leaders == 1, nil
	})
	if err != nil {
		return nil, fmt.Errorf("no unique leader: %w; %s", err, c.logs())
	}
	return found, nil
}

// awaitCaughtUp waits until all followers have a new write.
func (c *cluster) awaitCaughtUp() error {
	wanted := fmt.Sprintf("+OK\r\n:%d\r\n", len(c.nodes)-1)
	request := fmt.Sprintf("SET caught-up now\r\nWAIT %d 1000\r\n", len(c.nodes)-1)
	err := c.b.poll(clusterTimeout, 20*time.Millisecond, func() (bool, error) {
		leader, err := c.leader()
		if err != nil {
			return false, err
		}
		caller := failoverConn{ctx: c.b.ctx, addrs: []string{leader.addr()}}
		defer caller.close()
		replies, err := caller.do([]byte(request), 2)
		return err == nil && string(replies) == wanted, nil
	})
	if err != nil {
		return fmt.Errorf("the nodes do not catch up: %w; %s", err, c.logs())
	}
	return nil
}

// poll calls done at each interval until it returns true or an error, or the timeout expires.
func (b *bench) poll(timeout, interval time.Duration, done func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(b.ctx, timeout)
	defer cancel()
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		if ok, err := done(); ok || err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ticker.C:
		}
	}
}

// clusterStatus is the part of the cluster status that the benchmarks use.
type clusterStatus struct {
	Nodes []struct {
		ID     string `json:"id"`
		Client string `json:"client"`
	} `json:"nodes"`
	Moves      []struct{}    `json:"moves"`
	Migrations []struct{}    `json:"migrations"`
	Shards     []shardStatus `json:"-"`
}

type shardStatus struct {
	ID       int
	Slots    []slotRange
	Replicas []string
	Leader   string
}

// parseStatus parses the output of larder cluster status --json.
func parseStatus(text []byte) (clusterStatus, error) {
	var status struct {
		clusterStatus
		Groups []struct {
			Group    int         `json:"group"`
			Slots    []slotRange `json:"slots"`
			Leader   string      `json:"leader"`
			Replicas []struct {
				Node   string `json:"node"`
				Wanted bool   `json:"wanted"`
			} `json:"replicas"`
		} `json:"groups"`
	}
	if err := json.Unmarshal(text, &status); err != nil {
		return clusterStatus{}, fmt.Errorf("status: %w", err)
	}
	for _, g := range status.Groups {
		if g.Group == 0 { // the meta group
			continue
		}
		sh := shardStatus{ID: g.Group, Slots: g.Slots, Leader: g.Leader}
		for _, r := range g.Replicas {
			if r.Wanted {
				sh.Replicas = append(sh.Replicas, r.Node)
			}
		}
		status.Shards = append(status.Shards, sh)
	}
	if len(status.Nodes) == 0 || len(status.Shards) == 0 {
		return clusterStatus{}, fmt.Errorf("status without nodes or shards: %.200q", text)
	}
	return status.clusterStatus, nil
}

func (c *cluster) status() (clusterStatus, error) {
	out, err := c.command(statusCommand)
	if err != nil {
		return clusterStatus{}, err
	}
	return parseStatus(out)
}

// clientOf returns a node's client address. nodeAt is the inverse.
func (s clusterStatus) clientOf(id string) string {
	for _, n := range s.Nodes {
		if n.ID == id {
			return n.Client
		}
	}
	return ""
}

// leaderOf waits until the status names a leader of the shard, and returns it.
func (c *cluster) leaderOf(shard int) (*server, error) {
	var found *server
	err := c.b.poll(clusterTimeout, 200*time.Millisecond, func() (bool, error) {
		status, err := c.status()
		if err != nil {
			return false, err
		}
		for _, sh := range status.Shards {
			for _, s := range c.nodes {
				if sh.ID == shard && sh.Leader != "" && status.clientOf(sh.Leader) == s.addr() {
					found = s
				}
			}
		}
		return found != nil, nil
	})
	if err != nil {
		return nil, fmt.Errorf("shard %d has no leader: %w", shard, err)
	}
	return found, nil
}
