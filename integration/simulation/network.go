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

// Weather is what happens to bytes on the way from one machine to another.
type Weather struct {
	Cut    bool          // they wait until the way is there again, as TCP repeats them
	Delay  time.Duration // on top of the usual one
	Jitter time.Duration // up to which more is drawn for each write
}

const (
	// giveUp is how long a connection outlives its way: then keep-alive probes have failed.
	giveUp = 10 * time.Second
	// window is how many bytes may be on their way before a writer waits.
	window = 1 << 20
)

// usualDelays are up to how long bytes are on their way where nothing is wrong: in one rack, or between places. The longer that is, the more is
// under way when a fault comes.
var usualDelays = []time.Duration{200 * time.Microsecond, 2 * time.Millisecond, 10 * time.Millisecond}

// Network connects machines in memory. One lock guards all of it: nobody waits while holding it.
type Network struct {
	mu        sync.Mutex
	rng       *rand.Rand
	usual     time.Duration         // one of usualDelays
	weather   map[[2]string]Weather // by machines, from and to
	listeners map[string]*listener  // by address
	conns     map[*conn]struct{}
	port      int // the last one that a dialler got
	messages  int64
	bytes     int64 // of them
}

// Traffic is how many messages servers and clients have sent, and their bytes.
func (n *Network) Traffic() (messages, bytes int64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.messages, n.bytes
}

// NewNetwork makes a network whose delays are drawn from the seed.
func NewNetwork(seed uint64) *Network {
	rng := rand.New(rand.NewPCG(seed, 0x6e6574))
	return &Network{rng: rng, usual: usualDelays[rng.IntN(len(usualDelays))], weather: map[[2]string]Weather{}, listeners: map[string]*listener{},
		conns: map[*conn]struct{}{}, port: 32768}
}

// Set changes the weather on the way from one machine to another.
func (n *Network) Set(from, to string, w Weather) {
	n.mu.Lock()
	defer n.mu.Unlock()
	before := n.weather[[2]string{from, to}]
	n.weather[[2]string{from, to}] = w
	for c := range n.conns {
		if c.host.ip == to && c.peerHost == from {
			c.in.moved.Broadcast() // the other end may be closed by now
		}
		if c.host.ip == from && c.peerHost == to {
			c.out.moved.Broadcast()
			if w.Cut && !before.Cut {
				time.AfterFunc(giveUp, c.expire)
			}
		}
	}
}

func (n *Network) cutLocked(from, to string) bool { return n.weather[[2]string{from, to}].Cut }

// arrivalLocked is when bytes arrive that are sent now.
func (n *Network) arrivalLocked(from, to string) time.Time {
	w := n.weather[[2]string{from, to}]
	delay := w.Delay + time.Duration(n.rng.Int64N(int64(n.usual+w.Jitter)))
	return time.Now().Add(delay)
}

// Host is a machine for the life of one process on it. Its methods are those of the network as a server sees it.
type Host struct {
	network *Network
	ip      string
	dead    bool // guarded by Network.mu
}

// Host returns a machine's network. Each process on it gets one of its own.
func (n *Network) Host(ip string) *Host { return &Host{network: n, ip: ip} }

// Kill ends all connections of the process, as the system does for one that is killed. The process reaches nobody any more.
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

// refused is the error of a failed call.
func refused(op, address string, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Addr: addressOf(address), Err: err}
}

func addressOf(address string) *net.TCPAddr {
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
		return nil, refused("listen", address, syscall.ENETDOWN)
	}
	if n.listeners[address] != nil {
		return nil, refused("listen", address, syscall.EADDRINUSE)
	}
	l := &listener{host: h, address: address}
	l.moved.L = &n.mu
	n.listeners[address] = l
	return l, nil
}

// DialContext implements transport.Network.
func (h *Host) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	if network == "udp" { // nothing is sent: somebody wants to know the local address
		return &conn{local: addressOf(net.JoinHostPort(h.ip, "0")), host: h, in: newStream(h.network), out: newStream(h.network)}, nil
	}
	to := addressOf(address).IP.String()
	for {
		c, err := h.dial(to, address)
		if c != nil || err != nil {
			return c, err
		}
		select { // a request to connect is repeated
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return nil, refused("dial", address, os.ErrDeadlineExceeded)
		}
	}
}

