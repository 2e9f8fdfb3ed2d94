package transport

import "errors"

// Several loops split the same requests into smaller batches, and wake more threads. While the load is low, Concentrate
// therefore moves the connections that send requests to the first loops. They return as the load grows.
//
// Each connection has a home, the loop that has adopted it first, and belongs on the loop whose number is the home's modulo the
// number of busy loops. It moves at the end of a turn in which it has been active, if no output remains and Options.Move agrees.
// Idle connections thus cost nothing, and those that can never move stay spread over all homes.
//
// A move closes the Conn and its handler with ErrMoved, and creates new ones with the same ID on the other loop. Whatever still
// refers to the old ones sees a closed connection, so no state is ever shared between loops.

// ErrMoved is passed to Handler.Closed if the connection continues on another loop.
var ErrMoved = errors.New("transport: the connection has moved to another loop")

// A movableLink can pass its socket to another loop.
type movableLink interface {
	// successor returns the link for next, the connection's Conn on another loop, and a function that registers it there.
	// It changes nothing. ok is false if the link holds input.
	successor(next *Conn) (k link, attach func() error, ok bool)
	// abandon unregisters the socket without closing it.
	abandon()
}

// Spread makes only the given number of loops the homes of new connections, by default all. Any goroutine may call it.
func (s *Server) Spread(loops int) { s.homeLoops.Store(s.clampLoops(loops)) }

// Concentrate moves connections to the given number of loops, by default all. Any goroutine may call it.
func (s *Server) Concentrate(loops int) { s.busyLoops.Store(s.clampLoops(loops)) }

func (s *Server) clampLoops(n int) int32 { return int32(max(1, min(n, len(s.loops)))) }

// HoldMoves keeps each connection on its loop until release is called. Functions that are posted to all loops in that time see
// each connection exactly once. Any goroutine may call it.
func (s *Server) HoldMoves() (release func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.moveHolds.Add(1)
	return func() { s.moveHolds.Add(-1) }
}

// moveIfMisplaced moves a connection without output to the loop on which it belongs, if that is possible.
func (c *Conn) moveIfMisplaced() {
	s := c.loop.server
	target := s.loops[c.home.id%int(s.busyLoops.Load())]
	if target == c.loop || s.opts.Move == nil {
		return
	}
	old, ok := c.link.(movableLink)
	if !ok || !c.isAtRest() {
		return
	}
	newHandler := s.opts.Move(c)
	if newHandler == nil {
		return
	}
	next := c.successorOn(target)
	k, attach, ok := old.successor(next)
	if !ok {
		return
	}
	next.link = k
	if !s.postMove(target, func() { next.arrive(attach, newHandler) }) {
		return
	}
	old.abandon()
	c.closing, c.closed, c.closeErr = true, true, ErrMoved
	c.leaveLoop()
}

// isAtRest reports whether the connection has a handler that wants input, and no state that successorOn would lose.
func (c *Conn) isAtRest() bool {
	isEnding := c.hungUp || c.peerHungUp.Load() || c.lingers
	isObserved := c.acks != nil || c.sendWatcher != nil || c.User != nil
	return c.handler != nil && c.wantsData() && c.Parser.IsEmpty() && !isEnding && !isObserved
}

// successorOn returns the Conn, still without a link, that continues c on another loop.
func (c *Conn) successorOn(l *Loop) *Conn {
	next := &Conn{
		id: c.id, loop: l, home: c.home, remote: c.remote, local: c.local, secure: c.secure, trusted: c.trusted, sysfd: c.sysfd,
		linkMemory: c.linkMemory, lastRead: c.lastRead, received: c.received, sent: c.sent,
	}
	next.out.memory, next.Parser.OffHeap = c.out.memory, c.Parser.OffHeap
	next.records.Store(c.records.Load())
	return next
}

// postMove posts the arrival of a connection to its next loop, and reports whether it did. The lock orders the arrival before
// all functions that are posted after HoldMoves or Close.
func (s *Server) postMove(target *Loop, arrive func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.movingConns.Add(1)
	if s.moveHolds.Load() == 0 && !s.mu.closed && target.Post(arrive) {
		return true
	}
	s.movingConns.Add(-1)
	return false
}

// HasMovingConns reports whether a connection is between two loops. Any goroutine may call it.
func (s *Server) HasMovingConns() bool { return s.movingConns.Load() > 0 }

// arrive registers a connection that has moved with its loop.
func (c *Conn) arrive(attach func() error, newHandler func(*Conn) Handler) {
	defer c.loop.server.movingConns.Add(-1)
	c.loop.conns[c.id] = c
	c.handler = newHandler(c)
	if err := attach(); err != nil {
		c.fail(err)
	}
}
