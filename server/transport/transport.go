// Package transport carries bytes between sockets and sessions. A session (Handler) never sees a socket, and runs on an
// event loop. It is notified when bytes arrive, reads them through its connection's parser, and appends replies to its
// connection's output.
//
// # Loops
//
// There is one Loop per core, each a goroutine, and a connection belongs to one loop at a time (move.go). Each turn of a loop is:
//
//	wait for ready sockets or posted functions
//	run the functions posted from other goroutines
//	read every ready socket once (at most maxRead bytes) and call Handler.Data
//	run the jobs of RunInTurn         like those of RunAfterTurn
//	run the functions posted since
//	OnTurnEnd                         the owner seals its batches
//	flush every dirty connection      write its output (writev), change its interest, or close it
//	run the jobs of RunAfterTurn      another goroutine continues the loop if one blocks (jobs.go)
//
// The invariants:
//
//   - Everything that belongs to a loop's connections happens on its goroutine: all methods of Handler, all methods
//     of Conn unless noted otherwise. Other goroutines use Loop.Post, or read through Loop.Visit.
//   - A loop blocks only in its wait, and briefly for a visitor. Sockets are non-blocking. Goroutines that serve a connection hand it
//     bytes and take bytes, but never hold a lock while they are in a system call.
//   - Handler.Closed is called exactly once, as the last call, at the end of a turn: never from within another call.
//   - Whatever a handler does is followed by OnTurnEnd before the loop waits: where a handler is called after it (Closed,
//     Drained), another turn follows at once.
//   - A pause loses no input. A peer that closes its socket only ends the input, unless it has left output unread,
//     or the handler is only computing a reply for it.
//   - Many posts cost one wake-up: a poster wakes the loop only if it is the first to find it asleep.
//
// # Transports
//
// On Linux, the sockets that a listener accepts from the system's network are registered with their loop's epoll instance
// (socket_linux.go), and the loop also encrypts and decrypts their TLS records (tls_linux.go). Any other connection has two
// goroutines (stream.go). One reads and posts the input, and waits until the loop has consumed it. The other writes the output
// that the loop queues. The clients of other nodes are channels of shared links, and have neither a socket nor goroutines
// (channel.go).
//
// A TLS handshake runs on a goroutine of its own (handshake.go), within a share of the CPU time (handshake_gate.go).
package transport

import (
	"crypto/x509"
	"errors"
	"runtime"
	"time"

	"github.com/larder-db/larder/server/internal/limits/spool"
)

// Handler is one connection's session. All methods are called on the connection's loop, never concurrently.
type Handler interface {
	// Data is called when bytes arrive. The handler reads commands with c.Parser.Next until none is left. It may stop
	// early with c.PauseReading, and must then resume on its own. Arguments stay valid until Data returns; those read
	// outside of Data stay valid until the next call of Data.
	Data(c *Conn)
	// Closed is called after the connection has closed and its output and input have been discarded. err is nil if the
	// handler requested the close, io.EOF if the peer closed, and otherwise the cause.
	Closed(c *Conn, err error)
	// Certified is called once, before any input, if the peer has presented a certificate and it was verified. For a
	// resumed TLS session, that is the certificate of the original handshake.
	Certified(c *Conn, cert *x509.Certificate)
	// EOF is called at the end of the input. The handler must call CloseAfterFlush, immediately or when it is done.
	EOF(c *Conn)
	// HungUp is called when the peer has closed its write side, possibly with input still unread. It is called at most
	// once, and only while reading is paused; otherwise EOF follows the last input. Behind unread input, only Linux
	// detects a hang-up, and a TLS alert only behind less than 64 KB.
	HungUp(c *Conn)
	// Drained is called when all output has been handed to the kernel, if output had backed up or reading is paused. It
	// is called at the end of a turn, after OnTurnEnd; another turn follows immediately.
	Drained(c *Conn)
	// WorksOnlyForReply reports whether the handler is busy with a request that has no effect but its reply.
	WorksOnlyForReply() bool
}

