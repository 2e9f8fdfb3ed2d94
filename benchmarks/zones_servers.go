package main

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The servers of the zones benchmark.
const (
	zoneValkey         = "valkey"          // a primary and two asynchronous replicas, with appendfsync everysec
	zoneDefault        = "default"         // Larder
	zoneLeases         = "leases"          // Larder with follower-leases
	zoneBaseline       = "baseline"        // another binary of Larder
	zoneBaselineLeases = "baseline-leases" // that binary with lease-reads
)

var zoneServers = []string{zoneValkey, zoneDefault, zoneLeases, zoneBaseline, zoneBaselineLeases}

// The ports are the same in every zone.
const (
	zonePort    = 7000
	zoneTLSPort = 7001
)

// zoneSettleTime lets Larder return to its state at a light load: it uses more CPUs after the fill, and batches less after WAIT.
const zoneSettleTime = 2 * time.Second

// zoneDeployment is one of zoneServers, with a node in each zone.
type zoneDeployment struct {
	*zonesRun
	name   string
	trust  *tls.Config // nil without TLS
	nodes  []*zoneNode
	leader *zoneNode
}

// start starts the nodes and writes the keys. The caller destroys the deployment, also after an error.
func (d *zoneDeployment) start(secure bool) (err error) {
	var directives []string
	if secure {
		var files []string
		if files, d.trust, err = d.createCertificate(d.network.zones...); err != nil {
			return err
		}
		directives = slices.Concat(files, []string{"--tls-port", strconv.Itoa(zoneTLSPort), "--tls-cluster", "yes", "--tls-replication", "yes"})
	}
	if err := d.launch(directives...); err != nil {
		return err
	}
	if err := d.awaitReplicas(); err != nil {
		return err
	}
	set := func(out []byte, rng *rand.Rand, value []byte, i int) []byte {
		randomize(rng, value)
		return appendZoneSet(out, i, value)
	}
	if err := d.runPipelined(d.leader.server, zoneKeys, set, zoneValueBytes, func(reply []byte) bool { return reply[0] == '+' }); err != nil {
		return err
	}
	if err := d.awaitReplicas(); err != nil {
		return err
	}
	if d.name != zoneValkey {
		err = d.sleep(zoneSettleTime)
	}
	for _, n := range d.nodes {
		if d.syscallTracepoint != 0 && err == nil {
			err = n.countSyscalls(d.syscallTracepoint)
		}
	}
	return err
}

// launch starts a node in each zone, and waits until all respond.
func (d *zoneDeployment) launch(directives ...string) (err error) {
	common := []string{"--port", strconv.Itoa(zonePort), "--protected-mode", "no", "--loglevel", "warning"}
	for _, z := range d.network.zones {
		s := &server{name: fmt.Sprint(d.name, " in zone ", z.number), zone: z, port: zonePort}
		if s.dir, err = os.MkdirTemp(d.dir, "zone-"); err != nil {
			return err
		}
		s.args = slices.Concat(d.commandLine(z), common, directives, []string{"--bind", z.ip(), "--dir", s.dir})
		if err := s.launch(); err != nil {
			return err
		}
		d.nodes = append(d.nodes, &zoneNode{server: s})
	}
	for _, n := range d.nodes {
		if err := n.await(d.ctx, "PING\r\n", "+PONG"); err != nil {
			return err
		}
	}
	return nil
}

// commandLine returns the program of a zone's node, and the arguments that are specific to it.
func (d *zoneDeployment) commandLine(z *zone) []string {
	if d.name == zoneValkey {
		args := []string{d.valkey, "--appendonly", "yes", "--save", "", "--repl-diskless-sync-delay", "0"}
		if primary := d.network.zones[0]; z != primary {
			args = append(args, "--replicaof", primary.ip(), d.clientPort())
		}
		return args
	}
	var seeds []string
	for _, other := range d.network.zones {
		seeds = append(seeds, net.JoinHostPort(other.ip(), strconv.Itoa(zonePort)))
	}
	return append(map[string][]string{
		zoneDefault:        {d.larder, "server"},
		zoneLeases:         {d.larder, "server", "--follower-leases", "yes"},
		zoneBaseline:       {d.baseline, "server"},
		zoneBaselineLeases: {d.baseline, "server", "--lease-reads", "yes"},
	}[d.name], "--cluster-secret", "benchmarks", "--cluster-zone", fmt.Sprint("zone-", z.number),
		"--cluster-expect", strconv.Itoa(zoneCount), "--cluster-join", strings.Join(seeds, ","),
		// A new node prepares a segment of the default size for up to half a minute, which would count as the cost of requests.
		"--log-segment-size", "4mb")
}

func (d *zoneDeployment) clientPort() string {
	if d.trust != nil {
		return strconv.Itoa(zoneTLSPort)
	}
	return strconv.Itoa(zonePort)
}

func (d *zoneDeployment) cluster() *cluster {
	c := &cluster{b: d.bench}
	for _, n := range d.nodes {
		c.nodes = append(c.nodes, n.server)
	}
	return c
}

func (d *zoneDeployment) findLeader() error {
	leader, err := d.cluster().leader()
	if err == nil {
		d.leader = d.nodes[leader.zone.number-1]
	}
	return err
}

// awaitReplicas finds the leader, and waits until both other nodes have its writes.
func (d *zoneDeployment) awaitReplicas() error {
	err := d.poll(clusterTimeout, 50*time.Millisecond, func() (bool, error) {
		if err := d.findLeader(); err != nil {
			return false, err
		}
		c, err := d.dial(d.leader, d.leader)
		if err != nil {
			return false, err
		}
		defer c.Close()
		if c.do("SET", "caught-up", "now") != nil {
			return false, nil
		}
		followers := strconv.Itoa(zoneCount - 1)
		acknowledged, _ := c.roundTrip(encodeCommand("WAIT", followers, "1000")) // an error is retried
		return acknowledged == followers, nil
	})
	if err != nil {
		return fmt.Errorf("waiting for the replicas: %w; %s", err, d.cluster().logs())
	}
	return nil
}

// follower returns a node other than the leader.
func (d *zoneDeployment) follower() *zoneNode { return d.nodes[d.leader.zone.number%zoneCount] }

// nodeFor returns the node that a client in the zone of home uses.
func (d *zoneDeployment) nodeFor(home *zoneNode) *zoneNode {
	if d.name == zoneValkey {
		return d.leader
	}
	return home
}

// dial connects a client in the zone of from to a node. The connection lasts for one measurement.
func (d *zoneDeployment) dial(from, to *zoneNode) (*respConn, error) {
	conn, err := from.zone.dial(net.JoinHostPort(to.zone.ip(), d.clientPort()), clusterTimeout)
	if err != nil {
		return nil, err
	}
	_ = conn.SetDeadline(time.Now().Add(d.zonesOptions.duration + clusterTimeout)) // fails only on a closed connection
	if d.trust != nil {
		conn = tls.Client(conn, &tls.Config{RootCAs: d.trust.RootCAs, ServerName: to.zone.ip()})
	}
	return &respConn{conn, bufio.NewReader(conn)}, nil
}

func (d *zoneDeployment) destroy() {
	for _, n := range d.nodes {
		n.destroy()
		for _, counter := range n.syscallCounters {
			_ = counter.Close()
		}
	}
}
