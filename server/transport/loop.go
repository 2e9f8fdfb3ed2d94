package transport

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/internal/forwarding/mux"
)

// Loop is one event loop: a goroutine that serves its connections turn by turn.
type Loop struct {
	// User holds arbitrary data for the user of this package. Set it between New and Start, or on the loop.
	User any

	id     int
	server *Server
	poll   poller

	posted struct {
		lock.Leaf
		fns     []func()
		stopped bool
	}
	asleep     atomic.Bool   // the loop is waiting or about to wait, and has not been woken yet
	tickQueued atomic.Bool   // a tick is queued
	connCount  atomic.Int64  // the connections whose home this is
	tickCount  atomic.Uint64 // ticks so far
	ended      atomic.Bool
	jobs       jobs

	// sleep lets Visit use the loop's state while the loop is blocked in its wait.
	sleep struct {
		lock.Mutex[sleepLock]
		isBlocked bool // the loop changes it under the lock, and may read it without
	}

	// The rest belongs to the loop's goroutine.
	running         []func() // swapped with posted.fns to reuse both slices
	conns           map[uint64]*Conn
	dirty           []*Conn
	sharedLinks     map[*mux.Link]struct{}
	linkFlushes     []func() // of the shared links that have frames to send
	now             time.Time
	nextNetpollWake time.Time // when the loop next calls wakeNetpoll, unless it parks first
	holdUp          holdUp
	polling         busyPolling
	traffic         traffic
	tickFn          func()
	needsTurn       bool // a handler was called after OnTurnEnd: turn once more before waiting
	quit            bool
}

func newLoop(id int, s *Server) (*Loop, error) {
	p, err := newPoller(s.opts)
	if err != nil {
		return nil, err
	}
	l := &Loop{id: id, server: s, poll: p, conns: make(map[uint64]*Conn), now: time.Now()}
	l.tickFn, l.traffic.wokeAt = l.tick, l.now
	if b, ok := p.(busyPoller); ok && s.opts.BusyPoll != nil {
		l.polling.poller, l.polling.stop = b, l.shouldStopPolling
	}
	return l, nil
}

// ID returns the loop's number, from 0. It may be called from any goroutine.
func (l *Loop) ID() int { return l.id }

// Asleep reports whether the loop is idle. It may be called from any goroutine.
func (l *Loop) Asleep() bool { return l.asleep.Load() }

// Now returns the start time of the current turn.
func (l *Loop) Now() time.Time { return l.now }

// Conns calls visit for each connection of the loop, in no order, until it returns false.
func (l *Loop) Conns(visit func(c *Conn) bool) {
	for _, c := range l.conns {
		if !visit(c) {
			return
		}
	}
}

// Conn returns the loop's connection of that ID, or nil.
func (l *Loop) Conn(id uint64) *Conn { return l.conns[id] }

// Post queues fn to run on the loop after all previously posted functions. It may be called from any goroutine,
// including the loop's. Once the loop has stopped, Post returns false and fn does not run.
func (l *Loop) Post(fn func()) bool {
	l.posted.Lock()
	if l.posted.stopped {
		l.posted.Unlock()
		return false
	}
	l.posted.fns = append(l.posted.fns, fn)
	if l.asleep.Load() && l.asleep.CompareAndSwap(true, false) {
		l.server.wakeups.Add(1)
		l.poll.wake() // under the lock, so that the poller cannot be closed concurrently
	}
	l.posted.Unlock()
	return true
}

// run serves the loop until it stops, or until the watchdog gives the loop to another goroutine.
func (l *Loop) run() {
	for {
		if len(l.jobs.pending) > 0 {
			if !l.runJobs() {
				return
			}
			l.finishTurn() // delivers the results of the jobs without another system call
			if !l.runJobs() {
				return
			}
		}
		if l.quit {
			break
		}
		if l.wait() {
			l.nextNetpollWake = l.now.Add(netpollWakeDelay)
		} else if l.now.After(l.nextNetpollWake) {
			l.nextNetpollWake = l.now.Add(netpollWakeInterval)
			l.poll.detach()
			l.server.wakeNetpoll()
		}
		l.traffic.Turns++
		l.runPosted()
		l.poll.dispatch()
		if !l.runBriefJobs() {
			return
		}
		l.finishTurn()
	}
	l.ended.Store(true)
	l.posted.Lock()
	l.posted.stopped = true
	remaining := l.posted.fns
	l.posted.fns = nil
	l.posted.Unlock()
	for _, fn := range remaining {
		fn()
	}
	l.flushDirty()
	l.poll.close()
}

