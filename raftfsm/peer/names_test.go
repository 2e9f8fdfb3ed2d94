package peer

import (
	"context"
	"errors"
	"net"
	"sync"
	"syscall"
	"testing"
	"time"
)

const (
	namedAddress = "b.test:1"
	oldIP, newIP = "192.0.2.1", "192.0.2.2"
)

// namedNetwork has a scripted name server, and leads made-up IP addresses to endpoints on the loopback interface.
type namedNetwork struct {
	System
	mu       sync.Mutex
	answer   []string      // nil is an error
	released chan struct{} // lookups wait until it is closed
	hosts    map[string]*Endpoint
	vanished map[string]bool // dials to these addresses time out
}

func (n *namedNetwork) change(do func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	do()
}

// silence holds lookups until release is called.
func (n *namedNetwork) silence() (release func()) {
	released := make(chan struct{})
	n.change(func() { n.released = released })
	return func() { close(released) }
}

func (n *namedNetwork) LookupHost(ctx context.Context, _ string) (answer []string, err error) {
	var released chan struct{}
	n.change(func() { released = n.released })
	select {
	case <-released:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	n.change(func() { answer = n.answer })
	if answer == nil {
		return nil, errors.New("no such host")
	}
	return answer, nil
}

func (n *namedNetwork) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	ip, _, _ := net.SplitHostPort(address)
	n.mu.Lock()
	to, vanished := n.hosts[ip], n.vanished[ip]
	n.mu.Unlock()
	switch {
	case vanished:
		<-ctx.Done()
		return nil, ctx.Err()
	case to == nil:
		return nil, syscall.ECONNREFUSED
	}
	return n.System.DialContext(ctx, network, to.Addr().String())
}

var controlService = Service{Kind: Control}

func serving(t *testing.T, node string) *Endpoint {
	e := listen(t, options(node))
	e.Serve(controlService)
	return e
}

// newNamedDialer returns an endpoint for which namedAddress leads to the node b at oldIP.
func newNamedDialer(t *testing.T) (*Endpoint, *namedNetwork) {
	n := &namedNetwork{answer: []string{oldIP}, hosts: map[string]*Endpoint{oldIP: serving(t, "b")}, vanished: map[string]bool{}}
	n.silence()()
	o := options("a")
	o.Network = n
	return listen(t, o), n
}

// expectNode dials namedAddress for the given node, which may be "", and checks which node answers.
func expectNode(t *testing.T, e *Endpoint, node, want string) {
	t.Helper()
	c, err := e.DialNode(t.Context(), namedAddress, node, controlService)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if got := c.(*Conn).RemoteNode(); got != want {
		t.Fatalf("node %s has answered, want %s", got, want)
	}
}

func TestDialNeedsNoNameServer(t *testing.T) {
	for name, fail := range map[string]func(*namedNetwork){
		"silent":  func(n *namedNetwork) { n.silence() },
		"failing": func(n *namedNetwork) { n.change(func() { n.answer = nil }) },
	} {
		t.Run(name, func(t *testing.T) {
			e, n := newNamedDialer(t)
			expectNode(t, e, "", "b")
			fail(n)
			expectNode(t, e, "", "b")
			expectNode(t, e, "b", "b")
			n.change(func() { delete(n.hosts, oldIP) })
			if _, err := e.DialNode(t.Context(), namedAddress, "b", controlService); !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("the dial of a dead node returned %v, want a refusal", err)
			}
		})
	}
}

func TestChangedAddressIsFound(t *testing.T) {
	for name, leave := range map[string]func(*testing.T, *namedNetwork){
		"refused":    func(_ *testing.T, n *namedNetwork) { delete(n.hosts, oldIP) },
		"vanished":   func(_ *testing.T, n *namedNetwork) { n.vanished[oldIP] = true },
		"taken over": func(t *testing.T, n *namedNetwork) { n.hosts[oldIP] = serving(t, "c") },
	} {
		for _, node := range []string{"", "b"} {
			t.Run(name+" "+node, func(t *testing.T) {
				e, n := newNamedDialer(t)
				expectNode(t, e, node, "b")
				n.change(func() {
					n.answer, n.hosts[newIP] = []string{newIP}, n.hosts[oldIP]
					leave(t, n)
				})
				if c, err := e.DialNode(t.Context(), namedAddress, node, controlService); err == nil { // its lookup may be overdue
					if c.Close(); c.(*Conn).RemoteNode() != "b" {
						t.Fatalf("node %s has answered, want b", c.(*Conn).RemoteNode())
					}
				}
				awaitLookup(e)
				expectNode(t, e, node, "b")
				n.silence()
				expectNode(t, e, node, "b")
			})
		}
	}
}

