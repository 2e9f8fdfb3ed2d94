package transport

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/larder-db/larder/lock"
)

const (
	// idleRead and busyRead are the read buffer sizes for a quiet and a busy peer.
	idleRead = 1 << 10
	busyRead = 32 << 10
	// maxWrite bounds one write, and thereby the granularity of the unsent count.
	maxWrite = 256 << 10
	// softUnsent is the number of unsent bytes at which the connection counts as slow.
	softUnsent = 64 << 10
)

// stream is the link of a connection that has a reading and a writing goroutine.
//
// The reader owns in until it posts arrived; from then on the loop does, until it sends to more.
type stream struct {
	c      *Conn
	server *Server
	conn   net.Conn
	sysfd  int

	in      []byte        // input not yet copied to the parser
	holding bool          // the loop owns in, and reading is paused
	left    bool          // epoll has reported a hang-up
	more    chan struct{} // capacity 1; lets the reader continue
	gone    chan struct{} // closed by close

	watched   bool // watch was called
	watchedAs int  // descriptor registered with the loop, or 0

	arrivedFn func()
	settleFn  func()

	mu struct {
		lock.Mutex[streamLock]
		wake   sync.Cond // the writer waits for the queue, or for closed
		queue  queue
		unsent int  // bytes not yet written, including those the writer has dequeued
		notify bool // notify the loop when unsent reaches 0
		closed bool
		broken bool // a write has failed, and the writer has ended
	}
}

func startStream(s *Server, conn net.Conn, trusted bool, user any) {
	c := s.newConn(conn.RemoteAddr(), conn.LocalAddr(), trusted)
	c.User = user
	st := &stream{
		c: c, server: s, conn: conn, sysfd: descriptor(conn),
		more: make(chan struct{}, 1), gone: make(chan struct{}),
	}
	st.mu.wake.L = &st.mu
	st.mu.queue.memory = &s.unread
	st.arrivedFn, st.settleFn = st.arrived, c.touch
	if t, ok := conn.(*tls.Conn); ok {
		c.secure = true
		// The deadline covers reads and writes, because either can start the handshake.
		_ = t.SetDeadline(time.Now().Add(s.opts.HandshakeTimeout)) // fails if closed: so will the handshake
	}
	c.link, c.sysfd = st, st.sysfd
	c.loop.Post(func() {
		c.adopt()
		s.goFunc(st.read)
		s.goFunc(st.write)
	})
}

// descriptor returns the file descriptor underlying conn, for display only, or -1.
func descriptor(conn net.Conn) int {
	fd := -1
	withDescriptor(conn, func(open int) { fd = open })
	return fd
}

// withDescriptor calls fn with the file descriptor underlying conn, if any. It stays open during the call.
func withDescriptor(conn net.Conn, fn func(fd int)) {
	for conn != nil {
		if sc, ok := conn.(syscall.Conn); ok {
			if raw, err := sc.SyscallConn(); err == nil {
				_ = raw.Control(func(p uintptr) { fn(int(p)) }) // fails if closed: then there is none
			}
			return
		}
		conn = beneath(conn)
	}
}

// beneath returns the connection that conn wraps, as a TLS connection does, or nil.
func beneath(conn net.Conn) net.Conn {
	if w, ok := conn.(interface{ NetConn() net.Conn }); ok {
		return w.NetConn()
	}
	return nil
}

// read is the reading goroutine.
func (st *stream) read() {
	if t, ok := st.conn.(*tls.Conn); ok {
		err := t.HandshakeContext(context.Background()) // bounded by the deadline that startStream set
		if err == nil {
			err = t.SetDeadline(time.Time{})
		}
		if err != nil {
			st.failed(fmt.Errorf("transport: TLS handshake: %w", err))
			return
		}
	}
	small := make([]byte, idleRead)
	buf := small
	var big []byte
	for {
		n, err := st.conn.Read(buf)
		if n > 0 {
			st.in = buf[:n]
			if !st.c.loop.Post(st.arrivedFn) {
				return
			}
			select {
			case <-st.more:
			case <-st.gone:
				return
			}
			switch {
			case n == len(buf) && big == nil:
				big = make([]byte, busyRead)
				buf = big
			case n <= idleRead/2:
				buf, big = small, nil
			}
		}
		if err != nil {
			st.failed(err)
			return
		}
	}
}

