package peer

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// testTimeout bounds waits for events that must happen. Reaching it fails the test.
const testTimeout = 90 * time.Second

func id(s string) func() string { return func() string { return s } }

// options returns the options of a member of cluster "larder" that listens on a free port.
func options(node string) Options {
	return Options{Bind: []string{"127.0.0.1"}, Secret: "s3cret", NodeID: id(node), ClusterID: id("larder"),
		HandshakeTimeout: testTimeout}
}

func listen(t testing.TB, o Options) *Endpoint {
	t.Helper()
	e, err := Listen(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	})
	return e
}

func dial(t testing.TB, from, to *Endpoint, s Service) (net.Conn, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	return from.Dial(ctx, to.Addr().String(), s)
}

// checkRoundTrip checks that data arrives in both directions.
func checkRoundTrip(t *testing.T, a, b net.Conn) {
	t.Helper()
	for range 2 {
		if _, err := a.Write([]byte("hello")); err != nil {
			t.Fatal(err)
		}
		got := make([]byte, 5)
		if _, err := io.ReadFull(b, got); err != nil || string(got) != "hello" {
			t.Fatal(string(got), err)
		}
		a, b = b, a
	}
}

func TestConnectionsReachTheirService(t *testing.T) {
	a, b := listen(t, options("a")), listen(t, options("b"))
	for _, s := range []Service{{Raft, 0}, {Raft, 1 << 30}, {Forward, 0}, {Control, 0}, {Snapshot, 3}} {
		l := b.Serve(s)
		dialed, err := dial(t, a, b, s)
		if err != nil {
			t.Fatal(err)
		}
		accepted, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		checkRoundTrip(t, dialed, accepted)
		if dialed.(*Conn).RemoteNode() != "b" || accepted.(*Conn).RemoteNode() != "a" {
			t.Fatalf("%+v %+v", dialed, accepted)
		}
	}
}

// TestDialNodeRejectsWrongNodeID checks that dialing fails with ErrOtherNode if a different node has the address.
func TestDialNodeRejectsWrongNodeID(t *testing.T) {
	a, b := listen(t, options("a")), listen(t, options("b"))
	s := Service{Raft, 1}
	b.Serve(s)
	if _, err := a.DialNode(t.Context(), b.Addr().String(), "c", s); !errors.Is(err, ErrOtherNode) {
		t.Fatal(err)
	}
	c, err := a.DialNode(t.Context(), b.Addr().String(), "b", s)
	if err != nil {
		t.Fatal(err)
	}
	_ = c.Close()
}

// TestHandshakeRejectsInvalidPeers covers a wrong secret, cluster or service, and an oversized ID. A node that has not
// joined a cluster may use only the control service.
func TestHandshakeRejectsInvalidPeers(t *testing.T) {
	served := Service{Raft, 1}
	for _, c := range []struct {
		name     string
		change   func(dialer, acceptor *Options)
		want     error
		wantText string
		s        Service
	}{
		{"another secret", func(d, _ *Options) { d.Secret = "guess" }, ErrSecret, "", served},
		{"another cluster", func(d, _ *Options) { d.ClusterID = id("pantry") }, ErrOtherCluster, `"larder"`, served},
		{"unknown group", func(_, _ *Options) {}, ErrUnknownService, "raft of group 2", Service{Raft, 2}},
		{"unknown kind", func(_, _ *Options) {}, ErrUnknownService, "", Service{'?', 0}},
		{"a joiner asks for data", func(d, _ *Options) { d.ClusterID = id("") }, ErrNotMember, "", served},
		{"a joiner is asked for data", func(_, a *Options) { a.ClusterID = id("") }, ErrNotMember, "", served},
		{"a joiner asks for control", func(d, _ *Options) { d.ClusterID = id("") }, nil, "", Service{Control, 0}},
		{"a joiner is asked for control", func(_, a *Options) { a.ClusterID = id("") }, nil, "", Service{Control, 0}},
		{"long ID", func(d, _ *Options) { d.NodeID = id(strings.Repeat("x", 256)) }, errAny, "longer", served},
	} {
		t.Run(c.name, func(t *testing.T) {
			d, a := options("d"), options("a")
			c.change(&d, &a)
			dialer, acceptor := listen(t, d), listen(t, a)
			acceptor.Serve(served)
			acceptor.Serve(Service{Control, 0})
			_, err := dial(t, dialer, acceptor, c.s)
			if c.want == nil && err != nil || c.want != nil && err == nil ||
				c.want != errAny && !errors.Is(err, c.want) || err != nil && !strings.Contains(err.Error(), c.wantText) {
				t.Fatalf("got %v, want %v", err, c.want)
			}
		})
	}
}

