package mux

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/internal/link"
	"github.com/larder-db/larder/server/internal/limits/spool"
)

// testEnd is one end of a link, with an event loop of its own.
type testEnd struct {
	link     *Link
	err      error // passed to Options.Closed
	accepted []*testStream

	posted     chan func()
	flushes    []func()
	goroutines sync.WaitGroup
	onAccept   func(*testStream)
}

func startEnd(t testing.TB, conn net.Conn, accepts bool, changes ...func(*Options)) *testEnd {
	e, pool := &testEnd{posted: make(chan func(), 1<<12)}, spool.NewPool("")
	opts := Options{
		Post:      func(fn func()) bool { e.posted <- fn; return true },
		AtTurnEnd: func(fn func()) { e.flushes = append(e.flushes, fn) },
		Go:        e.goroutines.Go, Spool: pool, Closed: func(err error) { e.err = err },
	}
	if accepts {
		opts.Accept = func(c *Channel) Receiver {
			s := &testStream{channel: c}
			if e.accepted = append(e.accepted, s); e.onAccept != nil {
				e.onAccept(s)
			}
			return s
		}
	}
	for _, change := range changes {
		change(&opts)
	}
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		for fn := range e.posted {
			if fn == nil {
				return
			}
			fn()
			for _, flush := range e.flushes {
				flush()
			}
			e.flushes = nil
		}
	}()
	e.do(func() { e.link = Start(conn, opts) })
	t.Cleanup(func() {
		e.do(e.link.Close)
		e.goroutines.Wait()
		e.posted <- nil
		<-stopped
		if e.link.heldInHeap != 0 {
			t.Errorf("a closed link holds %d bytes", e.link.heldInHeap)
		}
		pool.Close()
	})
	return e
}

// do runs fn on the loop, and waits for it.
func (e *testEnd) do(fn func()) {
	done := make(chan struct{})
	e.posted <- func() { fn(); close(done) }
	<-done
}

// run is do, and then waits until both ends are idle.
func (e *testEnd) run(fn func()) {
	e.do(fn)
	synctest.Wait()
}

func (e *testEnd) open() *testStream {
	s := &testStream{}
	e.run(func() { s.channel = e.link.Open(s) })
	return s
}

func startLink(t *testing.T) (dialer, acceptor *testEnd) {
	a, b := net.Pipe()
	return startEnd(t, a, false), startEnd(t, b, true)
}

// testStream records the events of a channel, and sends its output as the channel allows.
type testStream struct {
	channel          *Channel
	received, unsent []byte
	receives         int
	paused           bool
	hungUp, eof      bool
	err              error
}

func (s *testStream) send(p []byte) {
	s.unsent = append(s.unsent, p...)
	s.Writable()
}

func (s *testStream) resume() {
	s.paused = false
	s.channel.Resume()
}

func (s *testStream) Receive(p []byte) int {
	if s.paused {
		return 0
	}
	s.received = append(s.received, p...)
	s.receives++
	return len(p)
}

func (s *testStream) Writable()        { s.unsent = s.unsent[s.channel.Write(s.unsent):] }
func (s *testStream) HungUp()          { s.hungUp = true }
func (s *testStream) EOF()             { s.eof = true }
func (s *testStream) Failed(err error) { s.err = err }

func randomBytes(seed byte, n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(b) // never fails
	return b
}

func TestPausedChannelsDelayNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dialer, acceptor := startLink(t)
		acceptor.run(func() { acceptor.onAccept = func(s *testStream) { s.paused = true } })
		dialer.do(func() { dialer.link.loans.available = 0 }) // as with a peer before 0.11.0
		const count = 2 * maxHeldInHeap / window              // half of the held input is spooled
		var slow []*testStream
		for i := range count {
			s := dialer.open()
			dialer.run(func() { s.send(randomBytes(byte(i), 3*window)) })
			if slow = append(slow, s); len(s.unsent) != 2*window {
				t.Fatalf("channel %d has %d unsent bytes, want %d", i, len(s.unsent), 2*window)
			}
		}
		if held := acceptor.link.heldInHeap; held > maxHeldInHeap {
			t.Errorf("%d bytes are held on the heap, want at most %d", held, maxHeldInHeap)
		}
		quick := dialer.open()
		acceptor.run(acceptor.accepted[count].resume)
		dialer.run(func() { quick.send([]byte("PING")) })
		if got := string(acceptor.accepted[count].received); got != "PING" {
			t.Errorf("beside paused channels, got %q, want PING", got)
		}
		acceptor.run(func() {
			for _, s := range acceptor.accepted {
				s.resume()
			}
		})
		for i := range slow {
			if got := acceptor.accepted[i].received; !bytes.Equal(got, randomBytes(byte(i), 3*window)) {
				t.Errorf("channel %d received %d bytes that differ from the %d that were sent", i, len(got), 3*window)
			}
		}
	})
}

func TestChannelsTakeTurnsOnACongestedLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		dialer := startEnd(t, near, false)
		const count = 8
		for range count {
			s := dialer.open()
			dialer.run(func() { s.send(make([]byte, window)) })
		}
		small := dialer.open()
		dialer.run(func() { small.send([]byte("x")) })
		before := 0
		for b := make([]byte, maxPayload); ; {
			if _, err := io.ReadFull(far, b[:headerSize]); err != nil {
				t.Fatal(err)
			}
			h, _ := parseHeader(b)
			if h.kind != frameData {
				continue
			}
			if _, err := io.ReadFull(far, b[:h.value]); err != nil || h.channel == small.channel.id {
				break
			}
			before += h.value
		}
		if limit := maxUnwritten + count*maxPayload; before > limit {
			t.Errorf("a small request waited for %d bytes, want at most %d", before, limit)
		}
	})
}

func TestEndFollowsHeldInput(t *testing.T) {
	for name, end := range map[string]func(*Channel){"CloseWrite": (*Channel).CloseWrite, "Close": (*Channel).Close} {
		synctest.Test(t, func(t *testing.T) {
			dialer, acceptor := startLink(t)
			near := dialer.open()
			far := acceptor.accepted[0]
			acceptor.run(func() { far.paused = true })
			dialer.run(func() { near.send([]byte("request")); end(near.channel) })
			if !far.hungUp || far.eof {
				t.Errorf("%s: while paused, hungUp is %t and eof is %t, want true and false", name, far.hungUp, far.eof)
			}
			acceptor.run(far.resume)
			if string(far.received) != "request" || !far.eof {
				t.Errorf("%s: received %q with eof %t, want the request and true", name, far.received, far.eof)
			}
			acceptor.run(func() { far.send(make([]byte, 2*window)) })
			if want := map[string]int{"CloseWrite": 2 * window}[name]; len(near.received) != want || len(far.unsent) != 0 {
				t.Errorf("%s: %d bytes arrived and %d are unsent, want %d and 0", name, len(near.received), len(far.unsent), want)
			}
			acceptor.run(far.channel.Close)
			dialer.run(near.channel.Close)
			if n := dialer.link.Channels() + acceptor.link.Channels(); n != 0 {
				t.Errorf("%s: %d channels remain", name, n)
			}
		})
	}
}

func TestCloseSendsTheRemainingFrames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dialer, acceptor := startLink(t)
		near := dialer.open()
		acceptor.run(func() { acceptor.accepted[0].send([]byte("reply")); acceptor.link.Close() })
		if string(near.received) != "reply" || near.err == nil {
			t.Errorf("received %q and the error %v, want the reply and an error", near.received, near.err)
		}
	})
}

func TestLinkSurvivesIdlenessAndABusyLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dialer, acceptor := startLink(t)
		time.Sleep(time.Minute)
		acceptor.run(func() { time.Sleep(time.Minute) })
		dialer.run(func() {})
		if dialer.err != nil || acceptor.err != nil {
			t.Errorf("the link failed: %v, %v", dialer.err, acceptor.err)
		}
	})
}

func TestLinkToAnUnresponsivePeerFails(t *testing.T) {
	for interval, limit := range map[time.Duration]time.Duration{400 * time.Millisecond: 4 * time.Second, 5 * time.Second: 20 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			near, _ := net.Pipe()
			dialer := startEnd(t, near, false, func(o *Options) { o.CheckInterval = interval })
			s := dialer.open()
			time.Sleep(limit - time.Millisecond)
			dialer.run(func() {
				if s.err != nil {
					t.Errorf("the link failed before %v: %v", limit, s.err)
				}
			})
			time.Sleep(2 * time.Millisecond)
			if dialer.run(func() {}); !errors.Is(s.err, link.ErrUnresponsive) || !errors.Is(dialer.err, link.ErrUnresponsive) {
				t.Errorf("after %v, the errors are %v and %v, want %v", limit, s.err, dialer.err, link.ErrUnresponsive)
			}
		})
	}
}

// frames encodes headers, each data frame with a payload of zeros.
func frames(headers ...header) (b []byte) {
	for _, h := range headers {
		if b = appendHeader(b, h); h.kind.isData() {
			b = append(b, make([]byte, h.value)...)
		}
	}
	return b
}

