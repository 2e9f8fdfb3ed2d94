package lardertest

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/embedded"
)

// Node is one machine of a cluster.
type Node struct {
	cluster      *Cluster
	index        int
	plainPort    *port
	clientPort   *port   // the port of Addr: plainPort, or another with the directive TLS
	sentinelPort *port   // nil without the directive Sentinel
	peerPort     *port   // nil for a single server
	ports        []*port // all of the above
	disk         disk
	log          logBuffer

	fault    atomic.Pointer[embedded.Fault]
	isolated atomic.Bool
	process  atomic.Pointer[process] // the latest; nil before the first has started
	turn     chan struct{}           // has an element while the node starts or closes
}

// process is one run of a node's server.
type process struct {
	embedded.Process
	network *network
	stop    func()        // makes the server release its resources; it does not wait
	exited  chan struct{} // closed when that is done
	client  client
}

// openPorts chooses the node's ports. The node must be closed also after a failure.
func (n *Node) openPorts(hasPeers bool) (err error) {
	open := func(needed bool) (p *port) {
		if needed && err == nil {
			if p, err = newPort(); err == nil {
				n.ports = append(n.ports, p)
			}
		}
		return p
	}
	n.plainPort, n.peerPort, n.sentinelPort = open(true), open(hasPeers), open(n.cluster.features.sentinel)
	n.clientPort = cmp.Or(open(n.cluster.features.tls), n.plainPort)
	return err
}

// String returns the node's name in messages, such as "node 0".
func (n *Node) String() string { return fmt.Sprint("node ", n.index) }

// Addr returns the node's address, as host:port. It stays the same across restarts.
func (n *Node) Addr() string { return n.clientPort.addr }

// Port returns the port of [Node.Addr], in decimal.
func (n *Node) Port() string { return strconv.Itoa(n.clientPort.number) }

// running returns the node's process, or nil if it is down.
func (n *Node) running() *process {
	if p := n.process.Load(); p != nil && !p.Killed() {
		return p
	}
	return nil
}

// isReachable reports whether the node is running and not isolated.
func (n *Node) isReachable() bool { return n.running() != nil && !n.isolated.Load() }

// Kill crashes the node, as kill -9 does. All its connections break at once, new ones are refused, and commands in flight
// get no reply. The node hands over no leadership and takes no checkpoint. Its acknowledged writes remain on its disk.
func (n *Node) Kill() {
	n.cluster.t.Helper()
	n.cluster.checkOpen("Kill")
	n.kill()
}

func (n *Node) kill() {
	if p := n.process.Load(); p != nil {
		p.kill()
	}
}

func (p *process) kill() {
	p.Kill()
	p.network.close()
	p.stop()
}

// Restart kills the node if it is running, and starts it again with the same address and data. It returns when the node
// accepts connections. An isolated node stays isolated.
func (n *Node) Restart() {
	n.cluster.t.Helper()
	n.cluster.checkOpen("Restart")
	n.cluster.check(n.start())
}

// Isolate cuts the node off from all other nodes until [Cluster.Heal]. Clients can still reach it.
func (n *Node) Isolate() {
	n.cluster.t.Helper()
	n.cluster.checkOpen("Isolate")
	if len(n.cluster.nodes) == 1 {
		n.cluster.check(errors.New("a single node has no peers to be isolated from"))
	}
	n.isolated.Store(true)
	for _, other := range n.cluster.nodes {
		if p := other.process.Load(); p != nil {
			p.network.closeSevered()
		}
	}
}

// start replaces the node's process with a new one.
func (n *Node) start() error {
	n.turn <- struct{}{}
	defer func() { <-n.turn }()
	if err := n.awaitExit(); err != nil {
		return err
	}
	if n.cluster.closed.Load() {
		return errors.New("the server has been closed")
	}
	p := &process{network: newNetwork(n), exited: make(chan struct{})}
	p.Clock, p.Fault, p.SentinelPorts, p.client.turn = &n.cluster.clock, &n.fault, n.cluster.sentinelPorts(), make(chan struct{}, 1)
	if err := n.run(p); err != nil {
		p.network.close()
		return fmt.Errorf("%s cannot start: %w", n, err)
	}
	n.process.Store(p)
	p.network.closeSevered() // Isolate may have missed the process
	return nil
}

// awaitExit kills the node's process, and waits until it has released its resources.
func (n *Node) awaitExit() error {
	p := n.process.Load()
	if p == nil {
		return nil
	}
	p.kill()
	late := time.NewTimer(timeout)
	defer late.Stop()
	select {
	case <-p.exited:
		return nil
	case <-late.C:
		return fmt.Errorf("%s has not stopped within %v", n, timeout)
	}
}

func (n *Node) close() error {
	n.turn <- struct{}{}
	defer func() { <-n.turn }()
	err := n.awaitExit()
	for _, p := range n.ports {
		p.close()
	}
	n.disk = nil // the test may keep the Node
	return err
}
