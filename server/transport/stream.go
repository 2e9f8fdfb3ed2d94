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

	"github.com/larder-db/larder/internal/lock"
)

const (
	// idleReadSize and busyReadSize are the read buffer sizes for a quiet and a busy peer.
	idleReadSize = 1 << 10
	busyReadSize = 32 << 10
	// maxWrite bounds one write, and thereby the granularity of the unsent count.
	maxWrite = 256 << 10
	// slowPeerThreshold is the number of unsent bytes at which the connection counts as slow.
	slowPeerThreshold = 64 << 10
)

// stream is the link of a connection that has a reading and a writing goroutine.
//
// The reader owns in until it posts deliverInput. The loop then owns it until it sends to resumeRead.
type stream struct {
	c      *Conn
	server *Server
	conn   net.Conn
	sysfd  int

	needsHandshake bool // conn is a TLS connection that was passed to Adopt or Admit

	in         []byte        // input not yet copied to the parser
	inputHeld  bool          // the loop owns in, and reading is paused
	hungUp     bool          // epoll has reported a hang-up
	resumeRead chan struct{} // capacity 1; lets the reader continue
	done       chan struct{} // closed by close

	watched   bool // watchHangUp was called
	watchedFd int  // descriptor registered with the loop, or 0

	deliverInputFn func()
	markDirtyFn    func()

	mu struct {
		lock.Mutex[streamLock]
		wake        sync.Cond // the writer waits for the queue, or for closed
		queue       queue
		unsent      int  // bytes not yet written, including those the writer has dequeued
		notify      bool // notify the loop when unsent reaches 0
		closed      bool
		writeFailed bool // a write has failed, and the writer has ended
	}
}

// startStream assigns conn to a loop, and starts its reading and writing goroutines.
func startStream(s *Server, conn net.Conn, trusted bool, user any) {
	c := s.newConn(conn.RemoteAddr(), conn.LocalAddr(), trusted)
	c.User = user
	if t, ok := conn.(*tls.Conn); ok {
		c.secure = true
		// The deadline covers reads and writes, because either can start the handshake.
		_ = t.SetDeadline(time.Now().Add(s.opts.HandshakeTimeout)) // fails if closed: so will the handshake
	}
	st := newStream(c, conn)
	st.needsHandshake = c.secure
	c.setLinkMemory(streamBytes)
	c.loop.Post(func() {
		c.adopt()
		st.start()
	})
}

// newStream makes a stream on conn the link of c.
func newStream(c *Conn, conn net.Conn) *stream {
	st := &stream{
		c: c, server: c.loop.server, conn: conn, sysfd: descriptor(conn),
		resumeRead: make(chan struct{}, 1), done: make(chan struct{}),
	}
	st.mu.wake.L = &st.mu
	st.mu.queue.memory = &st.server.outputMemory
	st.deliverInputFn, st.markDirtyFn = st.deliverInput, c.markDirty
	c.link, c.sysfd = st, st.sysfd
	return st
}

// start starts the reading and writing goroutines.
func (st *stream) start() {
	st.server.goFunc(st.readLoop)
	st.server.goFunc(st.writeLoop)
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
		conn = unwrapConn(conn)
	}
}

// unwrapConn returns the connection that conn wraps, as a TLS connection does, or nil.
func unwrapConn(conn net.Conn) net.Conn {
	if w, ok := conn.(interface{ NetConn() net.Conn }); ok {
		return w.NetConn()
	}
	return nil
}

// readLoop completes the TLS handshake, if any, and then passes input to the loop until the connection ends.
func (st *stream) readLoop() {
	if t, ok := st.conn.(*tls.Conn); ok && st.needsHandshake {
		err := t.HandshakeContext(context.Background()) // bounded by the deadline that startStream set
		if err == nil {
			err = t.SetDeadline(time.Time{})
		}
		if err != nil {
			st.postReadError(fmt.Errorf("transport: TLS handshake: %w", err))
			return
		}
		if chains := t.ConnectionState().VerifiedChains; len(chains) > 0 {
			st.c.loop.Post(func() { st.c.handleCertificate(chains[0][0]) })
		}
	}
	small := make([]byte, idleReadSize)
	buf := small
	var big []byte
	for {
		n, err := st.conn.Read(buf)
		if n > 0 {
			st.in = buf[:n]
			if !st.c.loop.Post(st.deliverInputFn) {
				return
			}
			select {
			case <-st.resumeRead:
			case <-st.done:
				return
			}
			switch {
			case n == len(buf) && big == nil:
				big = make([]byte, busyReadSize)
				buf = big
			case n <= idleReadSize/2:
				buf, big = small, nil
			}
		}
		if err != nil {
			st.postReadError(err)
			return
		}
	}
}