// finishTurn runs the posted functions and OnTurnEnd, and flushes the output.
func (l *Loop) finishTurn() {
	l.runPosted()
	if l.server.opts.OnTurnEnd != nil {
		l.server.opts.OnTurnEnd(l)
	}
	l.flushDirty()
}

// wait returns when a socket is ready or a function is posted. It reports whether the loop's goroutine had to park.
func (l *Loop) wait() (parked bool) {
	if l.needsTurn || len(l.jobs.brief) > 0 || l.hasPosted() {
		l.poll.collect()
		l.needsTurn = false
		l.beginTurn(time.Now(), 0)
		return false
	}
	idleSince := time.Now()
	l.traffic.Busy += idleSince.Sub(l.traffic.wokeAt)
	if !l.busyPoll(idleSince) {
		l.asleep.Store(true) // from here on a post wakes the loop
		if !l.hasPosted() {
			l.setBlocked(true)
			parked = l.poll.block()
			l.setBlocked(false)
		}
		l.asleep.Store(false)
	}
	now := time.Now()
	l.beginTurn(now, now.Sub(idleSince))
	l.traffic.wokeAt = l.now
	l.recordWait(idleSince, parked)
	return parked
}

func (l *Loop) setBlocked(isBlocked bool) {
	l.sleep.Lock()
	defer l.sleep.Unlock()
	l.sleep.isBlocked = isBlocked
}

// Visit calls read if the loop sleeps and has run all posted functions, and reports whether it did. That costs far less than waking
// the loop, which stays asleep until read returns. read may look at the loop's state, but must neither block nor leave work for the
// loop. Any goroutine may call Visit.
func (l *Loop) Visit(read func()) bool {
	if !l.sleep.TryLock() {
		return false
	}
	defer l.sleep.Unlock()
	if !l.sleep.isBlocked || !l.asleep.Load() {
		return false
	}
	l.now = time.Now()
	read()
	return true
}

func (l *Loop) hasPosted() bool {
	l.posted.Lock()
	defer l.posted.Unlock()
	return len(l.posted.fns) > 0
}

// runPosted runs the functions posted so far. Functions that these post are left for the next call.
func (l *Loop) runPosted() {
	l.posted.Lock()
	l.running, l.posted.fns = l.posted.fns, l.running[:0]
	l.posted.Unlock()
	for i, fn := range l.running {
		l.running[i] = nil
		fn()
	}
}

// Ticks returns the number of ticks so far, and whether the loop has exited. A running loop ticks once per
// TickInterval, or once per turn if turns take longer. It may be called from any goroutine.
func (l *Loop) Ticks() (n uint64, ended bool) { return l.tickCount.Load(), l.ended.Load() }

func (l *Loop) tick() {
	l.tickQueued.Store(false)
	l.tickCount.Add(1)
	l.poll.tick()
	if l.server.opts.OnTick != nil {
		l.server.opts.OnTick(l)
	}
}

// requestTick posts a tick, unless one is already queued. The server's ticker calls it.
func (l *Loop) requestTick() {
	if l.tickQueued.CompareAndSwap(false, true) {
		l.Post(l.tickFn)
	}
}

// flushDirty flushes or closes every connection that was marked dirty in this turn.
func (l *Loop) flushDirty() {
	l.flushLinks() // other nodes can work on forwarded requests while the sockets are written
	l.poll.sendBatch(l.dirty)
	for i := 0; i < len(l.dirty); i++ { // handlers may make more connections dirty
		c := l.dirty[i]
		l.dirty[i] = nil
		c.dirty = false
		c.finishTurn()
	}
	l.dirty = l.dirty[:0]
	l.flushLinks()
}
