package transport

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/tick"
)

// keepAliveProbes is how many probes an unresponsive peer may miss. As in Redis, they are a third of the idle time
// apart.
const keepAliveProbes = 3

// listenConfig disables the default keep-alive, which is set per connection, and multipath TCP, which adds overhead and
// which clients do not use.
var listenConfig = func() (c net.ListenConfig) {
	c.KeepAlive = -1
	c.SetMultipathTCP(false)
	return c
}()

// Server owns the loops, the listeners and every goroutine of this package.
type Server struct {
	opts         Options
	loops        []*Loop
	infersAcks   bool         // see ackState.inferred
	keepAlive    atomic.Int64 // time.Duration
	lastID       atomic.Uint64
	sharedLinks  atomic.Int64  // see Links
	channelConns atomic.Int64  // subset of trustedConns that shared links carry
	openConns    atomic.Int64  // connections, including those not yet adopted by their loop
	trustedConns atomic.Int64  // subset of openConns with trusted peers
	outputMemory queueMemory   // memory of unwritten output
	linkMemory   atomic.Int64  // see LinkMemory
	homeLoops    atomic.Int32  // see Spread
	busyLoops    atomic.Int32  // see Concentrate
	movingConns  atomic.Int32  // have left one loop, and not yet arrived at the next
	moveHolds    atomic.Int64  // see HoldMoves; raised under mu
	pollingLoops atomic.Int32  // loops that are busy polling
	wakeups      atomic.Uint64 // posts that found their loop asleep
	closing      atomic.Bool
	idle         chan struct{} // signaled when the last connection closes during shutdown
	stop         chan struct{} // closed when the loops end

	stopAccepting     chan struct{} // closed when the first listeners end
	stopAcceptingOnce sync.Once

	netpollWake chan struct{} // wakes runNetpollWaker
	watchdog    watchdog
	gate        *handshakeGate
	goroutines  sync.WaitGroup

	mu struct {
		lock.Mutex[serverLock]
		started   bool
		closed    bool
		listeners []listener

		linksAdopted map[string]int // by the node that dialed them
	}
}

// A listener accepts connections until it is closed. None is accepted after close returns.
type listener interface {
	close() error
}

// New creates a server and its loops, but does not start them.
func New(opts Options) (*Server, error) {
	opts.EnsureDefaults()
	if err := opts.Validate(); err != nil {
		return nil, err
	}
	s := &Server{opts: opts, idle: make(chan struct{}, 1), stop: make(chan struct{}), stopAccepting: make(chan struct{}), netpollWake: make(chan struct{}, 1)}
	s.watchdog.wake = make(chan struct{}, 1)
	s.gate = newHandshakeGate(s)
	s.infersAcks = kernelHidesAcks()
	s.outputMemory.spool = opts.Spool
	s.SetKeepAlive(opts.KeepAlive)
	s.lastID.Store(opts.IDBase)
	for id := range opts.Loops {
		l, err := newLoop(id, s)
		if err != nil {
			for _, l := range s.loops {
				l.poll.close()
			}
			return nil, err
		}
		s.loops = append(s.loops, l)
	}
	s.Spread(opts.Loops)
	s.Concentrate(opts.Loops)
	return s, nil
}

// Loops returns the loops, by ID.
func (s *Server) Loops() []*Loop { return s.loops }

// Connections returns the number of open connections, refused ones included until they are gone. Any goroutine may
// call it.
func (s *Server) Connections() int { return int(s.openConns.Load()) }

// Strangers returns the number of untrusted connections. Any goroutine may call it.
func (s *Server) Strangers() int { return int(s.openConns.Load() - s.trustedConns.Load()) }

// Unread returns the bytes of memory that unwritten output occupies. Any goroutine may call it.
func (s *Server) Unread() int64 { return s.outputMemory.heap.Load() + s.Mapped() }

// UnreadInHeap returns the part of Unread that is on the Go heap. Any goroutine may call it.
func (s *Server) UnreadInHeap() int64 { return s.outputMemory.heap.Load() }

// Mapped returns the part of Unread that is outside the Go heap. Any goroutine may call it.
func (s *Server) Mapped() int64 { return s.outputMemory.spool.InMemory() }

// SetKeepAlive changes Options.KeepAlive for new connections. Any goroutine may call it.
func (s *Server) SetKeepAlive(d time.Duration) { s.keepAlive.Store(int64(d)) }

// Start starts the loops.
func (s *Server) Start() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.started || s.mu.closed {
		return
	}
	s.mu.started = true
	for _, l := range s.loops {
		s.goFunc(l.run)
	}
	s.goFunc(s.runTicker)
	s.goFunc(s.runNetpollWaker)
	s.goFunc(s.runWatchdog)
}

// goFunc starts a goroutine that Close waits for.
func (s *Server) goFunc(fn func()) {
	s.goroutines.Go(func() {
		fn()
	})
}

func (s *Server) runTicker() {
	t := time.NewTimer(tick.Delay(s.opts.TickInterval))
	defer t.Stop()
	for {
		select {
		case <-t.C:
			t.Reset(tick.Delay(s.opts.TickInterval))
			for _, l := range s.loops {
				l.requestTick()
			}
		case <-s.stop:
			return
		}
	}
}

// A busy loop calls wakeNetpoll netpollWakeDelay after it last parked, and then once per netpollWakeInterval.
const (
	netpollWakeDelay    = 200 * time.Microsecond
	netpollWakeInterval = 5 * time.Millisecond
)

