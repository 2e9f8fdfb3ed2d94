package simulation

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"
)

// LinkState describes the link from one machine to another.
type LinkState struct {
	Cut    bool          // data is held until the link is restored, as with TCP retransmission
	Delay  time.Duration // in addition to the base delay
	Jitter time.Duration // the maximum of a further random delay for each write

	Loss       float64 // the chance that a packet is lost. A write whose last packet is lost waits for retransmissions.
	MaxPacket  int     // if not 0, a larger write is held like data on a cut link, along with all that follows it
	Rate       int     // if not 0, the bytes per second of each connection
	Firewalled bool    // only connections that the destination has opened work
	Rejected   bool    // new connections are refused
}

const (
	// keepAliveTimeout is how long a connection survives a cut link.
	keepAliveTimeout = 10 * time.Second
	// minRetransmission is TCP's shortest retransmission timeout.
	minRetransmission = 200 * time.Millisecond
	// rateQuantum is the number of bytes that arrive together on a link with a Rate.
	rateQuantum = 16 << 10
	// defaultSendWindow is the initial Network.sendWindow.
	defaultSendWindow = 1 << 20
)

// baseDelays are the maximum delays of healthy links, from one rack to distant sites. The longer the delay, the more data
// is in flight when a fault occurs.
var baseDelays = []time.Duration{200 * time.Microsecond, 2 * time.Millisecond, 10 * time.Millisecond}

// Network connects machines in memory. One mutex guards all its state, and no goroutine sleeps while holding it.
type Network struct {
	mu         sync.Mutex
	rng        *rand.Rand
	baseDelay  time.Duration           // one of baseDelays
	sendWindow int                     // the bytes in flight at which a writer blocks
	linkStates map[[2]string]LinkState // by source and destination
	listeners  map[string]*listener    // by address
	conns      map[*conn]struct{}
	nameServer nameServer
	lastPort   int // the last ephemeral port
	messages   int64
	bytes      int64 // in those messages
}

// Traffic returns the number of messages that servers and clients have sent, and their size.
func (n *Network) Traffic() (messages, bytes int64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.messages, n.bytes
}

// NewNetwork returns a network whose delays are drawn from the seed.
func NewNetwork(seed uint64) *Network {
	rng := rand.New(rand.NewPCG(seed, 0x6e6574))
	return &Network{rng: rng, baseDelay: baseDelays[rng.IntN(len(baseDelays))], sendWindow: defaultSendWindow, linkStates: map[[2]string]LinkState{}, listeners: map[string]*listener{},
		conns: map[*conn]struct{}{}, lastPort: 32768}
}

// SetLink changes the state of the link from one machine to another.
func (n *Network) SetLink(from, to string, w LinkState) {
	n.mu.Lock()
	defer n.mu.Unlock()
	before := n.linkStates[[2]string{from, to}]
	n.linkStates[[2]string{from, to}] = w
	for c := range n.conns {
		if c.host.ip == to && c.peerHost == from {
			c.in.changed.Broadcast() // the other end may be closed by now
		}
		if c.host.ip == from && c.peerHost == to {
			c.out.changed.Broadcast()
			if w.Cut && !before.Cut {
				time.AfterFunc(keepAliveTimeout, c.expire)
			}
		}
	}
}

// resetConnections resets the connections between two machines, as a firewall does that has forgotten them.
func (n *Network) resetConnections(a, b string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conns {
		if c.host.ip == a && c.peerHost == b && c.out.err == nil {
			c.out.err, c.in.err = syscall.ECONNRESET, syscall.ECONNRESET
			c.in.changed.Broadcast()
			c.out.changed.Broadcast()
		}
	}
}

func (n *Network) isCutLocked(from, to string) bool { return n.linkStates[[2]string{from, to}].Cut }

// arrivalLocked returns the arrival time of data that is sent now.
func (n *Network) arrivalLocked(from, to string) time.Time {
	w := n.linkStates[[2]string{from, to}]
	delay := w.Delay + time.Duration(n.rng.Int64N(int64(n.baseDelay+w.Jitter)))
	for timeout := minRetransmission; w.Loss > 0 && timeout < keepAliveTimeout && n.rng.Float64() < w.Loss; timeout *= 2 {
		delay += timeout
	}
	return time.Now().Add(delay)
}

// Host is the network as one process sees it. It implements transport.Network.
type Host struct {
	network *Network
	ip      string
	dead    bool // guarded by Network.mu
}

