package fairness

import (
	"container/heap"
	"math"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/lock"
)

const (
	// lightMemory, plus the time of three commits, is how long light flows count as active after a request. It is short, so that
	// health checks cost a loader nothing.
	lightMemory = 20 * time.Millisecond
	// sharedWindow is the window beside light flows. Where commits are slow, it is half the time of a commit.
	// Parsing and logging the calls take about as long again.
	sharedWindow = 500 * time.Microsecond
	// throttledWindow, plus the time of two commits, is the window under a rate limit without light flows.
	throttledWindow = 8 * time.Millisecond
	maxCommitTime   = 50 * time.Millisecond
	noWindow        = time.Duration(math.MaxInt64)

	// Heavy work prolongs a commit by at most maxCommitLoad times its own time.
	maxCommitLoad = 8
	// loadedCommits is the number of commits beside heavy work whose fastest can raise the estimate.
	loadedCommits = 8
	// maxNearHoldWait limits the wait of a heavy flow near a hard limit, at which light flows can keep the shard indefinitely.
	maxNearHoldWait = 200 * time.Millisecond

	// Light flows together may use priorityPart of a limited rate without waiting, and save that up for priorityMemory.
	priorityPart   = 0.5
	priorityMemory = 100 * time.Millisecond
	// Until loaderBlame after a loader's last call, that is a part of at least minRateBesideLoaders, or 3000 small writes per second.
	// The time limit keeps light flows from starving the loader.
	minRateBesideLoaders = 0.006
	loaderBlame          = 5 * time.Second
	// lightGrantCalls is the number of calls for which a light flow gets credit after a wait, so that a short pipeline waits once.
	lightGrantCalls = 16
	// The virtual time advances by at least a waiter's equal part of the finished work, divided by agingDivisor. Otherwise new
	// flows, which begin at that time, could overtake an old one forever.
	agingDivisor = 4
)

// Cost describes a call.
type Cost struct {
	Work   time.Duration // estimated from its arguments
	Charge time.Duration // that the rate limit counts for it; 0 for a read
}

// RateLimit is a shard's limit on the charges of its writes. Its methods must not block.
type RateLimit interface {
	// Rate returns the permitted charges per unit of time, or 0 if there is no limit.
	Rate() float64
	// Exhausted reports whether earlier writes have exceeded the limit. If so, it arranges for a later call of Gate.Release.
	Exhausted() bool
	// IsNearHold reports whether all writes will soon be held at a hard limit. If so, it arranges for that call too.
	IsNearHold() bool
}

// activity is the time until which a class of flows counts as active.
type activity struct{ until atomic.Int64 }

func (a *activity) isActive(now time.Duration) bool { return int64(now) < a.until.Load() }

// extend ignores small steps, so that most calls only read the cache line.
func (a *activity) extend(until time.Duration) {
	if int64(until)-a.until.Load() > int64(lightMemory/8) {
		a.until.Store(int64(until))
	}
}

// Gate admits calls to one shard. It is safe for concurrent use.
type Gate struct {
	limit      RateLimit
	light      activity
	lastLight  atomic.Uint64 // the ID of the latest light flow
	otherLight activity      // of all light flows but that one
	loaders    activity
	commitTime atomic.Int64 // time.Duration; follows the fastest recent commits
	hasWaiters atomic.Bool

	mu struct {
		lock.Leaf
		granted     time.Duration // credit, and the unfinished work that has used credit
		virtualTime time.Duration // at least Flow.served of the latest grant
		waiters     waiters
		arrivals    uint64

		priority   time.Duration // charges that light flows may still make without waiting
		priorityAt time.Duration

		loadedCommits int           // since the estimate was last raised to fastestLoaded
		fastestLoaded time.Duration // of those commits, without the time that heavy work may have caused
	}
}

// NewGate returns the gate of a shard with the given limit.
func NewGate(limit RateLimit) *Gate { return &Gate{limit: limit} }

// NoteLight records a request of a light flow, which may be a read.
func (g *Gate) NoteLight(f *Flow, now time.Duration) {
	if f.id == 0 {
		f.id = lastFlowID.Add(1)
	}
	if g.lastLight.Load() != f.id {
		g.lastLight.Store(f.id)
		g.otherLight.extend(time.Duration(g.light.until.Load()))
	}
	g.light.extend(now + lightMemory + 3*time.Duration(g.commitTime.Load()))
}