// runNetpollWaker does no work: waking it makes the Go scheduler poll the network. When a thread leaves the runtime's
// poller to run a loop, no other thread takes its place. If that loop stays busy, events for other loops go unnoticed
// despite idle CPUs, until the runtime's monitor polls 10 to 20 ms later. The thread that is woken for this goroutine
// finds no other work, and blocks in the poller.
func (s *Server) runNetpollWaker() {
	for {
		select {
		case <-s.netpollWake:
		case <-s.stop:
			return
		}
	}
}

// wakeNetpoll wakes runNetpollWaker, which runs if a CPU is idle.
func (s *Server) wakeNetpoll() {
	select {
	case s.netpollWake <- struct{}{}:
	default: // the previous wake-up is still pending, so no CPU is idle
	}
}

// ListenUnix listens on a Unix socket, with these permissions unless they are 0. It replaces a socket, or an empty file such as
// mktemp creates. The server must have been started.
func (s *Server) ListenUnix(path string, perm fs.FileMode) (net.Addr, error) {
	if info, err := os.Lstat(path); err == nil && isReplaceable(info) {
		if err := os.Remove(path); err != nil {
			return nil, fmt.Errorf("transport: removing the old Unix socket: %w", err)
		}
	}
	addr, err := s.Listen("unix", path)
	if err != nil || perm == 0 {
		return addr, err
	}
	if err := os.Chmod(path, perm); err != nil {
		return nil, fmt.Errorf("transport: setting the permissions of the Unix socket: %w", err)
	}
	return addr, nil
}

// isReplaceable reports whether a Unix socket may take the place of a file. One with content may be there by mistake.
func isReplaceable(info fs.FileInfo) bool {
	return info.Mode().Type() == fs.ModeSocket || info.Mode().IsRegular() && info.Size() == 0
}

// addListener calls open and registers the listener. It returns ErrServerClosed if the server is not running.
func (s *Server) addListener(open func() (listener, net.Addr, error)) (net.Addr, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.closed || !s.mu.started {
		return nil, ErrServerClosed
	}
	ln, addr, err := open()
	if err != nil {
		return nil, err
	}
	s.mu.listeners = append(s.mu.listeners, ln)
	return addr, nil
}

func (s *Server) full() bool { return s.opts.Full != nil && s.opts.Full() }

func (s *Server) reportAcceptError(err error) {
	if s.opts.OnAcceptError != nil {
		s.opts.OnAcceptError(err)
	}
}

// newConn creates a connection on the loop that is the home of the fewest.
func (s *Server) newConn(remote, local net.Addr, trusted bool) *Conn {
	best := s.loops[0]
	for _, l := range s.loops[1:s.homeLoops.Load()] {
		if l.connCount.Load() < best.connCount.Load() {
			best = l
		}
	}
	return best.newConn(remote, local, trusted)
}

// newConn creates a connection on this loop. Any goroutine may call it.
func (l *Loop) newConn(remote, local net.Addr, trusted bool) *Conn {
	s := l.server
	l.connCount.Add(1)
	if trusted { // before openConns, so that Strangers never counts it
		s.trustedConns.Add(1)
	}
	s.openConns.Add(1)
	c := &Conn{id: s.lastID.Add(1), loop: l, home: l, remote: remote, local: local, trusted: trusted}
	c.out.memory = &s.outputMemory
	c.Parser.OffHeap = true // destroy resets it
	return c
}

// connClosed updates the counts for a closed connection, and wakes Close after the last one.
func (s *Server) connClosed(c *Conn) {
	c.setLinkMemory(0)
	c.home.connCount.Add(-1)
	last := s.openConns.Add(-1) == 0
	if c.trusted {
		s.trustedConns.Add(-1)
	}
	if last && s.closing.Load() {
		select {
		case s.idle <- struct{}{}:
		default:
		}
	}
}

// Close stops accepting, flushes and closes every connection, and waits for all goroutines. If ctx is done first,
// unwritten output is dropped and the context's error is returned.
func (s *Server) Close(ctx context.Context) error {
	s.mu.Lock()
	if s.mu.closed {
		s.mu.Unlock()
		return ErrServerClosed
	}
	s.mu.closed = true
	started, listeners := s.mu.started, s.mu.listeners
	s.mu.listeners = nil
	s.mu.Unlock()

	s.closing.Store(true)
	if !started {
		for _, l := range s.loops {
			l.poll.close()
		}
		return nil
	}
	err := s.closeListeners(listeners)
	s.eachConn((*Conn).closeForServer)
	err = errors.Join(err, s.waitIdle(ctx))
	close(s.stop)
	for _, l := range s.loops {
		l.Post(l.stop)
	}
	s.goroutines.Wait()
	return err
}

// eachConn asynchronously calls fn for every connection, on that connection's loop.
func (s *Server) eachConn(fn func(c *Conn)) {
	for _, l := range s.loops {
		l.Post(func() {
			for _, c := range l.conns {
				fn(c)
			}
		})
	}
}

// waitIdle waits until all connections are closed. Once ctx is done, it closes them without flushing.
func (s *Server) waitIdle(ctx context.Context) error {
	var err error
	done := ctx.Done()
	for s.openConns.Load() > 0 {
		select {
		case <-s.idle:
		case <-done:
			err, done = ctx.Err(), nil
			s.eachConn((*Conn).Close)
		}
	}
	return err
}
