package transport

import (
	"crypto/x509"
	"errors"
	"net"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/larder-db/larder/server/internal/limits/spool"
	"github.com/larder-db/larder/server/resp"
)

// Conn is a client connection. Unless noted otherwise, its methods must be called on its loop.
type Conn struct {
	// Parser splits the input into commands.
	Parser resp.Parser
	// User holds arbitrary data for the user of this package.
	User any

	id      uint64
	loop    *Loop
	home    *Loop // see move.go
	link    link
	handler Handler // nil if the connection was rejected
	remote  net.Addr
	local   net.Addr
	secure  bool
	trusted bool
	sysfd   int // the socket's descriptor, valid while the connection is open; -1 if unknown

	linkMemory int32 // bytes; see Server.LinkMemory

	out           output
	lastRead      time.Time
	pausedInputAt time.Time      // see InputDelay
	acks          *ackState      // nil until ExpectAck is called
	sendWatcher   SendWatcher    // nil until WatchSend is called
	watched       watchedReplies // those that end in out

	peerHungUp atomic.Bool   // a hang-up of which the kernel knows nothing: that of a channel, or a TLS alert
	records    atomic.Uint32 // see HasUndecryptedInput

	received uint64 // bytes
	sent     uint64 // bytes, including those queued in the link

	dirty           bool // in loop.dirty
	paused          bool
	sawEOF          bool  // the peer has closed its write side and all input has been read
	hungUp          bool  // the peer has closed its write side, and HungUp was called during a pause
	backedUp        bool  // output has backed up since the last Drained call
	closeAfterFlush bool  // close once the output is flushed
	lingers         bool  // see Linger
	lingerPolled    bool  // mayClose has scheduled a check
	closing         bool  // close at the end of the turn
	closed          bool  // Closed has been called
	closeErr        error // for Closed
}

// A link carries a connection's bytes. Its methods are called on the loop.
type link interface {
	// flush writes as much of c.out as possible without blocking. If output remains, drained is false and flush will be
	// called again. It also pauses or resumes reading according to c.wantsData.
	flush(c *Conn) (drained bool, err error)
	// tryWrite writes a prefix of p without blocking, and returns its length. Errors are left for flush to report.
	tryWrite(p []byte) int
	// unsent returns the number of bytes taken from c.out that have not been written yet.
	unsent() int
	// fd returns the file descriptor, or -1.
	fd() int
	// close closes the link without blocking.
	close()
}

// adopt registers c with its loop and creates its handler, unless c is rejected. It runs on the loop.
func (c *Conn) adopt() {
	l := c.loop
	c.lastRead = l.now
	l.conns[c.id] = c
	if l.server.closing.Load() {
		c.closeForServer()
		return
	}
	if accept := l.server.opts.Accept; accept != nil {
		if reply, ok := accept(c); !ok {
			c.Write(reply)
			c.CloseAfterFlush()
			return
		}
	}
	c.handler = l.server.opts.NewHandler(c)
	c.markDirty()
}

// ID returns the connection's number, unique within the server, from Options.IDBase + 1. Any goroutine may call it.
func (c *Conn) ID() uint64 { return c.id }

// Loop returns the loop that the connection belongs to. Any goroutine may call it.
func (c *Conn) Loop() *Loop { return c.loop }

// RemoteAddr returns the peer's address. Any goroutine may call it.
func (c *Conn) RemoteAddr() net.Addr { return c.remote }

// LocalAddr returns this side's address. Any goroutine may call it.
func (c *Conn) LocalAddr() net.Addr { return c.local }

// Secure reports whether the connection uses TLS. Any goroutine may call it.
func (c *Conn) Secure() bool { return c.secure }

// Trusted reports whether the peer was authenticated before the server got the connection. Any goroutine may call it.
func (c *Conn) Trusted() bool { return c.trusted }

// Fd returns the socket's file descriptor for display only, or -1 if it is unknown.
func (c *Conn) Fd() int { return c.link.fd() }

// Traffic returns the number of bytes received and sent. For TLS, it counts plaintext bytes.
func (c *Conn) Traffic() (received, sent uint64) {
	return c.received, c.sent - uint64(c.link.unsent())
}

// LastInteraction returns when bytes last arrived.
func (c *Conn) LastInteraction() time.Time { return c.lastRead }