// IsShared reports whether light flows other than f are active.
func (g *Gate) IsShared(f *Flow, now time.Duration) bool {
	return g.otherLight.isActive(now) || g.light.isActive(now) && g.lastLight.Load() != f.id
}

// NoteCommit records that a batch has taken from its proposal until now to reach its first call.
func (g *Gate) NoteCommit(proposedAt, now time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	estimate, took := time.Duration(g.commitTime.Load()), min(now-proposedAt, maxCommitTime)
	switch {
	case took <= estimate:
		estimate, g.mu.loadedCommits = took, 0
	case g.mu.granted > 0:
		estimate = max(estimate, g.noteLoadedCommitLocked(took-maxCommitLoad*g.mu.granted))
	case !g.loaders.isActive(proposedAt):
		estimate += (took - estimate) / 8
	}
	g.commitTime.Store(int64(estimate))
}

// noteLoadedCommitLocked returns the least of a series of commit times when it is complete, and otherwise 0. Heavy work slows commits,
// so with their whole times a larger window would cause a still larger one. Yet a new leader may see no commit without such work.
func (g *Gate) noteLoadedCommitLocked(took time.Duration) time.Duration {
	if g.mu.loadedCommits == 0 || took < g.mu.fastestLoaded {
		g.mu.fastestLoaded = took
	}
	g.mu.loadedCommits = (g.mu.loadedCommits + 1) % loadedCommits
	if g.mu.loadedCommits > 0 {
		return 0
	}
	return g.mu.fastestLoaded
}

// Window returns how much unfinished work all heavy flows together may have.
func (g *Gate) Window(now time.Duration) time.Duration {
	switch {
	case g.light.isActive(now):
		return g.windowBesideLightFlows()
	case g.limit.Rate() > 0:
		return throttledWindow + 2*time.Duration(g.commitTime.Load())
	}
	return noWindow
}

func (g *Gate) windowBesideLightFlows() time.Duration {
	return max(sharedWindow, time.Duration(g.commitTime.Load())/2)
}

// Admit reports whether a call may enter a batch. If so, the caller passes held to Finish when the call has completed or is
// withdrawn, and calls Flow.Pause after the flow's last call. Otherwise it calls Wait.
func (g *Gate) Admit(f *Flow, c Cost, now time.Duration) (held time.Duration, ok bool) {
	if f.gate != g {
		f.Pause(now)
		f.gate, f.served = g, 0
	}
	rate, work := g.rateForLightFlows(now), max(c.Work, f.callTime)
	f.drain(now, lightShareOf(work, c.Charge, rate))
	light := f.usage+work <= lightBurst
	switch {
	case f.resumed, light && f.credit >= work:
	case light && (rate == 0 || c.Charge == 0 || g.takePriority(c.Charge, rate, now)):
	case rate > 0 && g.limit.Exhausted():
		return 0, false
	case f.credit > 0 && f.credit >= work/2:
	case g.hasWaiters.Load():
		return 0, false
	case g.IsShared(f, now) && !g.tryGrant(f, work, now):
		return 0, false
	}
	return f.addWork(work, now), true
}

// rateForLightFlows returns the rate of which light flows get their part, or 0 if there is no limit. The work that a loader has left
// behind can keep the limit below their ordinary demand for seconds, although delaying them would hardly shorten that.
func (g *Gate) rateForLightFlows(now time.Duration) float64 {
	rate, loadersUntil := g.limit.Rate(), time.Duration(g.loaders.until.Load())
	if rate > 0 && loadersUntil != 0 && now < loadersUntil+loaderBlame {
		return max(rate, minRateBesideLoaders)
	}
	return rate
}

// takePriority reports whether the light flows' part of the rate covers a charge, and deducts it if so.
func (g *Gate) takePriority(charge time.Duration, rate float64, now time.Duration) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	earned := func(d time.Duration) time.Duration { return time.Duration(rate * priorityPart * float64(d)) }
	if now > g.mu.priorityAt { // the times of the event loops differ slightly
		g.mu.priority = min(g.mu.priority+earned(now-g.mu.priorityAt), earned(priorityMemory))
		g.mu.priorityAt = now
	}
	if g.mu.priority < 0 {
		return false
	}
	g.mu.priority -= charge
	return true
}

// tryGrant gives a flow the rest of the window, if there is any.
func (g *Gate) tryGrant(f *Flow, work, now time.Duration) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	room := g.Window(now) - g.mu.granted
	if room <= 0 || g.limit.IsNearHold() {
		return false
	}
	f.served = max(f.served, g.mu.virtualTime)
	f.credit += g.grantLocked(f.served, max(work, room))
	return true
}