// failed posts a read error or EOF to the loop.
func (st *stream) failed(err error) {
	st.c.loop.Post(func() {
		if err == io.EOF { // a wrapped EOF is a failure: a truncated handshake
			st.c.end()
			return
		}
		st.c.fail(err)
	})
}

// arrived copies the reader's input to the parser, and lets the reader continue once all is consumed. It runs on the
// loop.
func (st *stream) arrived() {
	c := st.c
	st.holding = false
	for len(st.in) > 0 {
		if c.Closing() || c.ended {
			return
		}
		if c.paused {
			st.holding = true
			st.watch()
			if st.left {
				c.hangUp()
			}
			return
		}
		n := copy(c.Parser.Buffer(1), st.in)
		st.in = st.in[n:]
		c.Parser.Wrote(n)
		c.arrived(n)
	}
	select {
	case st.more <- struct{}{}:
	default: // the reader has its token already, or is gone
	}
}

// settle implements link.
func (st *stream) settle(c *Conn) (drained bool, err error) {
	c.out.seal()
	st.mu.Lock()
	if n := c.out.bytes; n > 0 {
		c.out.moveTo(&st.mu.queue)
		st.mu.unsent += n
		c.sent += uint64(n)
		st.mu.wake.Signal()
	}
	drained = st.mu.unsent == 0 || st.mu.unsent < softUnsent && !c.waited && !c.flushing
	st.mu.notify = !drained
	st.mu.Unlock()
	if st.holding && c.wantsData() {
		st.holding = false
		c.loop.Post(st.arrivedFn) // posted, because Data must be called before OnTurnEnd
	}
	return drained, nil
}

// write is the writing goroutine.
func (st *stream) write() {
	taken := queue{memory: &st.server.unread} // private to this goroutine
	defer taken.drop()
	for {
		st.mu.Lock()
		for len(st.mu.queue.chunks) == 0 && !st.mu.closed {
			st.mu.wake.Wait()
		}
		if st.mu.closed {
			st.mu.queue.drop()
			st.mu.Unlock()
			return
		}
		taken, st.mu.queue = st.mu.queue, taken
		st.mu.Unlock()
		for i := range taken.chunks {
			if err := st.writeChunk(&taken.chunks[i]); err != nil {
				st.mu.Lock()
				st.mu.broken = true
				st.mu.queue.drop()
				st.mu.Unlock()
				st.c.loop.Post(func() { st.c.fail(fmt.Errorf("transport: write: %w", err)) })
				return
			}
			taken.free(&taken.chunks[i])
		}
		taken.empty()
	}
}

func (st *stream) writeChunk(k *chunk) error {
	for k.unwritten() > 0 {
		var n int
		var writeErr error
		readErr := k.peek(func(data []byte) { n, writeErr = st.conn.Write(data[:min(len(data), maxWrite)]) })
		if err := cmp.Or(readErr, writeErr); err != nil {
			return err
		}
		k.advance(n)
		st.c.loop.traffic.written.bytes.Add(uint64(n))
		st.c.loop.traffic.written.pieces.Add(1)
		st.mu.Lock()
		st.mu.unsent -= n
		tell := st.mu.unsent == 0 && st.mu.notify
		st.mu.Unlock()
		if tell {
			st.c.loop.Post(st.settleFn)
		}
	}
	return nil
}

// tryWrite implements link. A stream's writes may block, so only its goroutine makes them.
func (st *stream) tryWrite([]byte) int { return 0 }