// dial returns neither a connection nor an error while the way is cut.
func (h *Host) dial(to, address string) (net.Conn, error) {
	n := h.network
	n.mu.Lock()
	defer n.mu.Unlock()
	if h.dead {
		return nil, refused("dial", address, syscall.ENETDOWN)
	}
	if n.cutLocked(h.ip, to) || n.cutLocked(to, h.ip) {
		return nil, nil
	}
	l := n.listeners[address]
	if l == nil {
		return nil, refused("dial", address, syscall.ECONNREFUSED)
	}
	n.port = 32768 + (n.port+1)%32768
	local := addressOf(net.JoinHostPort(h.ip, strconv.Itoa(n.port)))
	here, there := n.connectLocked(h, l.host, local, addressOf(address))
	l.waiting = append(l.waiting, there)
	l.moved.Broadcast()
	return here, nil
}

// Pair implements transport.Network.
func (h *Host) Pair() (a, b net.Conn, err error) {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	if h.dead {
		return nil, nil, syscall.ENETDOWN
	}
	at := addressOf(net.JoinHostPort(h.ip, "0"))
	here, there := h.network.connectLocked(h, h, at, at)
	return here, there, nil
}

func (n *Network) connectLocked(from, to *Host, local, remote *net.TCPAddr) (here, there *conn) {
	out, in := newStream(n), newStream(n)
	here = &conn{local: local, remote: remote, host: from, peerHost: to.ip, in: in, out: out}
	there = &conn{local: remote, remote: local, host: to, peerHost: from.ip, in: out, out: in}
	n.conns[here], n.conns[there] = struct{}{}, struct{}{}
	return here, there
}

type listener struct {
	host    *Host
	address string
	moved   sync.Cond
	waiting []net.Conn
	closed  bool
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	n := l.host.network
	n.mu.Lock()
	defer n.mu.Unlock()
	for len(l.waiting) == 0 && !l.closed {
		l.moved.Wait()
	}
	if l.closed {
		return nil, refused("accept", l.address, net.ErrClosed)
	}
	c := l.waiting[0]
	l.waiting = l.waiting[1:]
	return c, nil
}

// Addr implements net.Listener.
func (l *listener) Addr() net.Addr { return addressOf(l.address) }

// Close implements net.Listener.
func (l *listener) Close() error {
	l.host.network.mu.Lock()
	defer l.host.network.mu.Unlock()
	if l.closed {
		return refused("close", l.address, net.ErrClosed)
	}
	l.closeLocked()
	return nil
}

func (l *listener) closeLocked() {
	l.closed = true
	delete(l.host.network.listeners, l.address)
	for _, c := range l.waiting {
		c.(*conn).closeLocked(syscall.ECONNRESET)
	}
	l.waiting = nil
	l.moved.Broadcast()
}

// stream is one direction of a connection. Network.mu guards it.
type stream struct {
	moved    sync.Cond // told of all that a reader or a writer may wait for
	segments []segment // written and not yet read
	bytes    int
	ended    bool  // nothing more will be written
	unread   bool  // nobody will read any more
	broken   error // what both ends are told
	readBy   time.Time
	writeBy  time.Time
}

type segment struct {
	b       []byte
	arrives time.Time
}

func newStream(n *Network) *stream {
	s := new(stream)
	s.moved.L = &n.mu
	return s
}

// waitLocked waits until something has moved, or until a time that is not zero.
func (s *stream) waitLocked(until ...time.Time) {
	until = slices.DeleteFunc(until, time.Time.IsZero)
	if len(until) == 0 {
		s.moved.Wait()
		return
	}
	t := time.AfterFunc(time.Until(slices.MinFunc(until, time.Time.Compare)), func() {
		s.moved.L.Lock() // not before the caller waits
		defer s.moved.L.Unlock()
		s.moved.Broadcast()
	})
	s.moved.Wait()
	t.Stop()
}

func past(t time.Time) bool { return !t.IsZero() && !time.Now().Before(t) }

type conn struct {
	local, remote *net.TCPAddr
	host          *Host
	peerHost      string
	in, out       *stream
	closed        bool // guarded by Network.mu
}

// Read implements net.Conn.
func (c *conn) Read(p []byte) (int, error) {
	n, s := c.host.network, c.in
	n.mu.Lock()
	defer n.mu.Unlock()
	for {
		cut := n.cutLocked(c.peerHost, c.host.ip)
		switch {
		case c.closed:
			return 0, c.fault("read", net.ErrClosed)
		case past(s.readBy):
			return 0, c.fault("read", os.ErrDeadlineExceeded)
		case len(p) == 0:
			return 0, nil
		case s.broken != nil:
			return 0, c.fault("read", s.broken)
		case !cut && len(s.segments) > 0 && past(s.segments[0].arrives):
			return s.takeLocked(p), nil
		case !cut && len(s.segments) == 0 && s.ended:
			return 0, io.EOF
		}
		next := time.Time{}
		if !cut && len(s.segments) > 0 {
			next = s.segments[0].arrives
		}
		s.waitLocked(next, s.readBy)
	}
}

