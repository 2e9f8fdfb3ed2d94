package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/sys/nonblock"
)

// Endpoint accepts and dials all of a node's connections to other nodes. It is safe for concurrent use.
type Endpoint struct {
	opts           Options
	network        Network
	resolver       resolver // nil if the network resolves names itself
	lifetime       context.Context
	endLifetime    context.CancelFunc
	listeners      []net.Listener
	handshakeSlots chan struct{} // semaphore for handshake goroutines, including evicted ones that have not exited yet
	goroutines     sync.WaitGroup
	logLimiter     Quiet
	traffic        traffic
	encoders       encoderPool
	compression    compressionOffer
	throwaway      *tls.Config // for connections without Options.TLS
	// minVersion and maxVersion are the protocol versions that the endpoint offers. Tests override them.
	minVersion, maxVersion uint16

	mu struct {
		lock.Leaf
		closed   bool
		services map[Service]*listener
		conns    map[net.Conn]struct{} // all open connections, including those still in their handshake
		pending  pendingHandshakes

		names     map[string]*namedPeer // by address
		callerIPs map[string]string     // by node
	}
}

// Listen opens an endpoint and starts accepting connections. Connections for a service are refused until Serve is
// called for it.
func Listen(o Options) (*Endpoint, error) {
	o.EnsureDefaults()
	if err := o.Validate(); err != nil {
		return nil, err
	}
	throwaway, err := newThrowawayConfig(o.Random)
	if err != nil {
		return nil, err
	}
	e := &Endpoint{
		throwaway:      throwaway,
		opts:           o,
		network:        o.network(),
		resolver:       o.resolver(),
		handshakeSlots: make(chan struct{}, 2*o.MaxHandshakes),
		compression:    o.compressionOffer(),
		minVersion:     minProtocolVersion,
		maxVersion:     maxProtocolVersion,
	}
	e.lifetime, e.endLifetime = context.WithCancel(context.Background())
	e.mu.names = make(map[string]*namedPeer)
	e.mu.callerIPs = make(map[string]string)
	e.mu.services = make(map[Service]*listener)
	e.mu.conns = make(map[net.Conn]struct{})
	e.mu.pending.limit = o.MaxHandshakes
	if err := e.bind(); err != nil {
		_ = e.Close()
		return nil, err
	}
	for _, l := range e.listeners {
		e.goroutines.Go(func() { e.acceptLoop(l) })
	}
	return e, nil
}

// bind listens on every bind address, using the port of the first listener for all of them.
func (e *Endpoint) bind() error {
	port := e.opts.Port
	for _, b := range e.opts.Bind {
		host, optional := strings.CutPrefix(b, "-")
		if host == "*" {
			host = ""
		}
		l, err := e.network.Listen(context.Background(), "tcp", net.JoinHostPort(host, strconv.Itoa(port)))
		if err != nil {
			if optional && (errors.Is(err, syscall.EADDRNOTAVAIL) || errors.Is(err, syscall.EAFNOSUPPORT)) {
				e.opts.Logger.Debug("not listening for peers on an optional address", "addr", host, "error", err)
				continue
			}
			return fmt.Errorf("cannot listen for peers on %s port %d: %w", b, port, err)
		}
		e.listeners = append(e.listeners, l)
		if t, ok := l.Addr().(*net.TCPAddr); ok {
			port = t.Port
		}
	}
	if len(e.listeners) == 0 {
		return fmt.Errorf("cannot listen for peers on port %d: none of the bind addresses exists", port)
	}
	return nil
}

// Addr returns the address of the first listener.
func (e *Endpoint) Addr() net.Addr { return e.listeners[0].Addr() }

// Serve returns a listener for the connections to one service. It closes and replaces any existing listener for that
// service.
func (e *Endpoint) Serve(s Service) net.Listener {
	l := newListener(e, s)
	e.mu.Lock()
	replaced := l
	if !e.mu.closed {
		replaced, e.mu.services[s] = e.mu.services[s], l
	}
	e.mu.Unlock()
	if replaced != nil {
		_ = replaced.Close()
	}
	return l
}