// unsent implements link.
func (st *stream) unsent() int {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.mu.unsent
}

// fd implements link.
func (st *stream) fd() int { return st.sysfd }

// close implements link. Closing a TLS connection writes, which may block: a goroutine does it.
func (st *stream) close() {
	st.unwatch()
	st.mu.Lock()
	st.mu.closed = true
	if st.mu.broken {
		st.mu.queue.drop()
	}
	st.mu.wake.Signal()
	st.mu.Unlock()
	close(st.gone)
	st.server.goFunc(func() {
		_ = st.conn.Close() // there is no caller to report an error to
	})
}

// streamListener accepts connections in a goroutine.
type streamListener struct {
	server  *Server
	ln      net.Listener
	config  *tls.Config // nil: not TLS
	trusted bool
	done    chan struct{}
}

// ListenTLS listens for TLS connections. The server must have been started.
func (s *Server) ListenTLS(network, addr string, config *tls.Config) (net.Addr, error) {
	if config == nil {
		return nil, errors.New("transport: TLS needs a configuration")
	}
	return s.addListener(func() (listener, net.Addr, error) { return s.openStreamListener(network, addr, config) })
}

// ServeTrusted accepts connections from a listener that authenticates its peers, so Conn.Trusted is true for them. The
// server must have been started, and closes the listener when it closes.
func (s *Server) ServeTrusted(ln net.Listener) error {
	_, err := s.addListener(func() (listener, net.Addr, error) {
		sl := &streamListener{server: s, ln: ln, trusted: true, done: make(chan struct{})}
		s.goFunc(sl.run)
		return sl, ln.Addr(), nil
	})
	return err
}

// Adopt serves a connection with a trusted peer, or closes it if the server is not running.
func (s *Server) Adopt(conn net.Conn) { s.take(conn, true, nil) }

// Admit serves an untrusted connection that did not come from a listener, or closes it if the server is not running.
// user becomes its Conn.User.
func (s *Server) Admit(conn net.Conn, user any) { s.take(conn, false, user) }

func (s *Server) take(conn net.Conn, trusted bool, user any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.closed || !s.mu.started {
		_ = conn.Close() // never used
		return
	}
	startStream(s, conn, trusted, user)
}

func (s *Server) openStreamListener(network, addr string, config *tls.Config) (listener, net.Addr, error) {
	ln, err := s.openSocket(network, addr)
	if err != nil {
		return nil, nil, err
	}
	sl := &streamListener{server: s, ln: ln, config: config, done: make(chan struct{})}
	s.goFunc(sl.run)
	return sl, ln.Addr(), nil
}

func (sl *streamListener) run() {
	defer close(sl.done)
	s := sl.server
	for {
		if s.full() {
			if !s.pause() {
				return
			}
			continue
		}
		conn, err := sl.ln.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // probably out of descriptors; wait for some to be freed
			s.acceptError(fmt.Errorf("transport: accept: %w", err))
			if !s.pause() {
				return
			}
			continue
		}
		if t, ok := conn.(*net.TCPConn); ok {
			_ = t.SetKeepAliveConfig(s.keepAliveConfig()) // failure is harmless
		}
		if sl.config != nil {
			conn = tls.Server(conn, sl.config)
		}
		startStream(s, conn, sl.trusted, nil)
	}
}

func (s *Server) keepAliveConfig() net.KeepAliveConfig {
	d := time.Duration(s.keepAlive.Load())
	return net.KeepAliveConfig{Enable: d > 0, Idle: d, Interval: max(d/keepAliveProbes, time.Second), Count: keepAliveProbes}
}

// pause sleeps for TickInterval. It returns false if the server closes first.
func (s *Server) pause() bool {
	t := time.NewTimer(s.opts.TickInterval)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-s.stopAccepting:
		return false
	}
}

// close implements listener.
func (sl *streamListener) close() error {
	err := sl.ln.Close()
	<-sl.done
	return err
}
