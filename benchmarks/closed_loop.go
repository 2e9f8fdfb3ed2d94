package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// The closed-loop generator has a goroutine for each client, which waits for the end of one step before it begins the next.
// A step is a function, so it may use any client library. open_loop.go has the generator whose requests do not wait for replies.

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

// pacing is how a client with a period schedules its steps.
type pacing uint8

const (
	// fixed sends late steps as soon as possible. Their latency counts from the scheduled time, which avoids coordinated omission.
	fixed    pacing = iota
	skipping        // drops the steps that became due while another was in flight
	poisson         // like fixed, with random intervals
)

// errFinished is the result of a step that has found nothing to send. It ends its client, and is not recorded.
var errFinished = errors.New("the client has finished")

// loopClient runs one step at a time. It continues after failures.
type loopClient struct {
	period time.Duration // 0: each step follows the previous one at once
	pacing pacing
	length time.Duration // no step is due later than this after the start; 0: no limit
	send   func(n int) error
	mu     struct {
		sync.Mutex
		chunks     [][]event // all but the last are full
		firstError error
	}
}

// chunkEvents is the number of events per chunk. With a single slice, all clients would stall at the same time to grow it.
const chunkEvents = 1 << 10

// run runs steps until the client has finished, or ctx is canceled. The loop has begun at begin, and the first step is due offset later.
func (p *loopClient) run(ctx context.Context, begin, offset time.Duration) {
	wake := time.NewTimer(0)
	defer wake.Stop()
	for due, n := begin+offset, 0; p.length == 0 || due < begin+p.length; n++ {
		if p.period > 0 {
			wake.Reset(due - time.Since(origin))
			select {
			case <-ctx.Done():
				return
			case <-wake.C:
			}
		}
		e := event{due: due, sent: time.Since(origin)}
		err := p.send(n)
		if err == errFinished || ctx.Err() != nil { // a step that stop has interrupted is not recorded
			return
		}
		e.done, e.failed = time.Since(origin), err != nil
		p.record(e, err)
		due = p.nextDue(e)
	}
}

// nextDue returns the scheduled time of the step after e.
func (p *loopClient) nextDue(e event) time.Duration {
	switch {
	case p.period == 0 || p.pacing == skipping:
		return max(e.due+p.period, e.done)
	case p.pacing == poisson:
		return e.due + time.Duration(rand.ExpFloat64()*float64(p.period))
	}
	return e.due + p.period
}

func (p *loopClient) record(e event, err error) {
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

func (p *loopClient) events() []event {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Concat(p.mu.chunks...)
}

func (p *loopClient) firstError() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.firstError
}

// closedLoop is a set of running clients.
type closedLoop struct {
	clients []*loopClient
	cancel  context.CancelFunc
	group   sync.WaitGroup
}

// startLoop starts the clients, staggered evenly over one period.
func startLoop(ctx context.Context, clients []*loopClient) *closedLoop {
	r := &closedLoop{clients: clients}
	ctx, r.cancel = context.WithCancel(ctx)
	begin := time.Since(origin)
	for i, p := range clients {
		r.group.Go(func() { p.run(ctx, begin, p.period*time.Duration(i)/time.Duration(len(clients))) })
	}
	return r
}

// stop stops the clients and waits for their requests in flight. It is idempotent.
func (r *closedLoop) stop() {
	r.cancel()
	r.group.Wait()
}

// events returns the events of all clients, unsorted.
func (r *closedLoop) events() []event {
	var all []event
	for _, p := range r.clients {
		all = append(all, p.events()...)
	}
	return all
}

// firstError returns the first error of any one client that had one.
func (r *closedLoop) firstError() error {
	for _, p := range r.clients {
		if err := p.firstError(); err != nil {
			return err
		}
	}
	return nil
}

// loopPlan describes a closed loop of equal clients, in which no step may fail.
type loopPlan struct {
	clients  int
	rate     float64 // steps per second of all clients; 0: as fast as the server replies
	pacing   pacing
	duration time.Duration // 0: until each client's step has returned errFinished
	step     func(client, n int) error
}

// outcome is the result of a loopPlan.
type outcome struct {
	requests  int // the number of steps, unless the caller has scaled it
	elapsed   time.Duration
	latencies []time.Duration // from the start to the end of each step, sorted
}

func (o outcome) rate() float64 { return float64(o.requests) / o.elapsed.Seconds() }
func (o outcome) p99() float64  { return percentile(o.latencies, 99) }

// run runs the clients until they end. The first failure stops all of them.
func (plan loopPlan) run(ctx context.Context) (outcome, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	clients := make([]*loopClient, plan.clients)
	for i := range clients {
		clients[i] = &loopClient{pacing: plan.pacing, length: plan.duration, send: func(n int) error {
			err := plan.step(i, n)
			if err != nil && err != errFinished {
				fail(err)
			}
			return err
		}}
		if plan.rate > 0 {
			clients[i].period = time.Duration(float64(plan.clients) / plan.rate * float64(time.Second))
		}
	}
	began, loop := time.Now(), startLoop(ctx, clients)
	loop.group.Wait()
	o := outcome{elapsed: time.Since(began)}
	for _, e := range loop.events() {
		o.latencies = append(o.latencies, e.done-e.sent)
	}
	o.requests = len(o.latencies)
	slices.Sort(o.latencies)
	return o, context.Cause(ctx)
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
