package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// scheduleTick is the resolution of a schedule. The requests of one tick have the same scheduled time, and go to different connections.
	scheduleTick = 250 * time.Microsecond
	// maxInFlight is the number of unanswered requests at which a connection takes no more. The generator then falls behind its
	// schedule, and that delay counts as latency.
	maxInFlight = 64
	// lateBatch is the number of requests per write while the generator is behind its schedule, or has none.
	lateBatch    = 16
	lateAfter    = 5 * time.Millisecond
	replyTimeout = time.Minute
)

// unpolled replaces the descriptor of a connection without requests in flight, because each polled one costs CPU time.
const unpolled = -1

// sentRequest is an unanswered request.
type sentRequest struct {
	scheduled time.Duration // since the start of the phase
	write     bool
	key       int
}

// loadConn is a nonblocking connection of a generator.
type loadConn struct {
	fd       int
	secure   *tls.Conn // nil without TLS
	out, in  []byte
	inFlight []sentRequest
}

// expect registers a request that has been appended to c.out.
func (c *loadConn) expect(write bool, key int) {
	c.inFlight = append(c.inFlight, sentRequest{write: write, key: key})
}

// phase is a period of load.
type phase struct {
	rate     float64                            // requests per second; 0: as fast as the server replies
	poisson  bool                               // requests arrive at random times on random connections, instead of evenly and in turn
	next     func(c *loadConn, due time.Time)   // appends one or more requests
	answered func(r sentRequest, s replyStatus) // may be nil
	finished func(elapsed time.Duration) bool   // reports whether to stop sending
}

// lasting returns the phase.finished of a phase with a fixed length.
func lasting(length time.Duration) func(time.Duration) bool {
	return func(elapsed time.Duration) bool { return elapsed >= length }
}

// getsAndSets returns the phase.next of GETs and SETs of random values. drawKey returns the key of a request.
func getsAndSets(writeShare float64, valueSize int, drawKey func() []byte) func(*loadConn, time.Time) {
	random, value := rand.New(rand.NewPCG(rand.Uint64(), 0)), make([]byte, valueSize)
	return func(c *loadConn, _ time.Time) {
		write := random.Float64() < writeShare
		if write {
			randomize(random, value)
			c.out = appendCommand(c.out, []byte("SET"), drawKey(), value)
		} else {
			c.out = appendCommand(c.out, []byte("GET"), drawKey())
		}
		c.expect(write, 0)
	}
}

// poissonArrivals is a random schedule.
type poissonArrivals struct {
	number int // of the latest request whose time has been drawn
	time   time.Duration
}

// timeOf returns the time of the n-th request. n must not decrease between calls.
func (a *poissonArrivals) timeOf(n int, rate float64) time.Duration {
	for ; a.number < n; a.number++ {
		a.time += time.Duration(rand.ExpFloat64() / rate * float64(time.Second))
	}
	return a.time
}

// generator is the open-loop generator: it sends requests on a schedule that does not depend on the replies. It serves all connections from one goroutine with
// plain system calls, because it shares the CPUs with the server.
type generator struct {
	ctx   context.Context
	trust *tls.Config // nil without TLS
	// isAlone is set if no other goroutine has work during a phase. The generator then keeps its P while it waits, which saves the
	// wake-ups of Go's other threads.
	isAlone bool

	conns    []*loadConn
	sockets  []unix.PollFd
	nextConn int
	buffer   []byte
}

// connect replaces the generator's connections with n new ones to a port of the loopback interface.
func (g *generator) connect(port, n int) error {
	g.close()
	for range n {
		if err := g.addConn(port); err != nil {
			return err
		}
	}
	return nil
}

// addConn opens a connection to a port of the loopback interface.
func (g *generator) addConn(port int) error {
	if g.buffer == nil {
		g.buffer = make([]byte, 256<<10)
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM, 0)
	if err != nil {
		return err
	}
	unix.CloseOnExec(fd)
	c := &loadConn{fd: fd}
	g.conns, g.sockets = append(g.conns, c), append(g.sockets, unix.PollFd{Fd: unpolled})
	err = errors.Join(unix.Connect(fd, &unix.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 1}}),
		unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1), unix.SetNonblock(fd, true))
	if err == nil && g.trust != nil {
		err = c.startTLS(g.trust)
	}
	if err != nil {
		return fmt.Errorf("connect to port %d: %w", port, err)
	}
	return nil
}

func (g *generator) close() {
	for _, c := range g.conns {
		_ = unix.Close(c.fd) // no data is lost
	}
	g.conns, g.sockets, g.nextConn = nil, nil, 0
}

