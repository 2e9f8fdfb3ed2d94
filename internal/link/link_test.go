package link

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/larder-db/larder/internal/lock"
)

func TestMain(m *testing.M) {
	lock.Simulate()
	goleak.VerifyTestMain(m)
}

const echoService = 7

// pair is two hubs, of which the first dials the second. That echoes all messages to echoService.
type pair struct {
	t                *testing.T
	dialer, acceptor *Hub
	dials, writes    atomic.Int64 // of the dialer
	isMute           atomic.Bool  // the dialer's output is lost
	accepted         chan *Stream
}

type dialedConn struct {
	net.Conn
	pair *pair
}

func (c dialedConn) Write(b []byte) (int, error) {
	if c.pair.writes.Add(1); c.pair.isMute.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func newPair(t *testing.T) *pair {
	p := &pair{t: t, acceptor: NewHub(HubOptions{}), accepted: make(chan *Stream, 100)}
	p.dialer = NewHub(HubOptions{Dial: func(context.Context, string, string) (net.Conn, error) {
		p.dials.Add(1)
		time.Sleep(time.Millisecond)
		here, there := net.Pipe()
		p.acceptor.Adopt(there)
		return dialedConn{here, p}, nil
	}})
	p.acceptor.Listen(echoService, func(s *Stream, greeting []byte) Receiver {
		p.accepted <- s
		send(s, string(greeting))
		return func(message []byte) { send(s, string(message)) }
	})
	t.Cleanup(p.dialer.Close)
	t.Cleanup(p.acceptor.Close)
	return p
}

func send(s *Stream, message string) { s.Send(func(b []byte) []byte { return append(b, message...) }) }

// open opens a stream, and returns its incoming messages.
func (p *pair) open(service uint32, greeting string) (*Stream, chan string) {
	messages := make(chan string, 100)
	s, err := p.dialer.Open(p.t.Context(), "node", "address", service, []byte(greeting), func(*Stream) Receiver {
		return func(message []byte) { messages <- string(message) }
	})
	if err != nil {
		p.t.Error(err)
	}
	return s, messages
}

func TestStreamsShareOneLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t)
		var users sync.WaitGroup
		for i := range 5 {
			users.Go(func() {
				want := []string{fmt.Sprint("greeting ", i), "", string(bytes.Repeat([]byte{byte(i)}, MaxMessage/2)), "last"}
				s, messages := p.open(echoService, want[0])
				for _, m := range want[1:] {
					send(s, m)
				}
				for _, m := range want {
					if got := <-messages; got != m {
						t.Errorf("stream %d: got %.20q, want %.20q", i, got, m)
					}
				}
			})
		}
		if users.Wait(); p.dials.Load() != 1 {
			t.Errorf("%d dials, want 1", p.dials.Load())
		}
	})
}

func TestMessagesBehindAWriteShareTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, proceed := newPair(t), make(chan struct{})
		p.acceptor.Listen(1, func(*Stream, []byte) Receiver { return func([]byte) { <-proceed } })
		a, _ := p.open(1, "")
		b, _ := p.open(1, "")
		for _, m := range []string{"blocks the reader", "blocks the writer"} {
			send(a, m)
			synctest.Wait()
		}
		p.writes.Store(0)
		for range 10 {
			send(a, "a")
			send(b, "b")
		}
		close(proceed)
		if synctest.Wait(); p.writes.Load() != 1 {
			t.Errorf("%d writes, want 1", p.writes.Load())
		}
	})
}

func TestClosingStreamDeliversItsMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t)
		var got []string
		p.acceptor.Listen(1, func(s *Stream, _ []byte) Receiver {
			p.accepted <- s
			return func(message []byte) { got = append(got, string(message)) }
		})
		s, _ := p.open(1, "")
		send(s, "before")
		s.Close()
		send(s, "after")
		if (<-p.accepted).Wait(); !slices.Equal(got, []string{"before"}) {
			t.Errorf("the acceptor has received %q", got)
		}
		if p.open(echoService, ""); p.dials.Load() != 2 {
			t.Errorf("%d dials, want another after the link's last stream has closed", p.dials.Load())
		}
	})
}

func TestStreamEndsAloneIfRefusedOrClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t)
		closed, _ := p.open(echoService, "")
		other, messages := p.open(echoService, "greeting")
		p.acceptor.Listen(1, nil)()
		refused, _ := p.open(1, "")
		(<-p.accepted).Close()
		closed.Wait()
		refused.Wait()
		if send(other, "still"); <-messages != "greeting" || <-messages != "still" || other.HasEnded() {
			t.Error("the other stream is affected")
		}
	})
}

func TestOnlyASilentLinkFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t)
		s, _ := p.open(echoService, "")
		if time.Sleep(time.Minute); s.HasEnded() {
			t.Fatal("an idle link has failed")
		}
		p.isMute.Store(true)
		start := time.Now()
		(<-p.accepted).Wait()
		if s.Wait(); time.Since(start) > (MaxMissedChecks+1)*MinCheckInterval {
			t.Errorf("the streams have ended after %v", time.Since(start))
		}
		p.isMute.Store(false)
		if _, messages := p.open(echoService, "again"); <-messages != "again" {
			t.Error("a new stream does not work")
		}
	})
}

func TestBacklogIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, proceed := newPair(t), make(chan struct{})
		defer close(proceed)
		p.acceptor.Listen(1, func(*Stream, []byte) Receiver { return func([]byte) { <-proceed } })
		s, _ := p.open(1, "")
		for message := string(make([]byte, 100<<10)); !s.HasEnded(); send(s, message) {
			if s.Backlog() > maxBacklog+2*len(message) {
				t.Fatalf("the backlog has %d bytes", s.Backlog())
			}
		}
	})
}

func TestClosedHubOpensNoStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t)
		s, _ := p.open(echoService, "")
		p.dialer.Close()
		if _, err := p.dialer.Open(t.Context(), "node", "address", echoService, nil, nil); !errors.Is(err, ErrClosed) || !s.HasEnded() {
			t.Errorf("got %v, want ErrClosed and the end of the earlier stream", err)
		}
	})
}

// FuzzFrames checks that a link consumes the same input however that is fragmented.
func FuzzFrames(f *testing.F) {
	open := appendFrame(nil, 1, frameOpen, func(b []byte) []byte { return append(b, echoService) })
	f.Add(appendFrame(appendFrame(open, 1, frameMessage, nil), 1, frameClose, nil))
	f.Add(slices.Concat(open, open))
	f.Add([]byte{0xff, 0xff, 0xff})
	f.Add([]byte{0, 0, 0})
	f.Fuzz(func(t *testing.T, input []byte) {
		consume := func(step int) (consumed int, err error) {
			h := NewHub(HubOptions{})
			h.Listen(echoService, func(*Stream, []byte) Receiver { return func([]byte) {} })
			k := newLink(h, nil, "")
			for end := 0; end < len(input) && err == nil; {
				end = min(end+step, len(input))
				var n int
				n, err = k.receive(input[consumed:end])
				consumed += n
			}
			return consumed, err
		}
		whole, wholeErr := consume(len(input))
		if inBytes, err := consume(1); err != wholeErr || err == nil && inBytes != whole {
			t.Errorf("consumed %d bytes at once (%v), and %d one by one (%v)", whole, wholeErr, inBytes, err)
		}
	})
}
