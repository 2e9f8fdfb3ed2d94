package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"
)

// A failover needs new connections, and must not depend on a name server. A dial to a host name therefore starts with the
// IP address that last worked, and resolves the name in parallel. It tries these addresses, until one accepts:
//
//  1. The last working address, at once. The handshake must show the same node, because another may have taken it over.
//  2. The addresses that the lookup returns.
//  3. If the lookup fails or is overdue, the address from which the node last connected to this one. That serves a node that
//     has restarted during the outage. It is a last resort, because it may be that of a gateway.
//
// A lookup outlives its dial, and discards a last working address that its answer lacks. A changed address is thus found
// even if the name server is slow.

const (
	// lookupGrace is how long after its start a lookup is overdue.
	lookupGrace = 50 * time.Millisecond
	// lookupRetry is the age at which dials stop sharing a lookup, whose query may have been lost.
	lookupRetry = time.Second
	// lookupTimeout lets a resolver with default settings turn to its second name server.
	lookupTimeout = 10 * time.Second
	// attemptDelay is how long an attempt to connect runs before the next address is tried too.
	attemptDelay = 250 * time.Millisecond
	// maxRemembered limits the host names, and the nodes, whose IP addresses are kept.
	maxRemembered = 4096
)

// resolver is an optional interface of a Network. A Network that lacks it is given host names to dial.
type resolver interface {
	// LookupHost works like net.Resolver.LookupHost.
	LookupHost(ctx context.Context, host string) ([]string, error)
}

// namedPeer is what an endpoint knows of an address with a host name. Endpoint.mu guards it.
type namedPeer struct {
	workingIP   string // "" if none is known
	node        string // the node that last answered
	hasOtherIPs bool   // the latest answer had several addresses

	lookup      *lookup // nil unless one is in flight
	lookupStart time.Time
}

// lookup is the first result of the concurrent queries for a name.
type lookup struct {
	done chan struct{}
	ips  []string
	err  error
}

// putBounded adds an entry to m, and evicts an arbitrary one beyond maxRemembered.
func putBounded[V any](m map[string]V, key string, value V) {
	if _, exists := m[key]; !exists && len(m) >= maxRemembered {
		for other := range m {
			delete(m, other)
			break
		}
	}
	m[key] = value
}

// rememberCaller records the IP address from which an authenticated node has connected.
func (e *Endpoint) rememberCaller(node string, from net.Addr) {
	if ip, _, err := net.SplitHostPort(from.String()); err == nil {
		e.mu.Lock()
		defer e.mu.Unlock()
		putBounded(e.mu.callerIPs, node, ip)
	}
}

// splitName splits addr, and reports whether its host is a name.
func splitName(addr string) (host, port string, isName bool) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || host == "" {
		return "", "", false
	}
	_, err = netip.ParseAddr(host)
	return host, port, err != nil
}

// startLookupLocked resolves host in the background, unless a recent lookup is in flight.
func (e *Endpoint) startLookupLocked(p *namedPeer, host string) {
	now := e.opts.Clock()
	if p.lookup == nil {
		p.lookup = &lookup{done: make(chan struct{})}
	} else if now.Sub(p.lookupStart) < lookupRetry {
		return
	}
	p.lookupStart = now
	e.goroutines.Go(func() {
		ctx, cancel := context.WithTimeout(e.lifetime, lookupTimeout)
		defer cancel()
		ips, err := e.resolver.LookupHost(ctx, host)
		e.mu.Lock()
		defer e.mu.Unlock()
		p.finishLookup(ips, err)
	})
}

func (p *namedPeer) finishLookup(ips []string, err error) {
	if err == nil {
		p.hasOtherIPs = len(ips) > 1
		if !slices.Contains(ips, p.workingIP) {
			p.workingIP = ""
		}
	}
	if l := p.lookup; l != nil {
		l.ips, l.err = ips, err
		close(l.done)
		p.lookup = nil
	}
}

// source is the origin of an IP address. The failure of an address from a later source says more about the peer.
type source uint8

const (
	fromCaller source = iota
	fromFailedLookup
	fromMemory
	fromLookup
)

// attempt is a connection to one IP address. If node is not empty, that node must answer.
type attempt struct {
	ip, node string
	source   source

	conn *Conn
	err  error
}

// namedDial is the state of one dial to a host name.
type namedDial struct {
	node     string    // as requested; may be ""
	known    namedPeer // when the dial began
	callerIP string

	attempts []attempt // in order; the first started of them have begun
	started  int
	running  int
	failure  attempt // the most telling one so far

	answer                []string // of the lookup
	isResolved, isOverdue bool
}

// dialName is DialNode for an address with a host name.
func (e *Endpoint) dialName(ctx context.Context, host, port, node string, s Service) (*Conn, error) {
	p, d := e.beginNamedDial(host, port, node)
	if d == nil {
		return nil, ErrClosed
	}
	ctx, cancel := context.WithCancel(ctx)
	results := make(chan attempt)
	won := d.race(ctx, e.opts.HandshakeTimeout, d.known.lookupStart.Add(lookupGrace).Sub(e.opts.Clock()), results, func(a attempt) {
		a.conn, a.err = e.connect(ctx, net.JoinHostPort(a.ip, port), a.node, s)
		results <- a
	})
	cancel()
	for range d.running {
		if lost := <-results; lost.err == nil {
			_ = lost.conn.Close() // never used
		}
	}
	if won.err != nil {
		return nil, won.err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if won.source != fromMemory || p.workingIP == won.ip { // otherwise a lookup has just discarded it
		p.workingIP, p.node = won.ip, won.conn.node
	}
	return won.conn, nil
}

// beginNamedDial starts the lookup. It returns nil if the endpoint is closed.
func (e *Endpoint) beginNamedDial(host, port, node string) (*namedPeer, *namedDial) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.mu.closed {
		return nil, nil
	}
	addr := net.JoinHostPort(host, port)
	p := e.mu.names[addr]
	if p == nil {
		p = new(namedPeer)
		putBounded(e.mu.names, addr, p)
	}
	e.startLookupLocked(p, host)
	d := &namedDial{node: node, known: *p}
	if expected := d.expectedNode(); expected != "" {
		d.callerIP = e.mu.callerIPs[expected]
	}
	return p, d
}