// ErrServerClosed is passed to Closed for connections that Server.Close closes, and returned by Listen afterwards.
var ErrServerClosed = errors.New("transport: server closed")

// Options configures a Server.
type Options struct {
	// Loops is the number of event loops. Default: GOMAXPROCS.
	Loops int
	// IDBase is added to the IDs of all connections.
	IDBase uint64
	// NewHandler makes the session of a new connection, on the connection's loop. Required.
	NewHandler func(c *Conn) Handler
	// Move, if set, is called on the loop of a connection that belongs on another one (move.go). It returns nil if the
	// connection must stay, and otherwise the NewHandler for the other loop. It must change nothing, because the move may fail.
	Move func(c *Conn) (newHandler func(*Conn) Handler)
	// Accept, if set, is called for each new connection, on its loop, before NewHandler. If ok is false, reply is sent
	// and the connection is closed without a handler.
	Accept func(c *Conn) (reply []byte, ok bool)
	// Full, if set, is called before each accept. While it returns true, connections wait in the kernel's backlog. It
	// is called from multiple goroutines.
	Full func() bool
	// OnTurnEnd, if set, is called in each turn after all ready connections were read and before output is flushed.
	OnTurnEnd func(l *Loop)
	// BusyPoll, if set, returns how long a loop that has run out of work may poll its sockets before it parks
	// (busypoll.go). It is called on the loop.
	BusyPoll func(l *Loop) time.Duration
	// OnTick, if set, is called on each loop about every TickInterval.
	OnTick func(l *Loop)
	// TickInterval defaults to 100 ms.
	TickInterval time.Duration
	// KeepAlive is the idle time after which TCP probes the peer (tcp-keepalive). 0 means no probes.
	KeepAlive time.Duration
	// Backlog is how many connections may wait to be accepted at each address (tcp-backlog), as far as the system allows. Nil means
	// as many as the system allows.
	Backlog *int
	// HandshakeTimeout bounds TLS handshakes. Default: 10 s.
	HandshakeTimeout time.Duration
	// ElectionTimeout is that of the cluster. A shared link tolerates an unresponsive peer for four times as long, which is
	// longer than a failover takes, and for at least 4 s.
	ElectionTimeout time.Duration
	// Network provides the connections. Nil means the system's network.
	Network Network
	// Spool keeps the output of peers that read slowly. Default: a pool that uses memory only.
	Spool *spool.Pool
	// Portable serves plain connections with goroutines too, as on systems without epoll.
	Portable bool
	// OnSingleCalls, if set, enables batching of each turn's reads and writes with io_uring. It is called with the
	// reason if io_uring is unavailable or fails, possibly once per loop and on that loop's goroutine. If it is nil,
	// each read and write is a separate system call.
	OnSingleCalls func(err error)
	// OnAcceptError, if set, is called when accepting fails, for example for lack of file descriptors. It is called
	// from multiple goroutines, at most once per listener and tick. Accepting resumes automatically.
	OnAcceptError func(err error)
}

// EnsureDefaults sets unset options to their defaults.
func (o *Options) EnsureDefaults() {
	if o.Loops == 0 {
		o.Loops = runtime.GOMAXPROCS(0)
	}
	if o.Spool == nil {
		o.Spool = spool.NewPool("")
	}
	if o.TickInterval == 0 {
		o.TickInterval = 100 * time.Millisecond
	}
	if o.HandshakeTimeout == 0 {
		o.HandshakeTimeout = 10 * time.Second
	}
}

// Validate returns an error that lists every invalid option.
func (o *Options) Validate() error {
	var errs []error
	if o.Loops < 1 {
		errs = append(errs, errors.New("transport: Loops must be at least 1"))
	}
	if o.NewHandler == nil {
		errs = append(errs, errors.New("transport: NewHandler is missing"))
	}
	if o.TickInterval < 0 || o.KeepAlive < 0 || o.HandshakeTimeout < 0 {
		errs = append(errs, errors.New("transport: TickInterval, KeepAlive and HandshakeTimeout must not be negative"))
	}
	return errors.Join(errs...)
}
