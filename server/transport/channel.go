package transport

import (
	"fmt"
	"net"

	"github.com/larder-db/larder/server/internal/forwarding/mux"
)

// Nodes forward their clients over a few shared links (package mux). Each channel that another node opens becomes a
// trusted Conn on the link's loop.

// ServeLinks is like ServeTrusted for a listener whose connections are shared links.
func (s *Server) ServeLinks(ln net.Listener) error {
	_, err := s.addListener(func() (listener, net.Addr, error) {
		sl := &streamListener{server: s, ln: ln, trusted: true, shared: true, done: make(chan struct{})}
		s.goFunc(sl.run)
		return sl, ln.Addr(), nil
	})
	return err
}

// AdoptLink serves a shared link that a trusted peer has dialed, or closes it if the server is not running. The links of
// one node are spread over the loops. That of its first loop, which carries all calls at a low load, gets the first loop here
// too. Any goroutine may call it.
func (s *Server) AdoptLink(conn net.Conn) {
	node := ""
	if c, ok := conn.(interface{ RemoteNode() string }); ok {
		node = c.RemoteNode()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.closed || !s.mu.started {
		_ = conn.Close() // never used
		return
	}
	if s.mu.linksAdopted == nil {
		s.mu.linksAdopted = map[string]int{}
	}
	l := s.loops[0]
	if c, ok := conn.(interface{ IsFromFirstLoop() bool }); !ok || !c.IsFromFirstLoop() {
		s.mu.linksAdopted[node]++
		l = s.loops[s.mu.linksAdopted[node]%int(s.homeLoops.Load())]
	}
	remote, local := conn.RemoteAddr(), conn.LocalAddr()
	l.Post(func() {
		l.startLink(conn, func(ch *mux.Channel) mux.Receiver { return l.acceptChannel(ch, remote, local) }, func(error) {})
	})
}

// StartLink serves a shared link that this node has dialed. closed is called when the link ends. If the loop is
// stopping, StartLink closes conn and returns nil.
func (l *Loop) StartLink(conn net.Conn, closed func(error)) *mux.Link {
	return l.startLink(conn, nil, closed)
}

func (l *Loop) startLink(conn net.Conn, accept func(*mux.Channel) mux.Receiver, closed func(error)) (k *mux.Link) {
	s := l.server
	if l.quit {
		s.goFunc(func() { _ = conn.Close() }) // closing a TLS connection writes
		return nil
	}
	k = mux.Start(conn, mux.Options{Post: l.Post, AtTurnEnd: l.atTurnEnd, Go: s.goFunc, Spool: s.opts.Spool, Accept: accept,
		CheckInterval: s.opts.ElectionTimeout,
		Closed: func(err error) {
			delete(l.sharedLinks, k)
			s.sharedLinks.Add(-1)
			closed(err)
		}})
	if l.sharedLinks == nil {
		l.sharedLinks = map[*mux.Link]struct{}{}
	}
	l.sharedLinks[k] = struct{}{}
	s.sharedLinks.Add(1)
	return k
}

// atTurnEnd schedules the flush of a shared link.
func (l *Loop) atTurnEnd(flush func()) { l.linkFlushes = append(l.linkFlushes, flush) }

// flushLinks sends the frames that the shared links have collected.
func (l *Loop) flushLinks() {
	for i, flush := range l.linkFlushes {
		l.linkFlushes[i] = nil
		flush()
	}
	l.linkFlushes = l.linkFlushes[:0]
}

// stop closes the shared links, and makes the loop exit after this turn. All connections must have been closed.
func (l *Loop) stop() {
	l.quit = true
	for k := range l.sharedLinks {
		k.Close()
	}
}

// Links returns the number of shared links, dialed or accepted. Any goroutine may call it.
func (s *Server) Links() int { return int(s.sharedLinks.Load()) }

// Sockets returns the number of sockets that connections and shared links use. Any goroutine may call it.
func (s *Server) Sockets() int { return int(s.openConns.Load()-s.channelConns.Load()) + s.Links() }

// Multiplexed reports whether the connection is a channel of a shared link, and so has no socket of its own.
func (c *Conn) Multiplexed() bool {
	_, ok := c.link.(*channel)
	return ok
}

// Channel returns the channel of a multiplexed connection, for its signals, and otherwise nil.
func (c *Conn) Channel() *mux.Channel {
	if k, ok := c.link.(*channel); ok {
		return k.ch
	}
	return nil
}

// Liveness returns the monitor of the node at the other end of a multiplexed connection, and otherwise nil.
func (c *Conn) Liveness() *mux.LivenessMonitor {
	if k, ok := c.link.(*channel); ok {
		return k.ch.Liveness()
	}
	return nil
}

// channel is the link of a connection that a shared link carries. It implements mux.Receiver.
type channel struct {
	c  *Conn
	ch *mux.Channel
}

func (l *Loop) acceptChannel(ch *mux.Channel, remote, local net.Addr) *channel {
	l.server.channelConns.Add(1)
	c := l.newConn(remote, local, true)
	k := &channel{c: c, ch: ch}
	c.link, c.sysfd = k, -1
	c.adopt()
	return k
}

// Receive implements mux.Receiver.
func (k *channel) Receive(p []byte) (consumed int) {
	for c := k.c; consumed < len(p); {
		if c.Closing() || c.sawEOF {
			return len(p)
		}
		if c.paused {
			c.notePausedInput()
			break
		}
		n := copy(c.Parser.Buffer(min(len(p)-consumed, busyReadSize)), p[consumed:])
		consumed += n
		c.Parser.Wrote(n)
		c.handleInput(n)
	}
	return consumed
}

// HungUp implements mux.Receiver.
func (k *channel) HungUp() {
	k.c.peerHungUp.Store(true)
	k.reportHangUp()
}

// reportHangUp notifies the handler of the peer's hang-up if reading is paused. Otherwise EOF will follow.
func (k *channel) reportHangUp() {
	if k.c.paused {
		k.c.handleHangUp()
	}
}

// EOF implements mux.Receiver.
func (k *channel) EOF() { k.c.handleEOF() }

// Writable implements mux.Receiver. It writes at once, because the channel's turn on a congested link ends with the call.
func (k *channel) Writable() {
	if c := k.c; !c.closing {
		c.markDirty()
		if err := k.writeOutput(); err != nil {
			c.fail(err)
		}
	}
}

// Failed implements mux.Receiver.
func (k *channel) Failed(err error) {
	k.c.peerHungUp.Store(true)
	k.c.fail(fmt.Errorf("transport: shared link: %w", err))
}

// flush implements link.
func (k *channel) flush(c *Conn) (drained bool, err error) {
	if c.wantsData() {
		k.ch.Resume()
	} else if c.peerHungUp.Load() && !c.hungUp && !c.sawEOF && !c.Closing() {
		c.loop.Post(k.reportHangUp) // posted, because OnTurnEnd must follow
	}
	err = k.writeOutput()
	return c.out.size() == 0, err
}

// writeOutput writes until the output is empty, or the channel takes no more.
func (k *channel) writeOutput() error {
	out := &k.c.out
	if len(out.chunks) == 0 { // the common case: one short buffer
		n := k.tryWrite(out.tail)
		if n == len(out.tail) {
			out.recycleTail()
			return nil
		}
		out.seal()
		out.consume(n)
		return nil
	}
	out.seal()
	for complete := true; complete && out.bytes > 0; {
		n := 0
		if err := out.chunks[0].peek(func(data []byte) {
			n = k.tryWrite(data)
			complete = n == len(data)
		}); err != nil {
			return fmt.Errorf("transport: %w", err)
		}
		out.consume(n)
	}
	return nil
}

// tryWrite implements link.
func (k *channel) tryWrite(p []byte) int {
	n := k.ch.Write(p)
	if n > 0 {
		k.c.recordWrite(n)
	}
	return n
}

// unsent implements link.
func (k *channel) unsent() int { return 0 }

// fd implements link.
func (k *channel) fd() int { return -1 }

// close implements link.
func (k *channel) close() {
	k.ch.Close()
	k.c.loop.server.channelConns.Add(-1)
}
