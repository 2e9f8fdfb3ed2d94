package uplink

import (
	"context"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/transport"
)

// pong answers each command with +PONG.
type pong struct{}

func (pong) Certified(*transport.Conn, *x509.Certificate) {}
func (pong) EOF(c *transport.Conn)                        { c.CloseAfterFlush() }
func (pong) HungUp(*transport.Conn)                       {}
func (pong) Drained(*transport.Conn)                      {}
func (pong) WorksOnlyForReply() bool                      { return false }
func (pong) Closed(*transport.Conn, error)                {}

func (pong) Data(c *transport.Conn) {
	limits := resp.DefaultLimits()
	for {
		if _, ok, _ := c.Parser.Next(&limits); !ok {
			return
		}
		c.Write([]byte("+PONG\r\n"))
	}
}

// fixture is a pool on a bare event loop with a manual clock. All its nodes are that loop.
type fixture struct {
	*transport.Loop
	pool  *Pool
	group *Group
	now   time.Time
	dials atomic.Int64
}

func (f *fixture) Now() time.Time { return f.now }

func newFixture(t *testing.T, linkErr error) *fixture {
	server, err := transport.New(transport.Options{Loops: 1, NewHandler: func(*transport.Conn) transport.Handler { return pong{} }})
	if err != nil {
		t.Fatal(err)
	}
	server.Start()
	f := &fixture{Loop: server.Loops()[0], group: NewGroup(slog.New(slog.DiscardHandler)), now: time.Unix(1, 0)}
	t.Cleanup(func() {
		if err := server.Close(context.Background()); err != nil {
			t.Error(err)
		}
		f.group.Close()
	})
	route := Route{Group: f.group, DialLink: func(context.Context, string) (net.Conn, error) {
		if f.dials.Add(1); linkErr != nil {
			return nil, linkErr
		}
		here, there, err := server.Pair()
		if err == nil {
			server.AdoptLink(there)
		}
		return here, err
	}}
	f.pool = NewPool(f, func(string) Route { return route })
	return f
}

func (f *fixture) onLoop(do func()) {
	done := make(chan struct{})
	f.Post(func() {
		defer close(done)
		do()
	})
	<-done
}

// pinger sends one command, and closes its uplink after the reply.
type pinger struct {
	link *Uplink
	done chan error
}

func (p *pinger) UplinkConnected() { p.link.Send([]byte("PING\r\n")) }

func (p *pinger) UplinkReceived(b []byte, ends []int) {
	switch {
	case len(ends) == 0:
		p.link.ResumeReading()
	case ends[0] != len(b):
		p.UplinkLost(io.ErrShortBuffer)
	default:
		p.UplinkLost(nil)
	}
}

func (p *pinger) UplinkLost(err error) {
	p.link.Close()
	p.done <- err
}

// ping opens several uplinks at once, and returns their errors.
func (f *fixture) ping(count int) (err error) {
	done := make(chan error, count)
	f.onLoop(func() {
		for range count {
			p := &pinger{done: done}
			p.link = f.pool.Open("node", p)
		}
	})
	for range count {
		err = errors.Join(err, <-done)
	}
	return err
}

func (f *fixture) expectDials(t *testing.T, want int64) {
	t.Helper()
	if got := f.dials.Load(); got != want {
		t.Errorf("%d links were dialed, want %d", got, want)
	}
}

func TestUplinksShareALinkUntilItIsIdle(t *testing.T) {
	f := newFixture(t, nil)
	for _, step := range []struct {
		candidates []string
		wantDials  int64
	}{{nil, 1}, {[]string{"node"}, 1}, {nil, 2}} {
		f.onLoop(func() {
			f.now = f.now.Add(linkIdleTimeout)
			f.pool.Maintain(step.candidates)
		})
		if err := f.ping(3); err != nil {
			t.Fatal(err)
		}
		f.expectDials(t, step.wantDials)
	}
}

func TestFailedDialIsNotRepeatedAtOnce(t *testing.T) {
	f := newFixture(t, peer.ErrUnknownService)
	for _, step := range []struct {
		after     time.Duration
		wantDials int64
	}{{0, 1}, {0, 1}, {maxLinkBackoff, 2}} {
		f.onLoop(func() { f.now = f.now.Add(step.after) })
		if err := f.ping(2); !errors.Is(err, peer.ErrUnknownService) {
			t.Errorf("got %v, want the error of the dial", err)
		}
		f.expectDials(t, step.wantDials)
	}
}
