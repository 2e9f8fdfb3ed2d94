package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/test/workloads"
)

// deployment is a running contender: a single server, a cluster of Larder, or a primary with its replicas.
type deployment struct {
	contender
	nodes   []*server // a primary is the first
	cluster *cluster  // nil unless it is a cluster of Larder
}

// deploy starts a contender's nodes. launcher is a prefix of a single node's command line. The caller destroys the deployment, also
// after an error.
func (b *bench) deploy(c contender, nodes int, launcher []string, directives ...string) (*deployment, error) {
	d := &deployment{contender: c}
	add := func(args ...string) error {
		s, err := b.start(c.name, slices.Concat(launcher, []string{c.program}, args, directives))
		if s != nil {
			d.nodes = append(d.nodes, s)
		}
		return err
	}
	switch {
	case c.isLarder && nodes == 1:
		ports, err := nonEphemeralPorts(1)
		if err != nil {
			return d, err
		}
		return d, add("server", "--admin-port", strconv.Itoa(ports[0]))
	case c.isLarder:
		formed, err := formCluster(&cluster{b: b, program: c.program, directives: directives}, nodes, nodes)
		if err == nil {
			d.cluster, d.nodes = formed, formed.nodes
		}
		return d, err
	}
	for range nodes {
		args := []string{"--appendonly", "yes", "--save", "", "--repl-diskless-sync-delay", "0"}
		if c.waitsForQuorum { // each rewrite of a log would delay the syncs for which clients wait
			args = append(args, "--auto-aof-rewrite-percentage", "0")
		}
		if len(d.nodes) > 0 {
			args = append(args, "--replicaof", "127.0.0.1", strconv.Itoa(d.nodes[0].port))
		}
		if err := add(args...); err != nil {
			return d, err
		}
	}
	// WAIT counts only the replicas that are online.
	return d, d.nodes[0].await(b.ctx, fmt.Sprintf("WAIT %d 100\r\n", nodes-1), fmt.Sprintf(":%d", nodes-1))
}

func (d *deployment) destroy() {
	for _, s := range d.nodes {
		s.destroy()
	}
}

// endpoints returns the nodes that accept writes. The leader or the primary is the first.
func (d *deployment) endpoints() ([]*server, error) {
	if d.cluster == nil {
		return d.nodes[:1], nil
	}
	leader, err := d.cluster.leader()
	if err != nil {
		return nil, err
	}
	i := slices.Index(d.nodes, leader)
	return slices.Concat(d.nodes[i:], d.nodes[:i]), nil
}

// awaitBackgroundWork waits until the deployment is idle, and no child process rewrites a log. Larder has no such process, and is not
// asked, because its INFO would add to the CPU time of a short round.
func (b *bench) awaitBackgroundWork(d *deployment) error {
	if err := awaitIdle(d.nodes...); err != nil || d.isLarder {
		return err
	}
	return b.poll(clusterTimeout, idlePollInterval, func() (bool, error) {
		for _, s := range d.nodes {
			if rewriting, err := s.info("aof_rewrite_in_progress"); err != nil || rewriting == 1 {
				return false, err
			}
		}
		return true, nil
	})
}

// applicationLoad is a workload with its connections to a deployment.
type applicationLoad struct {
	conns    *connGroup
	clients  []*workloads.Client // in the order of conns
	depth    int
	nextStep atomic.Int64
}

// prepareLoad replaces the deployment's data with that of the workload, and connects to all endpoints in turn. The caller closes the
// connections.
func (b *bench) prepareLoad(d *deployment, w workloads.Workload) (l *applicationLoad, err error) {
	endpoints, err := d.endpoints()
	if err != nil {
		return nil, err
	}
	conns, err := b.connectInTurn(endpoints, w.Connections)
	defer func() {
		if err != nil {
			conns.close()
		}
	}()
	if err != nil {
		return nil, err
	}
	l = &applicationLoad{conns: conns, depth: w.Depth}
	for i, c := range conns.list {
		client := workloads.NewClient(c.Conn, w, uint64(i))
		if d.waitsForQuorum && mayWrite(w) {
			client.EndPipelinesWith(waitForQuorum, checkQuorum)
		}
		l.clients = append(l.clients, client)
	}
	steps, err := l.clients[0].SetUp(time.Now())
	if err != nil {
		return nil, fmt.Errorf("the setup on %s: %w", d.name, err)
	}
	l.nextStep.Store(int64(steps))
	if err := conns.all(func(i int, _ *respConn) error { return l.clients[i].LoadScript() }); err != nil {
		return nil, err
	}
	return l, b.awaitBackgroundWork(d)
}

// run sends pipelines on all connections for a time. The outcome counts the workload's steps as requests.
func (l *applicationLoad) run(ctx context.Context, duration time.Duration) (outcome, error) {
	o, err := l.conns.loop(ctx, loopPlan{duration: duration, step: func(client, _ int) error {
		first := int(l.nextStep.Add(int64(l.depth))) - l.depth
		return l.clients[client].RunPipeline(first, time.Now())
	}})
	o.requests *= l.depth
	return o, err
}
