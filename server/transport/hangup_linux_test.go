package transport

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/larder-db/larder/server/resp"
)

// silentSession counts commands, and never replies. It pauses after each read, and resumes or closes only when the test tells it to.
type silentSession struct {
	limits   resp.Limits
	commands *atomic.Int64
	closed   chan<- error
	sawEOF   bool
}

func (s *silentSession) Data(c *Conn) {
	for _, ok, _ := c.Parser.Next(&s.limits); ok; _, ok, _ = c.Parser.Next(&s.limits) {
		s.commands.Add(1)
	}
	c.PauseReading()
}

func (s *silentSession) EOF(*Conn)                        { s.sawEOF = true }
func (*silentSession) Certified(*Conn, *x509.Certificate) {}
func (*silentSession) HungUp(*Conn)                       {}
func (*silentSession) Drained(*Conn)                      {}
func (*silentSession) WorksOnlyForReply() bool            { return false }
func (s *silentSession) Closed(_ *Conn, err error)        { s.closed <- err }

// awaitTurns returns after the connection's loop has polled its sockets.
func awaitTurns(t *testing.T, h *house, c *Conn) {
	for start := h.turns.Load(); h.turns.Load() < start+5; {
		onLoop(t, c, c.ReadingPaused)
	}
}

// A peer that closes its socket loses none of its input to a pause, and the handler decides when the connection ends. That includes
// a reset before the first reply, which a TLS client causes if it has not read its session ticket.
func TestInputSurvivesCloseInPause(t *testing.T) {
	const count = 1000
	for _, ending := range []string{"close", "reset"} {
		var commands atomic.Int64
		closed := make(chan error, len(transports))
		t.Run(ending, func(t *testing.T) {
			eachTransport(t, func(t *testing.T, h *house) {
				commands.Store(0)
				c := h.client()
				conn := receive(t, "the connection", h.conns)
				c.send("PING\r\n")
				waitFor(t, "the pause", func() bool { return commands.Load() == 1 })
				c.send(strings.Repeat("PING\r\n", count-1))
				socket := c.Conn
				if secure, ok := socket.(*tls.Conn); ok {
					socket = secure.NetConn()
				}
				if tcp, ok := socket.(*net.TCPConn); ok && ending == "reset" {
					waitFor(t, "the input to arrive", func() bool {
						var unsent uint64
						withDescriptor(tcp, func(fd int) { unsent, _ = unacknowledgedInKernel(fd) })
						return unsent == 0
					})
					tcp.SetLinger(0)
					tcp.Close()
				}
				c.Close()
				waitFor(t, "the end of the input", func() bool {
					awaitTurns(t, h, conn)
					return onLoop(t, conn, func() bool {
						conn.ResumeReading()
						return conn.Closing() || conn.User.(*silentSession).sawEOF
					})
				})
				awaitTurns(t, h, conn)
				if n, closing := commands.Load(), onLoop(t, conn, conn.Closing); n != count || closing {
					t.Errorf("got %d commands and closing = %t, want %d commands and an open connection", n, closing, count)
				}
				onLoop(t, conn, func() bool { conn.CloseAfterFlush(); return true })
				if err := receive(t, "Closed", closed); err != nil {
					t.Errorf("closed because of %v", err)
				}
			}, func(h *house, o *Options) {
				o.NewHandler = func(c *Conn) Handler {
					s := &silentSession{limits: resp.DefaultLimits(), commands: &commands, closed: closed}
					c.User = s
					h.conns <- c
					return s
				}
			})
		})
	}
}

// The kernel reports the hang-up of a Unix socket regardless of the registration. The loop must sleep nevertheless, and notice
// that a reply cannot be sent.
func TestClosedUnixSocketInPause(t *testing.T) {
	h := newHouse(t, "unix")
	c := h.client()
	conn := receive(t, "the connection", h.conns)
	c.send("PAUSE\r\n")
	c.expect("+OK\r\n")
	c.send("PING\r\n")
	c.Close()
	waitFor(t, "the hang-up", func() bool { return h.hungUp.Load() > 0 || h.closed.Load() > 0 })
	awaitTurns(t, h, conn)
	if onLoop(t, conn, func() bool { return hasInput(epollOf(conn.loop).epfd) }) {
		t.Error("the socket keeps waking its loop")
	}
	conn.Loop().Post(func() { conn.Write([]byte("+late\r\n")) })
	if err := receive(t, "Closed", h.reasons); err == nil || errors.Is(err, io.EOF) {
		t.Errorf("closed because of %v, want a failed write", err)
	}
}

// With TLS 1.3, a client can send its commands and close before the server has finished the handshake.
func TestInputSurvivesCloseInHandshake(t *testing.T) {
	l := newGatedListener(t, nil)
	raw, err := net.Dial("tcp", l.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	conn := tls.Client(&hookedConn{Conn: raw, beforeSecondWrite: l.occupy}, &tls.Config{InsecureSkipVerify: true})
	c := &client{t: t, Conn: conn, r: bufio.NewReader(conn)}
	c.send("PING\r\n")
	EndWriting(raw)
	l.awaitStats("the last message to wait", func(s HandshakeStats) bool { return s.Waiting > 0 || s.Abandoned > 0 })
	l.resume()
	c.expect(pingReply)
}

// hookedConn calls a function between the two messages of a client's handshake.
type hookedConn struct {
	net.Conn
	writes            int
	beforeSecondWrite func()
}

func (c *hookedConn) Write(p []byte) (int, error) {
	if c.writes++; c.writes == 2 {
		c.beforeSecondWrite()
	}
	return c.Conn.Write(p)
}
