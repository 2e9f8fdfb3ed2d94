package lardertest

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/embedded"
)

// Node is one machine of a cluster.
type Node struct {
	cluster    *Cluster
	index      int
	clientPort *port
	peerPort   *port // nil for a single server
	disk       disk
	log        logBuffer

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

func newNode(c *Cluster, index int, hasPeers bool) (n *Node, err error) {
	n = &Node{cluster: c, index: index, disk: newDisk(), turn: make(chan struct{}, 1)}
	if n.clientPort, err = newPort(); err != nil || !hasPeers {
		return n, err
	}
	if n.peerPort, err = newPort(); err != nil {
		n.clientPort.close()
	}
	return n, err
}

// String returns the node's name in messages, such as "node 0".
func (n *Node) String() string { return fmt.Sprint("node ", n.index) }

// Addr returns the node's address, as host:port. It stays the same across restarts.
func (n *Node) Addr() string { return n.clientPort.addr }

// running returns the node's process, or nil if it is down.
func (n *Node) running() *process {
	if p := n.process.Load(); p != nil && !p.Killed() {
		return p
	}
	return nil
}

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
	p.Clock, p.client.turn = &n.cluster.clock, make(chan struct{}, 1)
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
		p.client.close()
		return nil
	case <-late.C:
		return fmt.Errorf("%s has not stopped within %v", n, timeout)
	}
}

func (n *Node) close() error {
	n.turn <- struct{}{}
	defer func() { <-n.turn }()
	err := n.awaitExit()
	if n.clientPort.close(); n.peerPort != nil {
		n.peerPort.close()
	}
	n.disk = nil // the test may keep the Node
	return err
}