// postReadError posts a read error or EOF to the loop.
func (st *stream) postReadError(err error) {
	st.c.loop.Post(func() {
		if err == io.EOF || st.c.isHarmlessReset(err) { // a wrapped EOF is a failure: a truncated handshake
			st.c.handleEOF()
			return
		}
		st.c.fail(err)
	})
}

// deliverInput copies the reader's input to the parser, and lets the reader continue once all is consumed. It runs on the
// loop.
func (st *stream) deliverInput() {
	c := st.c
	st.inputHeld = false
	for len(st.in) > 0 {
		if c.Closing() || c.sawEOF {
			return
		}
		if c.paused {
			st.inputHeld = true
			c.notePausedInput()
			st.watchHangUp()
			if st.hungUp {
				c.handleHangUp()
			}
			return
		}
		n := copy(c.Parser.Buffer(1), st.in)
		st.in = st.in[n:]
		c.Parser.Wrote(n)
		c.handleInput(n)
	}
	select {
	case st.resumeRead <- struct{}{}:
	default: // the reader has its token already, or is gone
	}
}

// flush implements link. It moves the output to the writer's queue.
func (st *stream) flush(c *Conn) (drained bool, err error) {
	c.doubtWatched()
	c.out.seal()
	st.mu.Lock()
	if n := c.out.bytes; n > 0 {
		c.out.moveTo(&st.mu.queue)
		st.mu.unsent += n
		c.sent += uint64(n)
		st.mu.wake.Signal()
	}
	drained = st.mu.unsent == 0 || st.mu.unsent < slowPeerThreshold && !c.backedUp && !c.closeAfterFlush
	st.mu.notify = !drained
	st.mu.Unlock()
	if st.inputHeld && c.wantsData() {
		st.inputHeld = false
		c.loop.Post(st.deliverInputFn) // posted, because Data must be called before OnTurnEnd
	}
	return drained, nil
}

// writeLoop writes the queued output until the stream is closed or a write fails.
func (st *stream) writeLoop() {
	batch := queue{memory: &st.server.outputMemory} // private to this goroutine
	defer batch.drop()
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
		batch, st.mu.queue = st.mu.queue, batch
		st.mu.Unlock()
		for i := range batch.chunks {
			if err := st.writeChunk(&batch.chunks[i]); err != nil {
				st.mu.Lock()
				st.mu.writeFailed = true
				st.mu.queue.drop()
				st.mu.Unlock()
				st.c.loop.Post(func() { st.c.fail(fmt.Errorf("transport: write: %w", err)) })
				return
			}
			batch.free(&batch.chunks[i])
		}
		batch.clearChunks()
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
		st.c.loop.traffic.written.writes.Add(1)
		st.mu.Lock()
		st.mu.unsent -= n
		notify := st.mu.unsent == 0 && st.mu.notify
		st.mu.Unlock()
		if notify {
			st.c.loop.Post(st.markDirtyFn)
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
	st.unwatchHangUp()
	st.mu.Lock()
	st.mu.closed = true
	if st.mu.writeFailed {
		st.mu.queue.drop()
	}
	st.mu.wake.Signal()
	st.mu.Unlock()
	close(st.done)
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
	shared  bool // its connections are shared links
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
func (s *Server) Adopt(conn net.Conn) { s.serveConn(conn, true, nil) }

// Admit serves an untrusted connection that did not come from a listener, or closes it if the server is not running.
// user becomes its Conn.User.
func (s *Server) Admit(conn net.Conn, user any) { s.serveConn(conn, false, user) }

// serveConn serves an established connection, or closes it if the server is not running.
func (s *Server) serveConn(conn net.Conn, trusted bool, user any) {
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
	if config != nil {
		s.gate.start()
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
			if !s.sleepOneTick() {
				return
			}
			continue
		}
		conn, err := sl.ln.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // probably out of descriptors; wait for some to be freed
			s.reportAcceptError(fmt.Errorf("transport: accept: %w", err))
			if !s.sleepOneTick() {
				return
			}
			continue
		}
		if sl.shared {
			s.AdoptLink(conn)
			continue
		}
		if t, ok := conn.(*net.TCPConn); ok {
			_ = t.SetKeepAliveConfig(s.keepAliveConfig()) // failure is harmless
		}
		if sl.config != nil {
			startHandshake(s, conn, sl.config)
		} else {
			startStream(s, conn, sl.trusted, nil)
		}
	}
}

func (s *Server) keepAliveConfig() net.KeepAliveConfig {
	d := time.Duration(s.keepAlive.Load())
	return net.KeepAliveConfig{Enable: d > 0, Idle: d, Interval: max(d/keepAliveProbes, time.Second), Count: keepAliveProbes}
}

// sleepOneTick sleeps for TickInterval. It returns false if the server closes first.
func (s *Server) sleepOneTick() bool {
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