// Write appends a copy of p to the output, to be flushed at the end of the turn.
func (c *Conn) Write(p []byte) {
	if len(p) == 0 || c.closed {
		return
	}
	c.markDirty()
	c.out.write(p)
}

// WriteLater is like Write, but p waits for the connection's next flush, which further output or Flush causes.
func (c *Conn) WriteLater(p []byte) {
	if !c.closed {
		c.out.write(p)
	}
}

// Flush sends the output of WriteLater at the end of the turn.
func (c *Conn) Flush() { c.markDirty() }

// WriteNow is like Write. If p is the connection's first output of the turn, however, as much of it as possible is sent
// immediately, which saves copying a large reply.
func (c *Conn) WriteNow(p []byte) {
	if !c.dirty && !c.Closing() && c.out.size() == 0 {
		c.markDirty()
		p = p[c.link.tryWrite(p):]
	}
	c.Write(p)
}

// WriteOwned appends p to the output and takes ownership of it. A large p is not copied.
func (c *Conn) WriteOwned(p []byte) {
	if len(p) < minOwnedSize {
		c.Write(p)
		return
	}
	if c.closed {
		return
	}
	c.markDirty()
	c.out.pushOwned(p)
}

// WriteSpooled appends the bytes of b to the output. A large b is not copied. The caller keeps its references to b.
func (c *Conn) WriteSpooled(b *spool.Buffer) {
	if c.closed {
		return
	}
	if b.Len() < minSharedSpool {
		if err := b.Each(c.Write); err != nil {
			c.fail(err)
		}
		return
	}
	c.markDirty()
	c.out.seal()
	c.out.push(chunk{spooled: b.Clone(), origin: fromOwner})
}

// OutputBuffered returns the number of output bytes not yet written to the socket (client-output-buffer-limit).
func (c *Conn) OutputBuffered() int { return c.out.size() + c.link.unsent() }

// PauseReading stops reading from the peer. Input stays in the kernel, which applies backpressure. Data is not called
// while reading is paused.
func (c *Conn) PauseReading() {
	if !c.paused {
		c.paused = true
		c.markDirty()
	}
}

// ResumeReading resumes reading. The handler must itself consume commands that are already in the parser, because Data
// is called only when more bytes arrive.
func (c *Conn) ResumeReading() {
	if c.paused {
		c.paused = false
		c.markDirty()
	}
}

// ReadingPaused reports whether reading is paused.
func (c *Conn) ReadingPaused() bool { return c.paused }

// CloseAfterFlush closes the connection as soon as all output has been written. Nothing more is read.
func (c *Conn) CloseAfterFlush() {
	if c.lingers && !c.Closing() {
		holdLastSegment(c)
	}
	c.closeAfterFlush = true
	c.markDirty()
}

// Close drops the output and closes the connection at the end of the turn.
func (c *Conn) Close() {
	c.closing = true
	c.markDirty()
}

// Closing reports whether the connection is closed or about to close. If so, Data will not be called again.
func (c *Conn) Closing() bool { return c.closing || c.closeAfterFlush || c.closed }

// HasHungUp asks the kernel whether the peer has closed its write side, which the loop may not have seen yet. Any
// goroutine may call it. If c is already closed, the result may refer to another connection that reuses the descriptor.
func (c *Conn) HasHungUp() bool { return c.peerHungUp.Load() || c.sysfd >= 0 && hasHungUp(c.sysfd) }

// Values of Conn.records.
const (
	recordsUnwatched  = iota // the loop decrypts nothing during a pause
	recordsWatched           // it decrypts records when they arrive
	recordsDecrypting        // it has taken records from the kernel, and not finished with them
)

// HasUndecryptedInput reports whether TLS records have arrived that the loop will decrypt shortly, even during a pause. They may
// include the peer's closing alert, which HasHungUp reports only afterwards. Any goroutine may call it.
func (c *Conn) HasUndecryptedInput() bool {
	return c.records.Load() != recordsUnwatched && (hasInput(c.sysfd) || c.records.Load() == recordsDecrypting)
}

// wantsData reports whether the connection should be read from.
func (c *Conn) wantsData() bool { return !c.paused && !c.sawEOF && !c.Closing() }

// markDirty queues the connection, so that the loop flushes or closes it at the end of the turn.
func (c *Conn) markDirty() {
	if !c.dirty && !c.closed {
		c.dirty = true
		c.loop.dirty = append(c.loop.dirty, c)
	}
}

