package main

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"
)

// requestTimeout is how long a cluster client waits for a reply before it tries another node.
const requestTimeout = time.Second

// origin is the zero point of event times. They are stored as durations because time.Time contains a pointer: scanning a million of
// those would stall the load, and take CPU from the nodes, for tens of milliseconds per garbage collection.
var origin = time.Now()

// event records the timing of one request.
type event struct {
	due    time.Duration // scheduled send time
	sent   time.Duration
	done   time.Duration // time of the reply or failure
	failed bool
}

// pacedClient sends requests one at a time on a fixed schedule until it is stopped. It continues after failures.
type pacedClient struct {
	period time.Duration
	// skip drops requests that became due while another was in flight. Otherwise they are sent as soon as possible, and their latency
	// counts from the scheduled time, which avoids coordinated omission.
	skip bool
	send func(n int) error
	mu   struct {
		sync.Mutex
		chunks     [][]event // all but the last are full
		firstError error
	}
}

// chunkEvents is the number of events per chunk. With a single slice, all clients would stall at the same time to grow it.
const chunkEvents = 1 << 10

func (p *pacedClient) run(ctx context.Context, begin time.Time) {
	wake := time.NewTimer(0)
	defer wake.Stop()
	for due, n := begin.Sub(origin), 0; ; n++ {
		wake.Reset(due - time.Since(origin))
		select {
		case <-ctx.Done():
			return
		case <-wake.C:
		}
		e := event{due: due, sent: time.Since(origin)}
		err := p.send(n)
		if ctx.Err() != nil {
			return // interrupted by stop, so not recorded
		}
		e.done, e.failed = time.Since(origin), err != nil
		p.record(e, err)
		if due += p.period; p.skip {
			due = max(due, e.done)
		}
	}
}

func (p *pacedClient) record(e event, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if last := len(p.mu.chunks) - 1; last < 0 || len(p.mu.chunks[last]) == chunkEvents {
		p.mu.chunks = append(p.mu.chunks, make([]event, 0, chunkEvents))
	}
	last := &p.mu.chunks[len(p.mu.chunks)-1]
	*last = append(*last, e)
	if p.mu.firstError == nil {
		p.mu.firstError = err
	}
}

func (p *pacedClient) events() []event {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Concat(p.mu.chunks...)
}

func (p *pacedClient) firstError() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.firstError
}

// pacedLoad is a set of running paced clients.
type pacedLoad struct {
	clients []*pacedClient
	cancel  context.CancelFunc
	group   sync.WaitGroup
}

// startPaced starts the clients, staggered evenly over one period.
func startPaced(ctx context.Context, clients []*pacedClient) *pacedLoad {
	r := &pacedLoad{clients: clients}
	ctx, r.cancel = context.WithCancel(ctx)
	begin := time.Now()
	for i, p := range clients {
		r.group.Go(func() { p.run(ctx, begin.Add(p.period*time.Duration(i)/time.Duration(len(clients)))) })
	}
	return r
}

// stop stops the clients and waits for their requests in flight. It is idempotent.
func (r *pacedLoad) stop() {
	r.cancel()
	r.group.Wait()
}

// events returns the events of all clients, unsorted.
func (r *pacedLoad) events() []event {
	var all []event
	for _, p := range r.clients {
		all = append(all, p.events()...)
	}
	return all
}

// firstError returns the first error of any one client that had one.
func (r *pacedLoad) firstError() error {
	for _, p := range r.clients {
		if err := p.firstError(); err != nil {
			return err
		}
	}
	return nil
}

// latencies returns the sorted latencies of the successful requests scheduled between from and to, and the number of failed ones.
func latencies(events []event, from, to time.Time) (good []time.Duration, failed int) {
	first, last := from.Sub(origin), to.Sub(origin)
	for _, e := range events {
		switch {
		case e.due < first || e.due > last:
		case e.failed:
			failed++
		default:
			good = append(good, e.done-e.due)
		}
	}
	slices.Sort(good)
	return good, failed
}

// firstSuccessAfter returns when a client's first successful request sent after t completed. Earlier requests are ignored, since a
// node killed at t may have served them.
func firstSuccessAfter(events []event, t time.Time) (time.Time, bool) {
	first := len(events)
	for first > 0 && events[first-1].sent > t.Sub(origin) {
		first--
	}
	for _, e := range events[first:] {
		if !e.failed {
			return origin.Add(e.done), true
		}
	}
	return time.Time{}, false
}

// longestPause returns the longest time from a request's scheduled time until it or a later request succeeded, over one client's
// requests scheduled between from and to. Failures at the end count until the last event.
func longestPause(events []event, from, to time.Time) (longest time.Duration) {
	first, last := from.Sub(origin), to.Sub(origin)
	waits, since := false, time.Duration(0)
	for i, e := range events {
		if e.due < first || e.due > last && !waits {
			continue
		}
		if !waits {
			waits, since = true, e.due
		}
		if !e.failed || i == len(events)-1 {
			longest = max(longest, e.done-since)
		}
		waits = waits && e.failed
	}
	return longest
}

// failoverConn is a client connection that moves to the next address after a failure.
type failoverConn struct {
	ctx     context.Context
	addrs   []string
	current int // index into addrs
	conn    net.Conn
	in      *bufio.Reader
	reply   []byte
}

// do sends commands and returns the given number of replies, which are valid until the next call. An error reply is returned as an
// error, but keeps the connection open.
func (c *failoverConn) do(commands []byte, replies int) ([]byte, error) {
	if err := c.exchange(commands, replies); err != nil {
		c.switchTo((c.current + 1) % len(c.addrs))
		return nil, err
	}
	if c.reply[0] == '-' {
		return nil, fmt.Errorf("unexpected reply %.80q", c.reply)
	}
	return c.reply, nil
}

func (c *failoverConn) exchange(commands []byte, replies int) error {
	if err := c.ctx.Err(); err != nil {
		return err
	}
	if c.conn == nil {
		conn, err := net.DialTimeout("tcp", c.addrs[c.current], requestTimeout)
		if err != nil {
			return err
		}
		c.conn, c.in = conn, bufio.NewReader(conn)
	}
	if err := c.conn.SetDeadline(time.Now().Add(requestTimeout + time.Second*time.Duration(replies-1))); err != nil {
		return err
	}
	if _, err := c.conn.Write(commands); err != nil {
		return err
	}
	c.reply = c.reply[:0]
	for range replies {
		var err error
		if c.reply, err = readReply(c.in, c.reply); err != nil {
			return err
		}
	}
	return nil
}

// switchTo closes the connection and selects the address for the next call.
func (c *failoverConn) switchTo(at int) {
	c.close()
	c.current = at
}

func (c *failoverConn) close() {
	if c.conn != nil {
		_ = c.conn.Close() // no writes are pending
		c.conn = nil
	}
}