// Host returns a Host for a new process on a machine.
func (n *Network) Host(ip string) *Host { return &Host{network: n, ip: ip} }

// Kill resets all connections of the process, as the kernel does when it is killed, and makes its later calls fail.
func (h *Host) Kill() {
	n := h.network
	n.mu.Lock()
	defer n.mu.Unlock()
	h.dead = true
	for _, l := range n.listeners {
		if l.host == h {
			l.closeLocked()
		}
	}
	for c := range n.conns {
		if c.host == h {
			c.closeLocked(syscall.ECONNRESET)
		}
	}
}

func (h *Host) isDead() bool {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	return h.dead
}

// opError returns the error of a failed call.
func opError(op, address string, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Addr: tcpAddr(address), Err: err}
}

func tcpAddr(address string) *net.TCPAddr {
	host, port, _ := net.SplitHostPort(address) // made by JoinHostPort
	number, _ := strconv.Atoi(port)
	return &net.TCPAddr{IP: net.ParseIP(host), Port: number}
}

// Listen implements transport.Network.
func (h *Host) Listen(_ context.Context, _, address string) (net.Listener, error) {
	n := h.network
	n.mu.Lock()
	defer n.mu.Unlock()
	if h.dead {
		return nil, opError("listen", address, syscall.ENETDOWN)
	}
	if n.listeners[address] != nil {
		return nil, opError("listen", address, syscall.EADDRINUSE)
	}
	l := &listener{host: h, address: address}
	l.changed.L = &n.mu
	n.listeners[address] = l
	return l, nil
}

// DialContext implements transport.Network.
func (h *Host) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	if network == "udp" { // nothing is sent: the caller only needs the local address
		return &conn{local: tcpAddr(net.JoinHostPort(h.ip, "0")), host: h, in: newStream(h.network), out: newStream(h.network)}, nil
	}
	host, port, _ := net.SplitHostPort(address) // a malformed address is refused below
	ips, err := h.LookupHost(ctx, host)
	if err != nil {
		return nil, opError("dial", address, err)
	}
	remoteIP, address := ips[0], net.JoinHostPort(ips[0], port)
	for {
		c, err := h.dial(remoteIP, address)
		if c != nil || err != nil {
			return c, err
		}
		select { // the connection request is retransmitted
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return nil, opError("dial", address, os.ErrDeadlineExceeded)
		}
	}
}

// dial returns neither a connection nor an error while the link is cut.
func (h *Host) dial(to, address string) (net.Conn, error) {
	n := h.network
	n.mu.Lock()
	defer n.mu.Unlock()
	if h.dead {
		return nil, opError("dial", address, syscall.ENETDOWN)
	}
	if n.isCutLocked(h.ip, to) || n.isCutLocked(to, h.ip) || n.linkStates[[2]string{h.ip, to}].Firewalled {
		return nil, nil
	}
	l := n.listeners[address]
	if l == nil || n.linkStates[[2]string{h.ip, to}].Rejected {
		return nil, opError("dial", address, syscall.ECONNREFUSED)
	}
	n.lastPort = 32768 + (n.lastPort+1)%32768
	local := tcpAddr(net.JoinHostPort(h.ip, strconv.Itoa(n.lastPort)))
	here, there := n.connectLocked(h, l.host, local, tcpAddr(address))
	l.backlog = append(l.backlog, there)
	l.changed.Broadcast()
	return here, nil
}

// Pair implements transport.Network.
func (h *Host) Pair() (a, b net.Conn, err error) {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	if h.dead {
		return nil, nil, syscall.ENETDOWN
	}
	at := tcpAddr(net.JoinHostPort(h.ip, "0"))
	here, there := h.network.connectLocked(h, h, at, at)
	return here, there, nil
}

func (n *Network) connectLocked(from, to *Host, local, remote *net.TCPAddr) (here, there *conn) {
	out, in := newStream(n), newStream(n)
	here = &conn{local: local, remote: remote, host: from, peerHost: to.ip, in: in, out: out, dialed: true}
	there = &conn{local: remote, remote: local, host: to, peerHost: from.ip, in: out, out: in}
	n.conns[here], n.conns[there] = struct{}{}, struct{}{}
	return here, there
}

type listener struct {
	host    *Host
	address string
	changed sync.Cond
	backlog []net.Conn
	closed  bool
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	n := l.host.network
	n.mu.Lock()
	defer n.mu.Unlock()
	for len(l.backlog) == 0 && !l.closed {
		l.changed.Wait()
	}
	if l.closed {
		return nil, opError("accept", l.address, net.ErrClosed)
	}
	c := l.backlog[0]
	l.backlog = l.backlog[1:]
	return c, nil
}