var errAny = errors.New("any error")

func TestHandshakeRequiresCommonProtocolVersion(t *testing.T) {
	a, b := listen(t, options("a")), listen(t, options("b"))
	b.Serve(Service{Raft, 1})
	for _, v := range [][2]uint16{{0, 0}, {maxProtocolVersion + 1, 9}} {
		a.minVersion, a.maxVersion = v[0], v[1]
		_, err := dial(t, a, b, Service{Raft, 1})
		if !errors.Is(err, ErrVersion) || !strings.Contains(err.Error(), "it supports versions ") {
			t.Fatal(err)
		}
	}
	a.minVersion, a.maxVersion = 0, 9
	if _, err := dial(t, a, b, Service{Raft, 1}); err != nil {
		t.Fatal(err)
	}
}

func TestOnlyThePreviousReleaseMixes(t *testing.T) {
	for name, c := range map[string]struct {
		version               uint16
		mayRunPrevious, mixes bool
	}{
		"the previous release":     {minProtocolVersion, true, true},
		"an older one":             {minProtocolVersion - 1, true, false},
		"below the required level": {minProtocolVersion, false, false},
	} {
		current := options("new")
		current.MayRunPrevious = func() bool { return c.mayRunPrevious }
		upgraded, other, old := listen(t, current), listen(t, options("other")), listen(t, options("old"))
		old.minVersion, old.maxVersion = c.version-1, c.version
		for _, e := range []*Endpoint{upgraded, other, old} {
			e.Serve(Service{Raft, 1})
		}
		check := func(direction string, from, to *Endpoint, accepted bool) {
			if _, err := dial(t, from, to, Service{Raft, 1}); accepted && err != nil || !accepted && !errors.Is(err, ErrVersion) {
				t.Errorf("%s, %s: got %v, want accepted = %t", name, direction, err, accepted)
			}
		}
		check("inbound", old, upgraded, c.mixes)
		check("outbound", upgraded, old, c.mixes)
		check("from the same release", other, upgraded, true)
		check("to the same release", upgraded, other, true)
	}
}