// listenerFor returns the service's listener, or nil.
func (e *Endpoint) listenerFor(s Service) *listener {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.mu.services[s]
}

// Close stops listening, closes all accepted and dialed connections, and waits for the endpoint's goroutines.
func (e *Endpoint) Close() error {
	e.mu.Lock()
	e.mu.closed = true
	services, conns := e.mu.services, e.mu.conns
	e.mu.services, e.mu.conns = map[Service]*listener{}, map[net.Conn]struct{}{}
	e.mu.Unlock()
	e.endLifetime()
	var err error
	for _, l := range e.listeners {
		if e := l.Close(); !errors.Is(e, net.ErrClosed) {
			err = errors.Join(err, e)
		}
	}
	for c := range conns {
		_ = c.Close()
	}
	for _, l := range services {
		_ = l.Close()
	}
	e.goroutines.Wait()
	return err
}

// trackConn registers a connection so that Close closes it. It returns false if the endpoint is already closed.
func (e *Endpoint) trackConn(c net.Conn) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.mu.closed {
		return false
	}
	e.mu.conns[c] = struct{}{}
	return true
}

func (e *Endpoint) untrackConn(c net.Conn) {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.mu.conns, c)
}

func (e *Endpoint) isClosed() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.mu.closed
}

// acceptRetryDelay prevents a busy loop when Accept fails, for example for lack of file descriptors.
const acceptRetryDelay = 10 * time.Millisecond

// acceptLoop accepts connections until l is closed, and starts a handshake goroutine for each one that it admits.
func (e *Endpoint) acceptLoop(l net.Listener) {
	for {
		c, err := l.Accept()
		if err != nil {
			if e.isClosed() || errors.Is(err, net.ErrClosed) {
				return
			}
			if e.logLimiter.May("accept") {
				e.opts.Logger.Warn("cannot accept a peer", "error", err)
			}
			time.Sleep(acceptRetryDelay)
			continue
		}
		if !e.admitHandshake(c) {
			continue
		}
		e.handshakeSlots <- struct{}{} // blocks only briefly, since evicted handshakes exit immediately
		e.goroutines.Go(func() {
			defer func() { <-e.handshakeSlots }()
			e.handleInbound(c)
		})
	}
}

// admitHandshake reports whether a new connection may start its handshake. At the limit it closes either a pending
// connection or the new one.
func (e *Endpoint) admitHandshake(c net.Conn) bool {
	e.mu.Lock()
	evicted := e.mu.pending.add(c, e.opts.Clock())
	e.mu.Unlock()
	if evicted == nil {
		return true
	}
	if e.logLimiter.May("handshakes") { // rate-limited, or a peer that keeps dialing could fill the disk
		e.opts.Logger.Warn("too many concurrent peer handshakes; closing a connection", "addr", evicted.RemoteAddr())
	}
	_ = evicted.Close()
	return evicted != c
}

// handleInbound runs the handshake on an accepted connection and passes it to its service's listener. On failure it
// closes the connection.
func (e *Endpoint) handleInbound(raw net.Conn) {
	if !e.trackConn(raw) {
		_ = raw.Close() // the endpoint is closed
		return
	}
	c, err := e.acceptHandshake(raw)
	e.mu.Lock()
	e.mu.pending.remove(raw)
	e.mu.Unlock()
	if err != nil {
		if !e.isClosed() {
			e.logRefusal(raw.RemoteAddr(), err)
		}
		e.untrackConn(raw)
		_ = raw.Close()
		return
	}
	e.rememberCaller(c.node, raw.RemoteAddr())
	if !e.deliver(c) {
		if e.logLimiter.May("no room " + c.node) { // rate-limited, since a node that reconnects opens many connections at once
			e.opts.Logger.Warn("dropping a peer's connection: the service's accept queue is full or closed", "node", c.node, "service", c.service)
		}
		_ = c.Close()
	}
}