// Addr implements net.Listener.
func (l *listener) Addr() net.Addr { return tcpAddr(l.address) }

// Close implements net.Listener.
func (l *listener) Close() error {
	l.host.network.mu.Lock()
	defer l.host.network.mu.Unlock()
	if l.closed {
		return opError("close", l.address, net.ErrClosed)
	}
	l.closeLocked()
	return nil
}

func (l *listener) closeLocked() {
	l.closed = true
	delete(l.host.network.listeners, l.address)
	for _, c := range l.backlog {
		c.(*conn).closeLocked(syscall.ECONNRESET)
	}
	l.backlog = nil
	l.changed.Broadcast()
}

// stream is one direction of a connection. Network.mu guards it.
type stream struct {
	changed       sync.Cond // signals every change that a reader or a writer may be waiting for
	segments      []segment // written and not yet read
	bytes         int
	discarded     int       // bytes that the reader had not read when it closed
	sentUntil     time.Time // when a link with a Rate will have sent the segments
	writerClosed  bool
	readerClosed  bool
	err           error // returned to both ends
	readDeadline  time.Time
	writeDeadline time.Time
}

type segment struct {
	data    []byte
	arrives time.Time
	size    int // as written
}

func newStream(n *Network) *stream {
	s := new(stream)
	s.changed.L = &n.mu
	return s
}

// waitLocked waits for a change, or until the earliest of the non-zero times.
func (s *stream) waitLocked(until ...time.Time) {
	until = slices.DeleteFunc(until, time.Time.IsZero)
	if len(until) == 0 {
		s.changed.Wait()
		return
	}
	t := time.AfterFunc(time.Until(slices.MinFunc(until, time.Time.Compare)), func() {
		s.changed.L.Lock() // not before the caller waits
		defer s.changed.L.Unlock()
		s.changed.Broadcast()
	})
	s.changed.Wait()
	t.Stop()
}

func hasPassed(t time.Time) bool { return !t.IsZero() && !time.Now().Before(t) }

type conn struct {
	local, remote *net.TCPAddr
	host          *Host
	peerHost      string
	in, out       *stream
	dialed        bool // this end has opened the connection
	closed        bool // guarded by Network.mu
}

// Read implements net.Conn.
func (c *conn) Read(p []byte) (int, error) {
	n, s := c.host.network, c.in
	n.mu.Lock()
	defer n.mu.Unlock()
	for {
		link := n.linkStates[[2]string{c.peerHost, c.host.ip}]
		cut := link.Cut || link.Firewalled && !c.dialed || len(s.segments) > 0 && link.drops(s.segments[0])
		switch {
		case c.closed:
			return 0, c.opError("read", net.ErrClosed)
		case hasPassed(s.readDeadline):
			return 0, c.opError("read", os.ErrDeadlineExceeded)
		case len(p) == 0:
			return 0, nil
		case s.err != nil:
			return 0, c.opError("read", s.err)
		case !cut && len(s.segments) > 0 && hasPassed(s.segments[0].arrives):
			return s.takeLocked(p, link), nil
		case !cut && len(s.segments) == 0 && s.writerClosed:
			return 0, io.EOF
		}
		next := time.Time{}
		if !cut && len(s.segments) > 0 {
			next = s.segments[0].arrives
		}
		s.waitLocked(next, s.readDeadline)
	}
}

func (w LinkState) drops(s segment) bool { return w.MaxPacket > 0 && s.size > w.MaxPacket }

// takeLocked reads the data that has arrived.
func (s *stream) takeLocked(p []byte, link LinkState) (read int) {
	for len(s.segments) > 0 && read < len(p) && hasPassed(s.segments[0].arrives) && !link.drops(s.segments[0]) {
		first := &s.segments[0]
		k := copy(p[read:], first.data)
		read += k
		if first.data = first.data[k:]; len(first.data) == 0 {
			s.segments[0] = segment{}
			s.segments = s.segments[1:]
		}
	}
	s.bytes -= read
	s.changed.Broadcast()
	return read
}