// TestOtherProtocolsGetNoReply also checks that only a node without encryption is worth a warning.
func TestOtherProtocolsGetNoReply(t *testing.T) {
	for sends, warns := range map[string]bool{"GET / HTTP/1.1\r\n\r\n": false, "*1\r\n$4\r\nPING\r\n": false, "LRDP\x01nonce": true} {
		var log bytes.Buffer
		o := options("a")
		o.Logger = slog.New(slog.NewTextHandler(&log, nil))
		e := listen(t, o)
		conn, err := net.Dial("tcp", e.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Write([]byte(sends)); err != nil {
			t.Fatal(err)
		}
		if heard, err := io.ReadAll(conn); len(heard) > 0 || err != nil && !isReset(err) {
			t.Errorf("after sending %q: received %d bytes, error %v", sends, len(heard), err)
		}
		_ = conn.Close()
		_ = e.Close() // it waits for the writer of the log
		if strings.Contains(log.String(), "upgrade the older node") != warns {
			t.Errorf("after sending %q, the log has %q", sends, &log)
		}
	}
}

func TestUnauthenticatedClientReceivesNothingAfterTLS(t *testing.T) {
	e := listen(t, options("a"))
	e.Serve(Service{Control, 0})
	for _, sends := range []string{"\x00\x10" + strings.Repeat("x", 48), "\xff\xff", "\x00\x00" + strings.Repeat("x", 32)} {
		conn, err := tls.Dial("tcp", e.Addr().String(), e.throwaway)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Write([]byte(sends)); err != nil {
			t.Fatal(err)
		}
		if heard, err := io.ReadAll(conn); len(heard) > 0 || err != nil && !isReset(err) {
			t.Errorf("after sending %q: received %d bytes, error %v", sends, len(heard), err)
		}
		_ = conn.Close()
	}
}

func TestIdleHandshakesTimeOut(t *testing.T) {
	o := options("a")
	o.HandshakeTimeout = 50 * time.Millisecond
	o.MaxHandshakes = 2
	e := listen(t, o)
	for range 8 { // more than MaxHandshakes: some are closed at once, the others on timeout
		conn, err := net.Dial("tcp", e.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = conn.Close() }()
		if heard, err := io.ReadAll(conn); len(heard) > 0 || err != nil && !isReset(err) {
			t.Fatal(heard, err)
		}
	}
}

// TestExcessHandshakesAreClosedAndLoggedOnce checks connections beyond MaxHandshakes.
func TestExcessHandshakesAreClosedAndLoggedOnce(t *testing.T) {
	o := options("a")
	o.MaxHandshakes = 1
	now := time.Now()
	o.Clock = func() time.Time { return now } // otherwise the first connection would be evicted after slowHandshake
	var logLines lineCounter
	o.Logger = slog.New(slog.NewTextHandler(&logLines, nil))
	e := listen(t, o)
	first, err := tls.Dial("tcp", e.Addr().String(), e.throwaway) // its peer handshake stays in progress
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = first.Close() }()
	for range 10 {
		second, err := net.Dial("tcp", e.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = second.Close() }()
		if heard, err := io.ReadAll(second); len(heard) > 0 || err != nil && !isReset(err) {
			t.Fatal(heard, err)
		}
	}
	if n := logLines.n.Load(); !loggedOnce(int(n), now) {
		t.Errorf("%d log lines, want 1", n)
	}
}

// loggedOnce reports whether n repetitions of a log line are within Quiet's limit since begun: one, plus one per
// suppressInterval.
func loggedOnce(n int, begun time.Time) bool {
	return n >= 1 && n <= 1+int(time.Since(begun)/suppressInterval)
}

// lineCounter counts log lines.
type lineCounter struct{ n atomic.Int64 }

func (l *lineCounter) Write(b []byte) (int, error) {
	l.n.Add(1)
	return len(b), nil
}

// TestDialRejectsListenerWithoutSecret checks that the handshake fails whatever the listener sends, including the
// dialer's own messages.
func TestDialRejectsListenerWithoutSecret(t *testing.T) {
	e := listen(t, options("a"))
	for name, answer := range map[string]func(received []byte) []byte{
		"nothing":    func([]byte) []byte { return nil },
		"reflection": func(received []byte) []byte { return received },
		"garbage":    func([]byte) []byte { return append([]byte{0, 9}, make([]byte, 9+32)...) },
		"too much":   func([]byte) []byte { return []byte{0xff, 0xff} },
	} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		done := make(chan struct{})
		go func() {
			defer close(done)
			c, err := l.Accept()
			if err != nil {
				return
			}
			defer func() { _ = c.Close() }()
			c = tls.Server(c, e.throwaway)
			statement, proof, err := readStatement(c)
			if err != nil {
				return
			}
			var received bytes.Buffer
			_ = writeStatement(&received, statement, proof)
			_, _ = c.Write(answer(received.Bytes()))
		}()
		_, err = e.Dial(t.Context(), l.Addr().String(), Service{Raft, 1})
		if !errors.Is(err, ErrSecret) && !errors.Is(err, errMalformed) {
			t.Errorf("%s: %v", name, err)
		}
		_ = l.Close()
		<-done
	}
}

