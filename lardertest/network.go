package lardertest

import (
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"syscall"

	"github.com/larder-db/larder/internal/lock"
)

// network is the loopback network as one process sees it. It tracks the process's sockets, so that a kill or an
// isolation can break them at once.
type network struct {
	node   *Node
	closed atomic.Bool
	mu     struct {
		lock.Leaf
		sockets map[io.Closer]*Node // each with the other node that it has dialed, or nil
	}
}

func newNetwork(n *Node) *network {
	w := &network{node: n}
	w.mu.sockets = map[io.Closer]*Node{}
	return w
}

// isSevered reports whether the link to another node is cut.
func (w *network) isSevered(to *Node) bool {
	return to != nil && to != w.node && (w.node.isolated.Load() || to.isolated.Load())
}

// track adds a socket. If the socket must not exist, track closes it and returns an error.
func (w *network) track(socket io.Closer, to *Node) error {
	w.mu.Lock()
	allowed := !w.closed.Load() && !w.isSevered(to)
	if allowed {
		w.mu.sockets[socket] = to
	}
	w.mu.Unlock()
	if !allowed {
		return errors.Join(net.ErrClosed, socket.Close())
	}
	return nil
}

func (w *network) untrack(socket io.Closer) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.mu.sockets, socket)
}

// close closes all sockets, and refuses new ones.
func (w *network) close() {
	w.closed.Store(true)
	w.closeWhere(func(*Node) bool { return true })
}

// closeSevered closes the connections on links that are cut. Each connection between nodes is closed by its dialer.
func (w *network) closeSevered() { w.closeWhere(w.isSevered) }

func (w *network) closeWhere(match func(to *Node) bool) {
	var sockets []io.Closer
	w.mu.Lock()
	for socket, to := range w.mu.sockets {
		if match(to) {
			sockets = append(sockets, socket)
		}
	}
	w.mu.Unlock()
	for _, socket := range sockets {
		_ = socket.Close() // the server may have closed it concurrently
	}
}

// findPort returns the node and the port that have an address, or nil.
func (c *Cluster) findPort(address string) (*Node, *port) {
	for _, n := range c.nodes {
		for _, p := range n.ports {
			if p.addr == address {
				return n, p
			}
		}
	}
	return nil, nil
}

// Listen implements transport.Network.
func (w *network) Listen(ctx context.Context, kind, address string) (ln net.Listener, err error) {
	if _, p := w.node.cluster.findPort(address); p != nil {
		ln, err = p.listen()
	} else { // a directive has opened another port
		ln, err = new(net.ListenConfig).Listen(ctx, kind, address)
	}
	if err != nil {
		return nil, err
	}
	l := &listener{ln, w}
	return l, w.track(l, nil)
}

// DialContext implements transport.Network.
func (w *network) DialContext(ctx context.Context, kind, address string) (net.Conn, error) {
	to, _ := w.node.cluster.findPort(address)
	if w.isSevered(to) {
		return nil, &net.OpError{Op: "dial", Net: kind, Err: syscall.EHOSTUNREACH}
	}
	raw, err := new(net.Dialer).DialContext(ctx, kind, address)
	if err != nil {
		return nil, err
	}
	c := &conn{raw, w}
	if err := w.track(c, to); err != nil {
		return nil, &net.OpError{Op: "dial", Net: kind, Err: err}
	}
	return c, nil
}

type listener struct {
	net.Listener
	network *network
}

func (l *listener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &conn{raw, l.network}
	if err := l.network.track(c, nil); err != nil {
		return nil, err
	}
	return c, nil
}

func (l *listener) Close() error {
	defer l.network.untrack(l)
	return l.Listener.Close()
}

type conn struct {
	net.Conn
	network *network
}

// NetConn gives the server access to the socket, for half-closes.
func (c *conn) NetConn() net.Conn { return c.Conn }

// Write fails as soon as the network is closed, so that no client sees the server react to the loss of other connections.
func (c *conn) Write(b []byte) (int, error) {
	if c.network.closed.Load() {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(b)
}

func (c *conn) Close() error {
	defer c.network.untrack(c)
	return c.Conn.Close()
}
