package transport

// A poller waits for a loop's events. Except for wake, its methods must be called on the loop.
type poller interface {
	// collect fetches pending events without blocking, and reports whether there are any.
	collect() bool
	// block waits for events and collects them, or returns when wake is called. It reports whether the goroutine had to
	// park.
	block() (parked bool)
	// detach stops events from waking the runtime's poller, until the next block.
	detach()
	// dispatch delivers the collected events.
	dispatch()
	// wake interrupts the current or next wait. Any goroutine may call it, but not after close.
	wake()
	// tick is called about every TickInterval.
	tick()
	// sendBatch may write the output of several connections at once, before each of them is flushed.
	sendBatch(dirty []*Conn)
	close()
}

// postPoller is a poller that waits only for posted functions. Its loop's connections are served by goroutines.
type postPoller struct {
	wakeCh chan struct{}
}

func newPostPoller() postPoller { return postPoller{wakeCh: make(chan struct{}, 1)} }

func (p postPoller) collect() bool { return false }

func (p postPoller) block() (parked bool) {
	<-p.wakeCh
	return true
}

func (p postPoller) detach() {}

func (p postPoller) dispatch() {}

func (p postPoller) wake() {
	select {
	case p.wakeCh <- struct{}{}:
	default:
	}
}

func (p postPoller) tick() {}

func (p postPoller) sendBatch([]*Conn) {}

func (p postPoller) close() {}