// TestListenRequiresSecret checks that this also holds on loopback, which other local users can reach.
func TestListenRequiresSecret(t *testing.T) {
	for _, bind := range []string{"127.0.0.1", "localhost", "*"} {
		o := options("a")
		o.Bind, o.Secret = []string{bind}, ""
		if e, err := Listen(o); err == nil {
			t.Errorf("Listen on %s succeeded without a secret", bind)
			_ = e.Close()
		}
	}
}

// TestEveryServiceRequiresTheSecret dials each service with an empty and a wrong secret.
func TestEveryServiceRequiresTheSecret(t *testing.T) {
	e, stranger := listen(t, options("a")), listen(t, options("b"))
	for _, secret := range []string{"", "guess"} {
		stranger.opts.Secret = secret
		for _, s := range []Service{{Control, 0}, {Forward, 0}, {Raft, 1}, {Snapshot, 1}} {
			e.Serve(s)
			if c, err := dial(t, stranger, e, s); !errors.Is(err, ErrSecret) {
				t.Errorf("%q, %v: %v, %v", secret, s, c, err)
			}
		}
	}
}

func TestServeReplacesPreviousListener(t *testing.T) {
	a, b := listen(t, options("a")), listen(t, options("b"))
	s := Service{Raft, 1}
	first := b.Serve(s)
	second := b.Serve(s)
	if _, err := first.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Fatal(err)
	}
	if err := first.Close(); err != nil { // must not unregister the second listener
		t.Fatal(err)
	}
	if _, err := dial(t, a, b, s); err != nil {
		t.Fatal(err)
	}
	if _, err := second.Accept(); err != nil {
		t.Fatal(err)
	}
	_ = second.Close()
	if _, err := dial(t, a, b, s); !errors.Is(err, ErrUnknownService) {
		t.Fatal(err)
	}
}

func TestCloseClosesConnectionsAndListeners(t *testing.T) {
	a, b := listen(t, options("a")), listen(t, options("b"))
	l := b.Serve(Service{Raft, 1})
	conn, err := dial(t, a, b, Service{Raft, 1})
	if err != nil {
		t.Fatal(err)
	}
	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	waiting, err := dial(t, a, b, Service{Raft, 1}) // never accepted
	if err != nil {
		t.Fatal(err)
	}
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	for _, c := range []net.Conn{conn, accepted, waiting} {
		if _, err := c.Read(make([]byte, 1)); err == nil {
			t.Fatal("the connection is open")
		}
	}
	if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Fatal(err)
	}
	if _, err := dial(t, b, a, Service{Raft, 1}); !errors.Is(err, ErrClosed) {
		t.Fatal(err)
	}
	if _, err := b.Serve(Service{Raft, 2}).Accept(); !errors.Is(err, net.ErrClosed) {
		t.Fatal(err)
	}
}

func TestDialStopsWhenContextIsCancelled(t *testing.T) {
	e := listen(t, options("a"))
	l, err := net.Listen("tcp", "127.0.0.1:0") // accepts in the kernel, and never answers
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	ctx, cancel := context.WithCancelCause(context.Background())
	reason := errors.New("enough")
	e.opts.Presence = func(string) string { // called once the TCP connection is established
		cancel(reason)
		return ""
	}
	if _, err := e.Dial(ctx, l.Addr().String(), Service{Raft, 1}); !errors.Is(err, reason) {
		t.Fatal(err)
	}
}

func TestRefusedDialerMayUseOnlyControl(t *testing.T) {
	o := options("b")
	o.Admit = func(presence string) bool { return presence == "original" }
	b := listen(t, o)
	b.Serve(Service{Raft, 1})
	b.Serve(Service{Control, 0})
	for presence, want := range map[string]error{"original": nil, "copy": errNotAdmitted, "": nil} {
		o := options("a")
		o.Presence = func(string) string { return presence }
		a := listen(t, o)
		if _, err := dial(t, a, b, Service{Raft, 1}); !errors.Is(err, want) {
			t.Errorf("Raft with the presence %q: got %v, want %v", presence, err, want)
		}
		if _, err := dial(t, a, b, Service{Control, 0}); err != nil {
			t.Errorf("Control with the presence %q: %v", presence, err)
		}
	}
}
