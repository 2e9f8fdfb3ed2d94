package raftfsm

import (
	"context"
	"maps"
	"net"
	"sync"
	"syscall"
	"time"
)

// pipeLatency is the time that a write or a refusal takes in a pipeNetwork.
const pipeLatency = 500 * time.Microsecond

// pipeNetwork connects the endpoints of processes in memory, so that it works in simulated time. Each process is named
// like its host.
type pipeNetwork struct {
	mu        sync.Mutex
	listeners map[string]*pipeListener
	conns     map[*pipeConn]bool
	rejected  map[[2]string]bool       // by dialer and acceptor
	paused    map[string]chan struct{} // closed when the process resumes
}

func newPipeNetwork() *pipeNetwork {
	return &pipeNetwork{listeners: map[string]*pipeListener{}, conns: map[*pipeConn]bool{}, rejected: map[[2]string]bool{}, paused: map[string]chan struct{}{}}
}

// reset ends the connections between two processes.
func (n *pipeNetwork) reset(a, b string) {
	n.mu.Lock()
	conns := maps.Clone(n.conns)
	n.mu.Unlock()
	for c := range conns {
		if c.process == a && c.peer == b || c.process == b && c.peer == a {
			_ = c.Close()
		}
	}
}

// setRejected makes new connections between two processes fail as refused, or work again.
func (n *pipeNetwork) setRejected(a, b string, rejected bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.rejected[[2]string{a, b}], n.rejected[[2]string{b, a}] = rejected, rejected
}

// pause keeps a process from reading, writing and dialing until resume is called. Its kernel still accepts connections.
func (n *pipeNetwork) pause(process string) (resume func()) {
	resumed := make(chan struct{})
	n.mu.Lock()
	defer n.mu.Unlock()
	n.paused[process] = resumed
	return sync.OnceFunc(func() { close(resumed) })
}

// awaitRunning blocks while a process is paused.
func (n *pipeNetwork) awaitRunning(process string) {
	n.mu.Lock()
	resumed := n.paused[process]
	n.mu.Unlock()
	if resumed != nil {
		<-resumed
	}
}

// pipeHost is the network as one process sees it. It implements peer.Network.
type pipeHost struct {
	*pipeNetwork
	process string
}

func (h pipeHost) Listen(context.Context, string, string) (net.Listener, error) {
	l := &pipeListener{queue: make(chan net.Conn, 256), closed: make(chan struct{})}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.listeners[h.process] = l
	return l, nil
}

func (h pipeHost) DialContext(_ context.Context, _, address string) (net.Conn, error) {
	h.awaitRunning(h.process)
	time.Sleep(2 * pipeLatency)
	to, _, _ := net.SplitHostPort(address)
	h.mu.Lock()
	defer h.mu.Unlock()
	l := h.listeners[to]
	if l == nil || h.rejected[[2]string{h.process, to}] || len(l.queue) == cap(l.queue) {
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	}
	a, b := net.Pipe()
	here, there := &pipeConn{a, h, to}, &pipeConn{b, pipeHost{h.pipeNetwork, to}, h.process}
	h.conns[here], h.conns[there] = true, true
	l.queue <- there
	return here, nil
}

type pipeListener struct {
	queue  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (l *pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.queue:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

type pipeConn struct {
	net.Conn
	pipeHost
	peer string
}

func (c *pipeConn) Read(b []byte) (int, error) {
	defer c.awaitRunning(c.process)
	return c.Conn.Read(b)
}

func (c *pipeConn) Write(b []byte) (int, error) {
	c.awaitRunning(c.process)
	time.Sleep(pipeLatency)
	return c.Conn.Write(b)
}

func (c *pipeConn) Close() error {
	c.mu.Lock()
	delete(c.conns, c)
	c.mu.Unlock()
	return c.Conn.Close()
}