// expectedNode returns the node that must answer at an address that no lookup has just returned.
func (d *namedDial) expectedNode() string {
	if d.node != "" {
		return d.node
	}
	return d.known.node
}

// race starts attempts until one has succeeded or all have failed, and returns the decisive one. connect sends its attempt
// to results. The lookup is overdue after grace, and abandoned after timeout.
func (d *namedDial) race(ctx context.Context, timeout, grace time.Duration, results <-chan attempt, connect func(attempt)) attempt {
	lookupCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	answered, abandoned, overdue := d.known.lookup.done, lookupCtx.Done(), time.After(grace)
	var nextTurn <-chan time.Time
	d.add(attempt{ip: d.known.workingIP, node: d.expectedNode(), source: fromMemory})
	for {
		if d.started < len(d.attempts) {
			go connect(d.attempts[d.started])
			d.started++
			d.running++
			nextTurn = time.After(attemptDelay)
		}
		if d.running == 0 && (d.isResolved || d.isOverdue && d.isConclusive()) {
			return d.failure
		}
		select {
		case a := <-results:
			d.running--
			if a.err == nil {
				return a
			}
			d.noteFailure(a)
		case <-answered:
			answered, abandoned, overdue = nil, nil, nil
			d.noteLookup(d.known.lookup.ips, d.known.lookup.err)
		case <-abandoned:
			answered, abandoned, overdue = nil, nil, nil
			d.noteLookup(nil, fmt.Errorf("the name server has not answered: %w", context.Cause(lookupCtx)))
		case <-overdue:
			d.isOverdue = true
			d.addCaller()
		case <-nextTurn:
		}
	}
}

// add queues an attempt, unless it has no address or repeats an earlier one.
func (d *namedDial) add(a attempt) {
	repeats := func(b attempt) bool { return b.ip == a.ip && b.node == a.node }
	if a.ip != "" && !slices.ContainsFunc(d.attempts, repeats) {
		d.attempts = append(d.attempts, a)
	}
}

func (d *namedDial) addCaller() {
	d.add(attempt{ip: d.callerIP, node: d.expectedNode(), source: fromCaller})
}

func (d *namedDial) noteLookup(ips []string, err error) {
	d.isResolved = true
	if err == nil && len(ips) == 0 {
		err = errors.New("the host name has no address")
	}
	if err != nil {
		d.noteFailure(attempt{source: fromFailedLookup, err: err})
		d.addCaller()
		return
	}
	d.answer = ips
	for _, ip := range ips {
		if ip != d.known.workingIP {
			d.add(attempt{ip: ip, node: d.node, source: fromLookup})
		}
	}
	d.retryIfReplaced()
}

func (d *namedDial) noteFailure(a attempt) {
	if d.failure.err == nil || d.saysMore(a, d.failure) {
		d.failure = a
	}
	d.retryIfReplaced()
}

// saysMore reports whether the failure of a says more about the peer than that of b.
func (d *namedDial) saysMore(a, b attempt) bool {
	if a.ip != b.ip && slices.Contains(d.answer, a.ip) && slices.Contains(d.answer, b.ip) {
		return a.weight() > b.weight()
	}
	return a.source > b.source
}

// weight ranks the failures at the addresses of one answer. A peer often listens on only one of them, such as the IPv4 address, and
// the others refuse or have no route.
func (a *attempt) weight() int {
	isVerdict := func(verdict error) bool { return errors.Is(a.err, verdict) }
	switch {
	case slices.ContainsFunc(handshakeVerdicts, isVerdict):
		return 3
	case a.source == fromMemory:
		return 2
	case errors.Is(a.err, syscall.ECONNREFUSED):
		return 1
	}
	return 0
}

// handshakeVerdicts are the errors that show that a node has answered.
var handshakeVerdicts = []error{ErrSecret, ErrOtherCluster, ErrVersion, ErrUnknownService, ErrNotMember, ErrOtherNode, errNoTLS}

// mayBeReplaced reports whether the dial is for any node with the name, and has found a new one at the last working address.
func (d *namedDial) mayBeReplaced() bool {
	return d.node == "" && d.failure.source == fromMemory && errors.Is(d.failure.err, ErrOtherNode)
}

// retryIfReplaced accepts a new node at the last working address, if the lookup has confirmed that address.
func (d *namedDial) retryIfReplaced() {
	if d.mayBeReplaced() && slices.Contains(d.answer, d.known.workingIP) {
		d.add(attempt{ip: d.known.workingIP, source: fromLookup})
	}
}

// isConclusive reports whether the failure so far justifies giving up on an overdue lookup. A dead peer is then noticed at once.
func (d *namedDial) isConclusive() bool {
	return d.failure.source == fromMemory && !d.known.hasOtherIPs && !d.mayBeReplaced()
}
