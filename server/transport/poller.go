package transport

// A poller lets a loop wait. Only the loop's goroutine calls it, but for wake.
type poller interface {
	// collect takes the events that are there, without waiting, and says whether there are any.
	collect() bool
	// block waits until there are events, and takes them, or until wake is called. It reports whether the goroutine had to park.
	block() (parked bool)
	// detach stops events from waking the runtime's poller, until the next block.
	detach()
	// dispatch hands the collected events on.
	dispatch()
	// wake ends the wait, or the next one. Any goroutine may call it, but not after close.
	wake()
	// tick is called about every TickInterval.
	tick()
	// sendAhead may write the output of connections before each is settled.
	sendAhead(dirty []*Conn)
	close()
}

// posts is the poller of a loop that only posted functions reach: its connections are served by goroutines.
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