// logRefusal logs a failed inbound handshake. Expected failures are logged at debug level. Others are rate-limited per
// host and reason, because a refused peer dials again.
func (e *Endpoint) logRefusal(addr net.Addr, err error) {
	level := slog.LevelWarn
	switch host, _, _ := net.SplitHostPort(addr.String()); {
	// a port scan, or a peer that has exited
	case errors.Is(err, io.EOF) || errors.Is(err, errMalformed) || errors.Is(err, net.ErrClosed) || isReset(err):
		level = slog.LevelDebug
	// a replica that is not open, or this node has not joined yet
	case errors.Is(err, ErrUnknownService) || e.opts.ClusterID() == "":
		level = slog.LevelDebug
	case !e.logLimiter.May(host + refusalReason(err)):
		return
	}
	e.opts.Logger.Log(context.Background(), level, "a peer was refused", "addr", addr, "error", err)
}

// refusalReason returns the text of the sentinel error that err wraps, or "", for use as a rate-limiting key.
func refusalReason(err error) string {
	for _, known := range []error{ErrSecret, ErrOtherCluster, ErrVersion, ErrNotMember, errNotAdmitted, errAuthority} {
		if errors.Is(err, known) {
			return known.Error()
		}
	}
	return ""
}

// acceptHandshake runs the acceptor's side of the TLS and peer handshakes.
func (e *Endpoint) acceptHandshake(raw net.Conn) (*Conn, error) {
	if err := raw.SetDeadline(e.opts.Clock().Add(e.opts.HandshakeTimeout)); err != nil {
		return nil, err
	}
	c, err := e.acceptChannel(nonblock.Wrap(raw))
	if err != nil {
		return nil, err
	}
	t := transcript{secret: e.opts.Secret, previousSecret: e.opts.PreviousSecret, binding: c.binding}
	self, err := e.localStatement()
	if err != nil {
		return nil, err
	}
	peer, v, err := t.accept(c.stream, self, func(peer statement) verdict { return e.checkDialer(self, peer) })
	if err != nil {
		return nil, err
	}
	if v != verdictAccepted {
		self.service, peer.verdict = peer.service, v
		return nil, verdictError(self, peer)
	}
	if err := raw.SetDeadline(time.Time{}); err != nil {
		return nil, err
	}
	return e.newConn(raw, c, self, peer, peer.service), nil
}

// localStatement returns this node's versions and current IDs.
func (e *Endpoint) localStatement() (statement, error) {
	s := statement{minVersion: e.minVersion, maxVersion: e.maxVersion, cluster: e.opts.ClusterID(), node: e.opts.NodeID(), compression: e.compression}
	if e.opts.MayRunPrevious != nil && !e.opts.MayRunPrevious() {
		s.minVersion = s.maxVersion
	}
	if len(s.cluster) > maxIDLength || len(s.node) > maxIDLength {
		return s, fmt.Errorf("the ID of this node or of its cluster is longer than %d bytes", maxIDLength)
	}
	return s, nil
}

// checkDialer returns the verdict on an authenticated dialer.
func (e *Endpoint) checkDialer(self, peer statement) verdict {
	if peer.cluster != "" && peer.cluster != self.cluster && e.opts.Foreign != nil {
		e.opts.Foreign(peer.service, peer.presence)
	}
	switch v := checkCompatibility(self, peer, peer.service); {
	case v != verdictAccepted:
		return v
	case e.listenerFor(peer.service) == nil:
		return verdictUnknownService
	case peer.service.Kind != Control && !e.admits(peer.presence):
		return verdictNotAdmitted
	default:
		return verdictAccepted
	}
}

// admits applies Options.Admit.
func (e *Endpoint) admits(presence string) bool {
	return presence == "" || e.opts.Admit == nil || e.opts.Admit(presence)
}

// localPresence returns Options.Presence, or "" if that is unset or too long.
func (e *Endpoint) localPresence(acceptor string) string {
	if e.opts.Presence == nil {
		return ""
	}
	if presence := e.opts.Presence(acceptor); len(presence) <= maxPresenceSize {
		return presence
	}
	return ""
}