// takeLocked reads what has arrived.
func (s *stream) takeLocked(p []byte) (read int) {
	for len(s.segments) > 0 && read < len(p) && past(s.segments[0].arrives) {
		first := &s.segments[0]
		k := copy(p[read:], first.b)
		read += k
		if first.b = first.b[k:]; len(first.b) == 0 {
			s.segments[0] = segment{}
			s.segments = s.segments[1:]
		}
	}
	s.bytes -= read
	s.moved.Broadcast()
	return read
}

// Write implements net.Conn.
func (c *conn) Write(p []byte) (written int, err error) {
	n, s := c.host.network, c.out
	n.mu.Lock()
	defer n.mu.Unlock()
	for {
		switch {
		case c.closed || s.ended:
			return written, c.fault("write", net.ErrClosed)
		case past(s.writeBy):
			return written, c.fault("write", os.ErrDeadlineExceeded)
		case s.broken != nil:
			return written, c.fault("write", s.broken)
		case s.unread && !n.cutLocked(c.peerHost, c.host.ip):
			return written, c.fault("write", syscall.EPIPE)
		case len(p) == 0:
			return written, nil
		}
		room := window - s.bytes
		if room <= 0 {
			s.waitLocked(s.writeBy)
			continue
		}
		k := min(room, len(p))
		arrives := n.arrivalLocked(c.host.ip, c.peerHost)
		if last := len(s.segments) - 1; last >= 0 && arrives.Before(s.segments[last].arrives) {
			arrives = s.segments[last].arrives // nothing overtakes
		}
		s.segments = append(s.segments, segment{slices.Clone(p[:k]), arrives})
		s.bytes += k
		n.messages, n.bytes = n.messages+1, n.bytes+int64(k)
		p, written = p[k:], written+k
		s.moved.Broadcast()
	}
}

func (c *conn) fault(op string, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Source: c.local, Addr: c.remote, Err: err}
}

// Close implements net.Conn. Written bytes still arrive.
func (c *conn) Close() error {
	c.host.network.mu.Lock()
	defer c.host.network.mu.Unlock()
	if c.closed {
		return c.fault("close", net.ErrClosed)
	}
	c.closeLocked(nil)
	return nil
}

// closeLocked closes the connection. With an error, the peer is told that, and does not read what is on its way.
func (c *conn) closeLocked(broken error) {
	c.closed = true
	c.out.ended, c.in.unread = true, true
	if broken != nil && c.out.broken == nil {
		c.out.broken, c.in.broken = broken, broken
	}
	c.in.segments, c.in.bytes = nil, 0
	delete(c.host.network.conns, c)
	c.in.moved.Broadcast()
	c.out.moved.Broadcast()
}

// CloseWrite tells the peer that nothing more will come.
func (c *conn) CloseWrite() error {
	c.host.network.mu.Lock()
	defer c.host.network.mu.Unlock()
	if c.closed {
		return c.fault("close", net.ErrClosed)
	}
	c.out.ended = true
	c.out.moved.Broadcast()
	return nil
}

// expire breaks the connection if its way is still cut.
func (c *conn) expire() {
	n := c.host.network
	n.mu.Lock()
	defer n.mu.Unlock()
	if !c.closed && n.cutLocked(c.host.ip, c.peerHost) {
		for _, s := range []*stream{c.in, c.out} {
			s.broken = syscall.ETIMEDOUT
			s.moved.Broadcast()
		}
	}
}

// LocalAddr implements net.Conn.
func (c *conn) LocalAddr() net.Addr { return c.local }

// RemoteAddr implements net.Conn.
func (c *conn) RemoteAddr() net.Addr { return c.remote }

func (c *conn) until(t time.Time, s *stream, which *time.Time) error {
	c.host.network.mu.Lock()
	defer c.host.network.mu.Unlock()
	if c.closed {
		return c.fault("set", net.ErrClosed)
	}
	*which = t
	s.moved.Broadcast()
	return nil
}

// SetReadDeadline implements net.Conn.
func (c *conn) SetReadDeadline(t time.Time) error { return c.until(t, c.in, &c.in.readBy) }

// SetWriteDeadline implements net.Conn.
func (c *conn) SetWriteDeadline(t time.Time) error { return c.until(t, c.out, &c.out.writeBy) }

// SetDeadline implements net.Conn.
func (c *conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// String names the connection's ends.
func (c *conn) String() string { return fmt.Sprintf("%v → %v", c.local, c.remote) }