// Write implements net.Conn.
func (c *conn) Write(p []byte) (written int, err error) {
	n, s := c.host.network, c.out
	n.mu.Lock()
	defer n.mu.Unlock()
	for {
		switch {
		case c.closed || s.writerClosed:
			return written, c.opError("write", net.ErrClosed)
		case hasPassed(s.writeDeadline):
			return written, c.opError("write", os.ErrDeadlineExceeded)
		case s.err != nil:
			return written, c.opError("write", s.err)
		case s.readerClosed && !n.isCutLocked(c.peerHost, c.host.ip):
			return written, c.opError("write", syscall.EPIPE)
		case len(p) == 0:
			return written, nil
		}
		room := n.sendWindow - s.bytes
		if room <= 0 {
			s.waitLocked(s.writeDeadline)
			continue
		}
		k := min(room, len(p))
		arrives := n.arrivalLocked(c.host.ip, c.peerHost)
		if rate := n.linkStates[[2]string{c.host.ip, c.peerHost}].Rate; rate > 0 {
			k = min(k, rateQuantum)
			queued := max(time.Until(s.sentUntil), 0) + time.Duration(k)*time.Second/time.Duration(rate)
			s.sentUntil, arrives = time.Now().Add(queued), arrives.Add(queued)
		}
		if last := len(s.segments) - 1; last >= 0 && arrives.Before(s.segments[last].arrives) {
			arrives = s.segments[last].arrives // data arrives in order
		}
		s.segments = append(s.segments, segment{slices.Clone(p[:k]), arrives, k})
		s.bytes += k
		n.messages, n.bytes = n.messages+1, n.bytes+int64(k)
		p, written = p[k:], written+k
		s.changed.Broadcast()
	}
}

// Unacknowledged returns the number of written bytes that the other end has not read yet.
func (c *conn) Unacknowledged() int {
	c.host.network.mu.Lock()
	defer c.host.network.mu.Unlock()
	return c.out.bytes + c.out.discarded
}

func (c *conn) opError(op string, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Source: c.local, Addr: c.remote, Err: err}
}

// Close implements net.Conn. Written bytes still arrive.
func (c *conn) Close() error {
	c.host.network.mu.Lock()
	defer c.host.network.mu.Unlock()
	if c.closed {
		return c.opError("close", net.ErrClosed)
	}
	c.closeLocked(nil)
	return nil
}

// closeLocked closes the connection. If err is not nil, the peer gets it instead of the data in flight.
func (c *conn) closeLocked(err error) {
	c.closed = true
	c.out.writerClosed, c.in.readerClosed = true, true
	if err != nil && c.out.err == nil {
		c.out.err, c.in.err = err, err
	}
	c.in.segments, c.in.bytes, c.in.discarded = nil, 0, c.in.discarded+c.in.bytes
	delete(c.host.network.conns, c)
	c.in.changed.Broadcast()
	c.out.changed.Broadcast()
}

// CloseWrite shuts down the sending side.
func (c *conn) CloseWrite() error {
	c.host.network.mu.Lock()
	defer c.host.network.mu.Unlock()
	if c.closed {
		return c.opError("close", net.ErrClosed)
	}
	c.out.writerClosed = true
	c.out.changed.Broadcast()
	return nil
}

// expire breaks the connection if its link is still cut.
func (c *conn) expire() {
	n := c.host.network
	n.mu.Lock()
	defer n.mu.Unlock()
	if !c.closed && n.isCutLocked(c.host.ip, c.peerHost) {
		for _, s := range []*stream{c.in, c.out} {
			s.err = syscall.ETIMEDOUT
			s.changed.Broadcast()
		}
	}
}

// LocalAddr implements net.Conn.
func (c *conn) LocalAddr() net.Addr { return c.local }

// RemoteAddr implements net.Conn.
func (c *conn) RemoteAddr() net.Addr { return c.remote }

func (c *conn) setDeadline(t time.Time, s *stream, deadline *time.Time) error {
	c.host.network.mu.Lock()
	defer c.host.network.mu.Unlock()
	if c.closed {
		return c.opError("set", net.ErrClosed)
	}
	*deadline = t
	s.changed.Broadcast()
	return nil
}

// SetReadDeadline implements net.Conn.
func (c *conn) SetReadDeadline(t time.Time) error { return c.setDeadline(t, c.in, &c.in.readDeadline) }

// SetWriteDeadline implements net.Conn.
func (c *conn) SetWriteDeadline(t time.Time) error {
	return c.setDeadline(t, c.out, &c.out.writeDeadline)
}

// SetDeadline implements net.Conn.
func (c *conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// String names the connection's ends.
func (c *conn) String() string { return fmt.Sprintf("%v → %v", c.local, c.remote) }
