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
	// sendAhead may write the output of connections before each is settled.
	sendAhead(dirty []*Conn)
	close()
}

// posts is a poller that waits only for posted functions. Its loop's connections are served by goroutines.
type posts struct {
	awake chan struct{}
}

func newPosts() posts { return posts{awake: make(chan struct{}, 1)} }

func (p posts) collect() bool { return false }

func (p posts) block() (parked bool) {
	<-p.awake
	return true
}

func (p posts) detach() {}

func (p posts) dispatch() {}

func (p posts) wake() {
	select {
	case p.awake <- struct{}{}:
	default:
	}
}

func (p posts) tick() {}

func (p posts) sendAhead([]*Conn) {}

func (p posts) close() {}
