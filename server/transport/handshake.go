package transport

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"
)

// handshakeReadSize holds a usual hello, including a post-quantum key share.
const handshakeReadSize = 2 << 10

var errHandshakeRefused = errors.New("the server is too busy, or the peer has left")

// wire is the connection beneath a tls.Conn. Its reads and writes go to the connection's current link.
type wire struct {
	net.Conn               // as accepted
	via      io.ReadWriter // the handshake, and then a tlsSocket or Conn
	unread   []byte        // bytes that the handshake has received and not consumed
}

func (w *wire) Read(p []byte) (int, error) {
	if len(w.unread) == 0 {
		return w.via.Read(p)
	}
	n := copy(p, w.unread)
	if w.unread = w.unread[n:]; len(w.unread) == 0 {
		w.unread = nil
	}
	return n, nil
}

func (w *wire) Write(p []byte) (int, error) { return w.via.Write(p) }

// NetConn returns the accepted connection.
func (w *wire) NetConn() net.Conn { return w.Conn }

// handshake is the link of a connection until its TLS handshake is complete. A goroutine runs the handshake. It takes a
// permit from the server's gate whenever input has arrived, and returns it before it waits for the peer.
type handshake struct {
	c       *Conn
	wire    *wire
	tls     *tls.Conn
	gate    *handshakeGate
	verdict chan bool // the answer to a request for a permit; capacity 1
	closed  atomic.Bool

	// The rest belongs to the goroutine.
	buf         []byte
	input       []byte    // the part of buf that has not been consumed
	answered    bool      // the server has replied to the hello
	permitSince time.Time // zero without a permit
}

// startHandshake assigns a connection to a loop, and starts its handshake. Its handler is created at once, so that it counts
// as a client and can be closed like one.
func startHandshake(s *Server, conn net.Conn, config *tls.Config) {
	c := s.newConn(conn.RemoteAddr(), conn.LocalAddr(), false)
	h := &handshake{c: c, gate: s.gate, verdict: make(chan bool, 1)}
	h.wire = &wire{Conn: conn, via: h}
	h.tls = tls.Server(h.wire, config)
	_ = conn.SetDeadline(time.Now().Add(s.opts.HandshakeTimeout)) // fails if closed: so will the handshake
	c.link, c.sysfd, c.secure = h, descriptor(conn), true
	c.setLinkMemory(handshakeBytes)
	c.loop.Post(func() {
		c.adopt()
		s.goFunc(h.run)
	})
}

// run runs the handshake, and passes its result to the loop.
func (h *handshake) run() {
	err := h.tls.Handshake()
	h.releasePermit()
	if err == nil {
		err = h.wire.SetDeadline(time.Time{})
	}
	h.c.loop.Post(func() {
		switch {
		case h.c.closed:
		case err != nil:
			h.c.fail(fmt.Errorf("transport: TLS handshake: %w", err))
		default:
			h.complete()
		}
	})
}

// complete replaces the connection's link with one that carries its data. It runs on the loop.
func (h *handshake) complete() {
	c := h.c
	h.gate.completed.Add(1)
	if len(h.input) > 0 {
		h.wire.unread = h.input
	}
	memory, chains := tlsBytes, h.tls.ConnectionState().VerifiedChains
	if len(chains) > 0 {
		memory += certificateBytes
		c.handleCertificate(chains[0][0])
	}
	c.setLinkMemory(memory)
	if !attachTLSSocket(c, h.tls, h.wire) {
		h.wire.via = h.wire.Conn
		newStream(c, h.tls).start()
		c.setLinkMemory(memory + streamBytes + tlsRecordBytes)
	}
	c.markDirty()
}

// Read implements io.Reader for the handshake's goroutine. Unless it fails, it returns with a permit.
func (h *handshake) Read(p []byte) (int, error) {
	if len(h.input) == 0 {
		h.releasePermit()
		if h.buf == nil {
			h.buf = make([]byte, handshakeReadSize)
		}
		n, err := h.wire.Conn.Read(h.buf)
		if n == 0 {
			return 0, err
		}
		h.input = h.buf[:n]
	}
	if h.permitSince.IsZero() {
		if !h.gate.acquire(h) {
			return 0, errHandshakeRefused
		}
		h.permitSince = time.Now()
	}
	n := copy(p, h.input)
	h.input = h.input[n:]
	return n, nil
}

// Write implements io.Writer for the handshake's goroutine.
func (h *handshake) Write(p []byte) (int, error) {
	h.releasePermit()
	h.answered = true
	return h.wire.Conn.Write(p)
}

func (h *handshake) releasePermit() {
	if !h.permitSince.IsZero() {
		h.gate.release(time.Since(h.permitSince))
		h.permitSince = time.Time{}
	}
}

// isAbandoned reports whether either side has closed the connection. Any goroutine may call it.
func (h *handshake) isAbandoned() bool {
	gone := h.closed.Load()
	withDescriptor(h.wire.Conn, func(fd int) { gone = gone || hasHungUp(fd) })
	return gone
}

// flush implements link. Output waits for the next link.
func (h *handshake) flush(c *Conn) (drained bool, err error) { return c.out.size() == 0, nil }

// tryWrite implements link.
func (h *handshake) tryWrite([]byte) int { return 0 }

// unsent implements link.
func (h *handshake) unsent() int { return 0 }

// fd implements link.
func (h *handshake) fd() int { return h.c.sysfd }

// close implements link. Closing waits for the handshake's goroutine to leave its system call, so a goroutine does it.
func (h *handshake) close() {
	h.closed.Store(true)
	h.gate.server.goFunc(func() {
		_ = h.wire.Close() // there is no caller to report an error to
	})
}
