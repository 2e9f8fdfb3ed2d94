package session

import "sync"

// Workers run what may wait for the disk or take long, away from the event loops. Jobs that wait for other nodes or for clients have
// places of their own, so that nobody else waits for these.
type Workers struct {
	places      chan struct{}
	entries     chan struct{} // for jobs that wait for an entry of the log
	feeds       chan struct{} // for long replies, whose clients may read slowly
	follows     chan struct{} // for replicas of Redis
	scripts     chan struct{} // for scripts that turn out to be long
	largeScript chan struct{} // for the one script that may use all of script-max-memory
	joined      sync.WaitGroup
	stopped     chan struct{} // closed when the server ends: jobs of many steps stop at the next
}

// workerPlaces is how many jobs run at a time; the others wait.
const workerPlaces = 64

// feedPlaces is how many long replies are sent at a time; more are refused.
const feedPlaces = 8

// followPlaces is how many replicas of Redis there may be; more are refused.
const followPlaces = 8

// scriptPlaces is how many long scripts run at a time; the others wait. Each takes a processor for up to minutes.
const scriptPlaces = 8

func NewWorkers() *Workers {
	return &Workers{places: make(chan struct{}, workerPlaces), entries: make(chan struct{}, workerPlaces), feeds: make(chan struct{}, feedPlaces),
		follows: make(chan struct{}, followPlaces), scripts: make(chan struct{}, scriptPlaces), largeScript: make(chan struct{}, 1),
		stopped: make(chan struct{})}
}

func (w *Workers) Run(job func()) { w.runAt(w.places, nil, job) }

// runAt runs the job at one of the places. It never begins if left is closed while it waits for one.
func (w *Workers) runAt(places chan struct{}, left <-chan struct{}, job func()) {
	w.joined.Go(func() {
		select {
		case places <- struct{}{}:
		case <-left:
			return
		}
		defer func() { <-places }()
		job()
	})
}

// feed runs the job of a long reply, or returns false if there are too many.
func (w *Workers) feed(job func()) bool { return w.runNow(w.feeds, job) }

// follow runs the job of a stream to a replica, or returns false if there are too many.
func (w *Workers) follow(job func()) bool { return w.runNow(w.follows, job) }

// runNow runs the job if one of the places is free.
func (w *Workers) runNow(places chan struct{}, job func()) bool {
	select {
	case places <- struct{}{}:
	default:
		return false
	}
	w.joined.Go(func() {
		defer func() { <-places }()
		job()
	})
	return true
}

// Stopped is closed when the server ends.
func (w *Workers) Stopped() <-chan struct{} { return w.stopped }

// Ending says that the server ends.
func (w *Workers) Ending() bool {
	select {
	case <-w.stopped:
		return true
	default:
		return false
	}
}

// Close waits for all jobs.
func (w *Workers) Close() {
	close(w.stopped)
	w.joined.Wait()
}
