package nodes

import (
	"net"
	"strconv"
	"testing"
	"time"
)

// endpoint is a UDP socket in one node's namespace.
type endpoint struct {
	net.PacketConn
	t *testing.T
}

// newEndpoints creates a network of three nodes, each with an endpoint.
func newEndpoints(t *testing.T) (*network, [3]*endpoint) {
	t.Helper()
	n, err := newNetwork(3, 1)
	if err != nil {
		t.Skipf("LINKS ARE NOT TESTED: %v", err)
	}
	t.Cleanup(n.close)
	var all [3]*endpoint
	for i := range all {
		if err := n.namespaces[i].run(func() error {
			conn, err := net.ListenPacket("udp4", net.JoinHostPort(n.ip(i), "7000"))
			all[i] = &endpoint{conn, t}
			return err
		}); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = all[i].Close() })
	}
	// Let the first two nodes resolve each other's MAC addresses before any link is broken.
	all[0].send(all[1], "hello")
	all[1].want("hello")
	all[1].send(all[0], "hello")
	all[0].want("hello")
	return n, all
}

func (s *endpoint) send(to *endpoint, text string) {
	s.t.Helper()
	if _, err := s.WriteTo([]byte(text), to.LocalAddr()); err != nil {
		s.t.Fatal(err)
	}
}

func (s *endpoint) receive() string {
	s.t.Helper()
	if err := s.SetReadDeadline(time.Now().Add(Timeout)); err != nil {
		s.t.Fatal(err)
	}
	b := make([]byte, 100)
	n, _, err := s.ReadFrom(b)
	if err != nil {
		s.t.Fatal(err)
	}
	return string(b[:n])
}

func (s *endpoint) want(text string) {
	s.t.Helper()
	if got := s.receive(); got != text {
		s.t.Fatalf("got %q, want %q", got, text)
	}
}

func TestLinksAreCutOneWay(t *testing.T) {
	n, s := newEndpoints(t)
	n.Set(0, 1, LinkState{Cut: true})
	s[0].send(s[1], "lost")
	s[1].send(s[0], "back")
	s[0].want("back")
	s[0].send(s[2], "elsewhere")
	s[2].want("elsewhere") // frames from one port are forwarded in order, so the earlier one has passed the switch
	n.Clear()
	s[0].send(s[1], "after")
	s[1].want("after")
}

func TestLinksDelayFrames(t *testing.T) {
	n, s := newEndpoints(t)
	const delay = 50 * time.Millisecond
	n.Set(0, 1, LinkState{Delay: delay, Jitter: time.Millisecond})
	start := time.Now()
	s[0].send(s[1], "slow")
	s[1].want("slow")
	if took := time.Since(start); took < delay {
		t.Errorf("arrived after %v, want at least %v", took, delay)
	}
}

func TestLinksLoseFrames(t *testing.T) {
	n, s := newEndpoints(t)
	n.Set(0, 1, LinkState{Loss: 0.5})
	const sent = 200
	for i := range sent {
		s[0].send(s[1], strconv.Itoa(i))
		s[1].send(s[0], "back")
		s[0].want("back")
	}
	s[0].send(s[2], "elsewhere")
	s[2].want("elsewhere")
	n.Clear()
	s[0].send(s[1], "end")
	arrived := 0
	for s[1].receive() != "end" {
		arrived++
	}
	if arrived < sent/4 || arrived > sent*3/4 {
		t.Errorf("%d of %d datagrams arrived over a link that loses half", arrived, sent)
	}
}