func awaitLookup(e *Endpoint) {
	e.mu.Lock()
	l := e.mu.names[namedAddress].lookup
	e.mu.Unlock()
	if l != nil {
		<-l.done
	}
}

func TestLateAnswerServesTheNextDial(t *testing.T) {
	e, n := newNamedDialer(t)
	expectNode(t, e, "b", "b")
	release := n.silence()
	n.change(func() { n.answer, n.hosts = []string{newIP}, map[string]*Endpoint{newIP: n.hosts[oldIP]} })
	if _, err := e.DialNode(t.Context(), namedAddress, "b", controlService); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Fatalf("got %v, want a refusal", err)
	}
	release()
	awaitLookup(e)
	defer time.AfterFunc(2*lookupGrace, n.silence()).Stop()
	expectNode(t, e, "b", "b")
}

func TestNewNodeMayTakeOverNameAndAddress(t *testing.T) {
	e, n := newNamedDialer(t)
	expectNode(t, e, "", "b")
	n.change(func() { n.hosts[oldIP] = serving(t, "c") })
	expectNode(t, e, "", "c")
	if _, err := e.DialNode(t.Context(), namedAddress, "b", controlService); !errors.Is(err, ErrOtherNode) {
		t.Errorf("the dial of the former node returned %v, want %v", err, ErrOtherNode)
	}
}

func TestEveryAddressOfANameIsTried(t *testing.T) {
	e, n := newNamedDialer(t)
	n.change(func() { n.answer, n.vanished["192.0.2.3"] = []string{newIP, "192.0.2.3", oldIP}, true })
	expectNode(t, e, "b", "b")
}

func TestOtherAddressesOfANameDoNotHideTheCause(t *testing.T) {
	working := func(err error) attempt { return attempt{ip: oldIP, source: fromMemory, err: err} }
	resolved := func(ip string, err error) attempt { return attempt{ip: ip, source: fromLookup, err: err} }
	for name, c := range map[string]struct {
		answer      []string
		cause, rest attempt
	}{
		"dead peer, address without a route": {[]string{oldIP, newIP}, working(syscall.ECONNREFUSED), resolved(newIP, syscall.ENETUNREACH)},
		"silent peer, unused address":        {[]string{oldIP, newIP}, working(context.DeadlineExceeded), resolved(newIP, syscall.ECONNREFUSED)},
		"wrong secret, unused address":       {[]string{oldIP, newIP}, resolved(oldIP, ErrSecret), resolved(newIP, syscall.ECONNREFUSED)},
		"first dial of a dead peer":          {[]string{oldIP, newIP}, resolved(oldIP, syscall.ECONNREFUSED), resolved(newIP, syscall.ENETUNREACH)},
		"moved peer":                         {[]string{newIP}, resolved(newIP, context.DeadlineExceeded), working(ErrOtherNode)},
	} {
		for _, order := range [][]attempt{{c.cause, c.rest}, {c.rest, c.cause}} {
			d := &namedDial{node: "b", answer: c.answer}
			for _, a := range order {
				d.noteFailure(a)
			}
			if !errors.Is(d.failure.err, c.cause.err) {
				t.Errorf("%s: the dial fails with %q, want %q", name, d.failure.err, c.cause.err)
			}
		}
	}
}

func TestRestartedNodeReturnsACall(t *testing.T) {
	e, n := newNamedDialer(t)
	n.silence()
	b, incoming := n.hosts[oldIP], e.Serve(controlService)
	n.change(func() { n.hosts["127.0.0.1"] = b })
	if _, err := dial(t, b, e, controlService); err != nil {
		t.Fatal(err)
	}
	if _, err := incoming.Accept(); err != nil {
		t.Fatal(err)
	}
	expectNode(t, e, "b", "b")
	expectNode(t, e, "", "b")
}

func TestCancelledDialOfANameFails(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	d := &namedDial{known: namedPeer{lookup: &lookup{done: make(chan struct{}), ips: []string{oldIP}}}}
	close(d.known.lookup.done)
	for range 32 { // either the answer or the cancellation is noticed first
		results, fresh := make(chan attempt), *d
		got := fresh.race(ctx, testTimeout, testTimeout, results, func(a attempt) {
			a.err = ctx.Err()
			results <- a
		})
		if !errors.Is(got.err, context.Canceled) {
			t.Fatalf("got %v, want %v", got.err, context.Canceled)
		}
	}
}