// handleCertificate passes the peer's verified certificate to the handler.
func (c *Conn) handleCertificate(cert *x509.Certificate) {
	if !c.Closing() {
		c.handler.Certified(c, cert)
	}
}

// handleInput notifies the handler that n more bytes are in the parser.
func (c *Conn) handleInput(n int) {
	l := c.loop
	c.recordRead(n)
	c.handler.Data(c)
	c.pausedInputAt = time.Time{}
	c.Parser.Release()
	if buffered := c.Parser.Buffered(); buffered > 0 {
		l.traffic.recentIn.record(l.now, buffered)
	}
}

// recordRead records a read of n bytes.
func (c *Conn) recordRead(n int) {
	c.lastRead = c.loop.now
	c.inferAck()
	c.received += uint64(n)
	c.loop.traffic.In += uint64(n)
	c.loop.traffic.Reads++
}

// handleEOF handles EOF: it notifies an EOFHandler, or else closes the connection after flushing.
func (c *Conn) handleEOF() {
	if c.sawEOF || c.Closing() {
		return
	}
	if c.acks != nil && c.acks.inferred && c.local.Network() == "unix" { // a peer that had not read its input would have caused an error
		c.inferAck()
	}
	c.sawEOF = true
	c.markDirty()
	c.handler.EOF(c)
}

// hasOutput reports whether the handler has ever written to the connection.
func (c *Conn) hasOutput() bool { return c.sent > 0 || c.out.size() > 0 }

// needsReader reports whether the connection should fail as soon as its peer can no longer read.
func (c *Conn) needsReader() bool {
	return c.handler != nil && c.handler.WorksOnlyForReply()
}

// isHarmlessReset reports whether a read error counts as EOF. A client that wants no replies reads nothing, so its close
// resets the connection if TLS has sent it a session ticket.
func (c *Conn) isHarmlessReset(err error) bool {
	return !c.hasOutput() && !c.needsReader() && errors.Is(err, syscall.ECONNRESET)
}

// handleHangUp notifies a HangUpHandler, once, that the peer has closed its write side while input may still be unread.
func (c *Conn) handleHangUp() {
	if c.hungUp || c.sawEOF || c.Closing() {
		return
	}
	c.hungUp = true
	c.handler.HungUp(c)
}

// fail closes the connection because of err.
func (c *Conn) fail(err error) {
	if c.closeErr == nil && !c.closing {
		c.closeErr = err
	}
	c.closing = true
	c.markDirty()
}

// finishTurn flushes the output, and then completes a pending close or notifies a DrainHandler.
func (c *Conn) finishTurn() {
	if c.closed {
		return
	}
	wrote := c.out.size() > 0
	drained := false
	if !c.closing {
		c.markAnswerable()
		var err error
		if drained, err = c.link.flush(c); err != nil {
			c.fail(err)
		}
	}
	if c.out.tail != nil && len(c.out.tail) == 0 { // the handler has called Out, but appended nothing
		c.out.recycleTail()
	}
	switch {
	case c.closing || c.closeAfterFlush && drained && c.mayClose():
		c.destroy()
	case !drained:
		c.backedUp = true
		c.loop.traffic.recentOut.record(c.loop.now, c.OutputBuffered())
	case c.backedUp || c.paused && wrote:
		c.backedUp = false
		c.loop.needsTurn = true
		c.handler.Drained(c)
	default:
		c.moveIfMisplaced()
	}
}

// closeForServer closes the connection after flushing, because the server is shutting down.
func (c *Conn) closeForServer() {
	if c.closeErr == nil && !c.Closing() {
		c.closeErr = ErrServerClosed
	}
	c.lingers = false
	c.CloseAfterFlush()
}

// destroy closes the link, frees the buffers and calls Handler.Closed.
func (c *Conn) destroy() {
	c.Acknowledged() // for the handler, while the socket is open
	c.acknowledgeByReset()
	c.closing, c.closed = true, true
	c.link.close()
	c.leaveLoop()
	c.loop.server.connClosed(c)
}

// leaveLoop is the part of destroy that a move shares.
func (c *Conn) leaveLoop() {
	c.out.drop()
	c.Parser.Reset()
	delete(c.loop.conns, c.id)
	if c.handler != nil {
		c.loop.needsTurn = true
		c.handler.Closed(c, c.closeErr)
	}
}