var (
	openFrame = header{frameOpen, 0, 1}
	fullFrame = header{frameData, maxPayload, 1}
)

var violations = map[string][]byte{
	"unknown kind":                frames(header{99, 0, 1}),
	"oversized frame":             frames(openFrame, header{frameData, maxPayload + 1, 1}),
	"channel opened twice":        frames(openFrame, openFrame),
	"data beyond the credit":      frames(openFrame, fullFrame, fullFrame, fullFrame, fullFrame, header{frameData, 1, 1}),
	"data after the end":          frames(openFrame, header{frameEnd, 0, 1}, header{frameData, 1, 1}),
	"unearned repayment":          frames(openFrame, header{frameRepayment, 1, 1}),
	"borrowed data after the end": frames(openFrame, header{frameEnd, 0, 1}, header{frameBorrowedData, 1, 1}),
	"unearned credit":             frames(openFrame, header{frameCredit, 1, 1}),
}

func TestViolationsEndTheLink(t *testing.T) {
	for name, input := range violations {
		synctest.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			acceptor := startEnd(t, far, true)
			acceptor.do(func() { acceptor.onAccept = func(s *testStream) { s.paused = true } })
			_, _ = near.Write(input) // the link may close first
			synctest.Wait()
			if !errors.Is(acceptor.err, ErrProtocol) {
				t.Errorf("%s: the error is %v, want a protocol error", name, acceptor.err)
			}
		})
	}
}

// FuzzFrames checks that no input causes a panic or exceeds a channel's window, and that fragmentation changes nothing.
func FuzzFrames(f *testing.F) {
	f.Add(frames(openFrame, header{frameData, 3, 1}, header{framePing, 0, 0}, header{frameOpen, 0, 2}, header{frameData, 9, 2},
		header{frameHangUp, 0, 2}, header{frameEnd, 0, 1}, header{frameClose, 0, 2}), uint8(3))
	for _, input := range violations {
		f.Add(input[:min(len(input), 64)], uint8(1))
	}
	pool := spool.NewPool("")
	f.Cleanup(pool.Close)
	f.Fuzz(func(t *testing.T, input []byte, pieceSize uint8) {
		parse := func(pieceSize int) (received []byte, failed bool) {
			var streams []*testStream
			k := &Link{channels: map[uint32]*Channel{}, wire: &link.Wire{}, opts: Options{AtTurnEnd: func(func()) {}, Spool: pool,
				Accept: func(c *Channel) Receiver {
					streams = append(streams, &testStream{channel: c, paused: c.id%2 == 0})
					return streams[len(streams)-1]
				}}}
			k.monitorPeer()
			for rest := input; len(rest) > 0 && !failed; rest = rest[min(pieceSize, len(rest)):] {
				_, err := k.handleFrames(rest[:min(pieceSize, len(rest))])
				failed = err != nil
			}
			if k.heldInHeap > len(streams)*window+k.loans.lent {
				t.Errorf("%d channels hold %d bytes", len(streams), k.heldInHeap)
			}
			for _, s := range streams {
				s.paused = false
				s.channel.deliverHeld()
				received = append(received, s.received...)
			}
			return received, failed
		}
		whole, wholeFailed := parse(len(input))
		pieces, piecesFailed := parse(int(pieceSize) + 1)
		if wholeFailed != piecesFailed || !wholeFailed && !bytes.Equal(whole, pieces) {
			t.Errorf("in pieces: %q, failed %t; as a whole: %q, failed %t", pieces, piecesFailed, whole, wholeFailed)
		}
	})
}

func TestWritesOfOneTurnArriveTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dialer, acceptor := startLink(t)
		near := dialer.open()
		dialer.run(func() {
			near.send([]byte("GET"))
			near.send([]byte("SET"))
		})
		if far := acceptor.accepted[0]; string(far.received) != "GETSET" || far.receives != 1 {
			t.Errorf("received %q in %d parts, want GETSET in one", far.received, far.receives)
		}
	})
}

// While a link fails its channels one by one, their receivers may write to the others.
func TestWritesToAnEndedLinkAreDiscarded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dialer, _ := startLink(t)
		first, second := dialer.open(), dialer.open()
		dialer.run(func() {
			first.send(make([]byte, 1000))
			second.send([]byte("a"))
			dialer.link.Close()
			dialer.link.sendData(frameData, second.channel.id, []byte("b"))
			dialer.link.sendData(frameData, second.channel.id, []byte("c"))
		})
		if len(dialer.link.out) > 0 {
			t.Errorf("a closed link has queued %q", dialer.link.out)
		}
	})
}