// run sends the requests of a phase, and waits for their replies.
func (g *generator) run(p phase) (*recording, error) {
	r := &recording{began: time.Now()}
	for sending := true; sending || r.inFlight > 0; {
		if err := g.ctx.Err(); err != nil {
			return nil, err
		}
		now := time.Since(r.began)
		if sending && p.finished(now) {
			sending, r.elapsed = false, now
			continue
		}
		if r.inFlight > 0 && now-r.lastProgress > replyTimeout {
			return nil, fmt.Errorf("no reply for %v", replyTimeout)
		}
		wait, err := 10*time.Millisecond, error(nil)
		if sending {
			wait, err = g.sendDue(p, r, now)
		}
		if err == nil {
			err = g.receive(p, r, wait)
		}
		if err != nil {
			return nil, err
		}
	}
	return r, nil
}

// runInBackground runs a phase until stop is called, and then closes the connections. stop may be called repeatedly.
func (g *generator) runInBackground(p phase) (stop func() (*recording, error)) {
	var (
		stopped atomic.Bool
		running sync.WaitGroup
		result  *recording
		err     error
	)
	p.finished = func(time.Duration) bool { return stopped.Load() }
	running.Go(func() {
		defer g.close()
		result, err = g.run(p)
	})
	return func() (*recording, error) {
		stopped.Store(true)
		running.Wait()
		return result, err
	}
}

// sendDue sends the requests whose time has come, at most one write per connection. It returns the time until more can be sent.
func (g *generator) sendDue(p phase, r *recording, now time.Duration) (wait time.Duration, err error) {
	scheduled := func() time.Duration {
		switch {
		case p.rate == 0:
			return now
		case p.poisson:
			return r.arrivals.timeOf(r.sent, p.rate)
		}
		return time.Duration(float64(r.sent) / p.rate * float64(time.Second)).Truncate(scheduleTick)
	}
	wait = 10 * time.Millisecond // if all connections are full
	for range g.conns {
		due := scheduled()
		if due > now {
			return max(due-time.Since(r.began), 0), nil
		}
		i, batch := g.nextConn, 1
		if p.poisson {
			i = rand.IntN(len(g.conns))
		}
		c := g.conns[i]
		g.nextConn = (i + 1) % len(g.conns)
		if p.rate == 0 || now-due > lateAfter {
			batch = lateBatch
		}
		if len(c.inFlight)+batch > maxInFlight {
			continue
		}
		for limit := r.sent + batch; r.sent < limit && due <= now && !p.finished(now); due = scheduled() {
			first := len(c.inFlight)
			p.next(c, r.began.Add(due))
			for j := first; j < len(c.inFlight); j++ {
				c.inFlight[j].scheduled = due
				r.recordSent(c.inFlight[j], now)
			}
		}
		if err := g.flush(i); err != nil {
			return 0, err
		}
		wait = 0
	}
	return wait, nil
}

// flush writes as much of a connection's output as the socket takes.
func (g *generator) flush(i int) error {
	c := g.conns[i]
	n, err := c.write(c.out)
	if err != nil && err != unix.EAGAIN && err != unix.EINTR {
		return fmt.Errorf("write: %w", err)
	}
	c.out = c.out[:copy(c.out, c.out[max(n, 0):])]
	g.sockets[i].Fd, g.sockets[i].Events = int32(c.fd), unix.POLLIN
	if len(c.out) > 0 {
		g.sockets[i].Events |= unix.POLLOUT
	}
	return nil
}

// receive waits for at most wait, and serves the connections that are ready.
func (g *generator) receive(p phase, r *recording, wait time.Duration) error {
	if err := pollSockets(g.sockets, wait, g.isAlone); err == unix.EINTR {
		return nil
	} else if err != nil {
		return fmt.Errorf("poll: %w", err)
	}
	for i, socket := range g.sockets {
		if socket.Revents&unix.POLLOUT != 0 {
			if err := g.flush(i); err != nil {
				return err
			}
		}
		if socket.Revents&^unix.POLLOUT != 0 {
			if err := g.readReplies(p, r, g.conns[i]); err != nil {
				return err
			}
			if len(g.conns[i].inFlight) == 0 {
				g.sockets[i].Fd = unpolled
			}
		}
	}
	return nil
}

func (g *generator) readReplies(p phase, r *recording, c *loadConn) error {
	n, err := c.read(g.buffer)
	switch {
	case err == unix.EAGAIN || err == unix.EINTR:
		return nil
	case err != nil:
		return fmt.Errorf("read: %w", err)
	case n == 0:
		return fmt.Errorf("read: %w", io.ErrUnexpectedEOF)
	}
	c.in = append(c.in, g.buffer[:n]...)
	data, now, answered := c.in, time.Since(r.began), 0
	for _, request := range c.inFlight {
		length, status := parseReply(data)
		if length == 0 {
			break
		}
		if status == replyError && r.firstError == "" {
			r.firstError = fmt.Sprintf("%.200q", data[:length])
		}
		r.recordReply(request, status, now)
		if p.answered != nil {
			p.answered(request, status)
		}
		data, answered = data[length:], answered+1
	}
	c.in = c.in[:copy(c.in, data)]
	c.inFlight = c.inFlight[:copy(c.inFlight, c.inFlight[answered:])]
	return nil
}
