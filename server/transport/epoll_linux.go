package transport

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// An eventHandler handles the events of a file descriptor that is registered with a loop.
type eventHandler interface {
	// ready is called with the events that epoll reported.
	ready(events uint32)
}

// epoll is a loop's epoll instance.
//
// The loop waits through the Go runtime's poller, so an idle loop is a parked goroutine and holds no thread. Other
// goroutines wake it by letting its read deadline expire, which needs no system call. A blocking epoll_wait is much
// slower: the goroutine would keep its share of GOMAXPROCS until the runtime's monitor takes it away.
//
// The runtime does not poll the instance itself, but an outer instance that contains it. Otherwise every packet for a
// busy loop would wake the thread that waits in the runtime's poller. A busy loop detaches from the outer instance.
type epoll struct {
	epfd         int
	outerfd      int
	file         *os.File           // of outerfd
	raw          syscall.RawConn    // of file
	collectReady func(uintptr) bool // collect, as the callback of raw
	parked       bool               // the current call of block found no event at first
	detached     bool               // the outer instance ignores epfd
	handlers     []eventHandler     // by file descriptor
	events       []unix.EpollEvent
	n            int         // events collected and not yet dispatched
	onNextTick   []func()    // callbacks for the next tick
	batcher      *ioBatcher  // io_uring batching; nil if not in use
	tls          *tlsScratch // nil until the loop has a TLS connection
	onFallback   func(error) // called with the reason when io_uring cannot be used
}

const maxEvents = 512

// expiredDeadline is a read deadline that ends a wait.
var expiredDeadline = time.Unix(1, 0)

func newPoller(o Options) (poller, error) {
	if o.Network != nil {
		return newPostPoller(), nil
	}
	p, err := newEpoll(o.OnSingleCalls)
	if err != nil {
		return nil, err
	}
	return p, nil
}

// epollOf returns the poller of a loop that uses the system's network.
func epollOf(l *Loop) *epoll { return l.poll.(*epoll) }

// newEpoll creates a poller. If onFallback is not nil, the poller batches I/O with io_uring, or calls onFallback with
// the reason why it cannot.
func newEpoll(onFallback func(error)) (*epoll, error) {
	epfd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("transport: epoll_create1: %w", err)
	}
	outerfd, err := newOuterEpoll(epfd)
	if err != nil {
		unix.Close(epfd)
		return nil, fmt.Errorf("transport: setting up epoll: %w", err)
	}
	p := &epoll{file: os.NewFile(uintptr(outerfd), "epoll"), outerfd: outerfd, epfd: epfd, events: make([]unix.EpollEvent, maxEvents)}
	p.collectReady = func(uintptr) bool {
		ready := p.collect()
		p.parked = p.parked || !ready
		return ready
	}
	p.raw, err = p.file.SyscallConn()
	if err == nil {
		err = p.file.SetReadDeadline(time.Time{}) // fails if the runtime does not poll it
	}
	if err != nil {
		p.close()
		return nil, fmt.Errorf("transport: setting up epoll: %w", err)
	}
	if p.onFallback = onFallback; onFallback != nil {
		if p.batcher, err = newIOBatcher(); err != nil {
			onFallback(err)
		}
	}
	return p, nil
}

// newOuterEpoll returns a non-blocking epoll instance that is readable whenever inner is.
func newOuterEpoll(inner int) (int, error) {
	outer, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return -1, err
	}
	// The runtime polls only non-blocking files.
	err = errors.Join(unix.SetNonblock(outer, true), unix.EpollCtl(outer, unix.EPOLL_CTL_ADD, inner, &unix.EpollEvent{Events: unix.EPOLLIN}))
	if err != nil {
		unix.Close(outer)
		return -1, err
	}
	return outer, nil
}

// detach implements poller.
func (p *epoll) detach() {
	if !p.detached {
		p.detached = true
		p.setOuterEvents(0)
	}
}

// setOuterEvents sets the events of the inner instance that the outer one reports.
func (p *epoll) setOuterEvents(events uint32) {
	// Modifying a registration allocates nothing, and fails only for descriptors that are closed or not registered.
	_ = unix.EpollCtl(p.outerfd, unix.EPOLL_CTL_MOD, p.epfd, &unix.EpollEvent{Events: events})
}

// pollUntil implements busyPoller.
func (p *epoll) pollUntil(stop func() bool) {
	p.detach()
	for !p.collect() && !stop() {
		yieldThread() // the client may be waiting for this CPU
	}
}

// hasEvents implements busyPoller.
func (p *epoll) hasEvents() bool { return p.n > 0 }

// add registers fd, level-triggered.
func (p *epoll) add(fd int, events uint32, handler eventHandler) error {
	for fd >= len(p.handlers) {
		p.handlers = append(p.handlers, nil)
	}
	ev := unix.EpollEvent{Events: events, Fd: int32(fd)}
	if err := unix.EpollCtl(p.epfd, unix.EPOLL_CTL_ADD, fd, &ev); err != nil {
		return fmt.Errorf("transport: epoll_ctl: %w", err)
	}
	p.handlers[fd] = handler
	return nil
}

// modify changes the events that fd is registered for. Errors and hang-ups are always reported.
func (p *epoll) modify(fd int, events uint32) error {
	ev := unix.EpollEvent{Events: events, Fd: int32(fd)}
	if err := unix.EpollCtl(p.epfd, unix.EPOLL_CTL_MOD, fd, &ev); err != nil {
		return fmt.Errorf("transport: epoll_ctl: %w", err)
	}
	return nil
}

// remove unregisters fd without closing it.
func (p *epoll) remove(fd int) {
	// The call can fail only if fd was not registered.
	_ = unix.EpollCtl(p.epfd, unix.EPOLL_CTL_DEL, fd, &unix.EpollEvent{})
	p.handlers[fd] = nil
}

// collect implements poller.
func (p *epoll) collect() bool {
	p.n = epollNow(p.epfd, p.events)
	return p.n > 0
}

// block implements poller.
func (p *epoll) block() (parked bool) {
	if p.detached {
		if p.collect() {
			return false
		}
		p.detached = false
		p.setOuterEvents(unix.EPOLLIN)
	}
	p.parked = false
	// Any error is an expired deadline: the file is open, and newEpoll has verified that the runtime polls it.
	if p.raw.Read(p.collectReady) != nil {
		_ = p.file.SetReadDeadline(time.Time{})
	}
	return p.parked
}

// dispatch calls the handlers of the collected events, skipping those removed since. A descriptor cannot have been
// reused for a new handler, because only posted functions add handlers.
func (p *epoll) dispatch() {
	n, batchEnd := p.n, 0
	p.n = 0
	for i := range p.events[:n] {
		if i == batchEnd && n > i+1 && p.batcher != nil {
			batchEnd += p.readBatch(p.events[i:n])
		}
		ev := &p.events[i]
		if fd := int(ev.Fd); fd < len(p.handlers) && p.handlers[fd] != nil {
			p.handlers[fd].ready(ev.Events)
		}
	}
}

// wake implements poller.
func (p *epoll) wake() {
	// It can only fail on a file that is closed or not polled by the runtime.
	_ = p.file.SetReadDeadline(expiredDeadline)
}

// tick runs the callbacks in onNextTick.
func (p *epoll) tick() {
	fns := p.onNextTick
	p.onNextTick = nil
	for _, fn := range fns {
		fn()
	}
}

func (p *epoll) close() {
	if p.batcher != nil {
		p.batcher.ring.close()
		p.batcher = nil
	}
	_ = p.file.Close() // nothing was written to it that could be lost
	unix.Close(p.epfd)
}
