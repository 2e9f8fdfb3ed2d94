package nodes

import (
	"net"
	"strconv"
	"testing"
	"time"
)

// station is a socket of a node of its own.
type station struct {
	net.PacketConn
	t *testing.T
}

// stations are three nodes of a new network.
func stations(t *testing.T) (*network, [3]*station) {
	t.Helper()
	n, err := newNetwork(3, 1)
	if err != nil {
		t.Skipf("LINKS ARE NOT TESTED: %v", err)
	}
	t.Cleanup(n.close)
	var all [3]*station
	for i := range all {
		if err := n.places[i].run(func() error {
			conn, err := net.ListenPacket("udp4", net.JoinHostPort(n.ip(i), "7000"))
			all[i] = &station{conn, t}
			return err
		}); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = all[i].Close() })
	}
	// The first two find each other's hardware addresses before links are broken.
	all[0].send(all[1], "hello")
	all[1].want("hello")
	all[1].send(all[0], "hello")
	all[0].want("hello")
	return n, all
}

func (s *station) send(to *station, text string) {
	s.t.Helper()
	if _, err := s.WriteTo([]byte(text), to.LocalAddr()); err != nil {
		s.t.Fatal(err)
	}
}

func (s *station) receive() string {
	s.t.Helper()
	if err := s.SetReadDeadline(time.Now().Add(patience)); err != nil {
		s.t.Fatal(err)
	}
	b := make([]byte, 100)
	n, _, err := s.ReadFrom(b)
	if err != nil {
		s.t.Fatal(err)
	}
	return string(b[:n])
}

func (s *station) want(text string) {
	s.t.Helper()
	if got := s.receive(); got != text {
		s.t.Fatalf("got %q, want %q", got, text)
	}
}

func TestLinksAreCutOneWay(t *testing.T) {
	n, s := stations(t)
	n.Set(0, 1, LinkState{Cut: true})
	s[0].send(s[1], "lost")
	s[1].send(s[0], "back")
	s[0].want("back")
	s[0].send(s[2], "elsewhere")
	s[2].want("elsewhere") // so what was sent before has been through the switch: a port's frames are carried in their order
	n.Clear()
	s[0].send(s[1], "after")
	s[1].want("after")
}

func TestLinksAreSlow(t *testing.T) {
	n, s := stations(t)
	const delay = 50 * time.Millisecond
	n.Set(0, 1, LinkState{Delay: delay, Jitter: time.Millisecond})
	begun := time.Now()
	s[0].send(s[1], "slow")
	s[1].want("slow")
	if took := time.Since(begun); took < delay {
		t.Errorf("arrived after %v, the link takes %v", took, delay)
	}
}

func TestLinksLoseFrames(t *testing.T) {
	n, s := stations(t)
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