func (g *Gate) grantLocked(served, credit time.Duration) time.Duration {
	g.mu.virtualTime = max(g.mu.virtualTime, served)
	g.mu.granted += credit
	return credit
}

// Wait queues a flow whose call Admit has refused. wake is called once, on any goroutine and possibly at once, and must not block.
// Its credit must be passed to Flow.Accept, or to Release if the flow no longer waits.
func (g *Gate) Wait(f *Flow, c Cost, now time.Duration, wake func(credit time.Duration)) {
	w := waiter{work: max(c.Work, f.callTime), maxCredit: throttledWindow + 2*maxCommitTime, wake: wake}
	if f.usage+w.work <= lightBurst {
		w.maxCredit = lightGrantCalls * w.work
	} else {
		w.nearHoldUntil = now + g.nearHoldWait(w.work, c.Charge)
	}
	g.mu.Lock()
	f.served = max(f.served, g.mu.virtualTime)
	w.served, w.arrival = f.served, g.mu.arrivals
	g.mu.arrivals++
	heap.Push(&g.mu.waiters, w)
	g.hasWaiters.Store(true)
	g.mu.Unlock()

	unused := f.credit
	f.credit = 0
	g.Release(unused, now)
}

// nearHoldWait returns how long a heavy flow waits for a window near a hard limit: the time in which a light flow may send as much work.
func (g *Gate) nearHoldWait(work, charge time.Duration) time.Duration {
	share := lightShareOf(work, charge, g.limit.Rate())
	return min(time.Duration(float64(max(work, g.windowBesideLightFlows()))/share), maxNearHoldWait)
}

// Finish returns the work of admitted calls to the window, and wakes the flows that may continue.
func (g *Gate) Finish(work, now time.Duration) {
	g.mu.Lock()
	g.mu.virtualTime += work / time.Duration(agingDivisor*(len(g.mu.waiters)+1))
	g.mu.Unlock()
	g.Release(work, now)
}

// Release is Finish for unused credit, which is 0 if only the rate limit has changed.
func (g *Gate) Release(unused, now time.Duration) {
	for wake, credit := g.next(unused, now); wake != nil; wake, credit = g.next(0, now) {
		wake(credit)
	}
}

// next deducts finished work, and grants credit to the first waiter if it may continue.
func (g *Gate) next(finished, now time.Duration) (wake func(time.Duration), credit time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.granted -= finished
	first := g.firstEligibleLocked(now)
	if first < 0 {
		return nil, 0
	}
	window := g.Window(now)
	room := window - g.mu.granted
	if room < min(window/4, g.mu.waiters[first].maxCredit) || g.limit.Exhausted() { // less room is not worth a wake-up
		return nil, 0
	}
	w := heap.Remove(&g.mu.waiters, first).(waiter)
	g.hasWaiters.Store(len(g.mu.waiters) > 0)
	return w.wake, g.grantLocked(w.served, max(w.work, min(room, w.maxCredit)))
}

// firstEligibleLocked returns the index of the waiter to serve next, or -1. Near a hard limit, heavy flows are served only after
// their nearHoldWait.
func (g *Gate) firstEligibleLocked(now time.Duration) int {
	q := g.mu.waiters
	if len(q) == 0 {
		return -1
	}
	if now >= q[0].nearHoldUntil || !g.light.isActive(now) || !g.limit.IsNearHold() {
		return 0
	}
	first := -1
	for i := range q {
		if now >= q[i].nearHoldUntil && (first < 0 || q.Less(i, first)) {
			first = i
		}
	}
	return first
}

type waiter struct {
	served          time.Duration
	arrival         uint64
	nearHoldUntil   time.Duration // 0 for a light flow
	work, maxCredit time.Duration
	wake            func(credit time.Duration)
}

// waiters implements heap.Interface. The first one has been served least.
type waiters []waiter

func (q waiters) Len() int      { return len(q) }
func (q waiters) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *waiters) Push(w any)   { *q = append(*q, w.(waiter)) }

func (q waiters) Less(i, j int) bool {
	if q[i].served != q[j].served {
		return q[i].served < q[j].served
	}
	return q[i].arrival < q[j].arrival
}

func (q *waiters) Pop() any {
	last := len(*q) - 1
	w := (*q)[last]
	(*q)[last], *q = waiter{}, (*q)[:last]
	return w
}
