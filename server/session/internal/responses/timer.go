package responses

import (
	"time"

	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/server/internal/observe/waits"
)

// Client is the connection that a Timer belongs to. A response without delays calls none of its methods.
type Client interface {
	Identify() waits.Client
	// InLongEntries returns how much of an interval in the given wait is explained by long log entries.
	InLongEntries(w waits.Wait, from, to time.Duration) time.Duration
}

// Input tells how long input has waited before the loop has read it; see transport.Conn.InputDelay.
type Input interface {
	InputDelay() (paused, least, most time.Duration)
}

// Timer times the responses of one connection. The zero value has no responses, and Init must precede Open.
type Timer struct {
	queue waits.Queue
	loop  *Loop // nil until Init

	throttled bool       // the client's unread replies have stopped the session
	paced     bool       // a read has run as a task since the latest sample
	forwarded bool       // the client is connected to another node
	pausedFor waits.Wait // the longest wait of the latest response during which reading was paused

	answeredAt time.Duration // the end of the latest response
	sampledAt  time.Duration // the end of the latest one in Loop.sampled
	unblocked  time.Duration // the end of the latest wait that the client has asked for

	loadTick uint64 // the Loop.tick to which load belongs
	load     [waits.Write + 1]waits.Load
	client   Client
}

// Init attaches the timer of a new connection to its loop.
func (t *Timer) Init(l *Loop, c Client, forwarded bool) {
	never := l.host.TurnStart() - time.Hour
	*t = Timer{loop: l, client: c, forwarded: forwarded, answeredAt: never, sampledAt: never, unblocked: never}
}

// Current returns the response whose commands are being started, or nil.
func (t *Timer) Current() *waits.Response { return t.queue.Current() }

// Open is called when input arrives. It opens a response, unless the commands of the previous one have not all started.
func (t *Timer) Open(in Input) {
	seen := t.loop.turnStart()
	if t.Current() != nil {
		return
	}
	paused, least, most := in.InputDelay()
	r := t.queue.Open(min(max(seen-paused-least, t.unblocked), seen))
	r.Seen = seen
	switch {
	case paused > 0:
		r.Paused, r.SocketWait = seen-r.Arrived, t.pausedFor
		r.Charge(t.pausedFor, seen)
	case most > 0:
		earliest := max(seen-most, t.answeredAt) // most clients send a pipeline only after their previous replies
		r.Unseen = max(r.Arrived-earliest, 0)
		if t.client.InLongEntries(waits.CPU, earliest, r.Arrived) > r.Unseen/2 {
			r.SocketWait = waits.OtherCommand
		}
		t.ChargeWaiting(r, seen)
	}
}

// Add adds a command that starts to the current response. bytes is the size of its arguments.
func (t *Timer) Add(class waits.Class, bytes int) {
	if r := t.queue.Current(); r != nil {
		r.Load.Commands++
		r.Load.Bytes += int64(bytes)
		r.Class = max(r.Class, class)
	}
}

// FinishCall is called when a call has ended. took is its execution time, or negative if it has not run on this node. FinishCall returns
// the call's response if that needs a diagnosis, because it has lasted for slowAfter or the call has run for long. Otherwise it returns nil.
func (t *Timer) FinishCall(seq uint64, took time.Duration, inLog bool, slowAfter time.Duration) *waits.Response {
	r := t.queue.OfCall(seq)
	if r == nil {
		return nil
	}
	if !inLog {
		r.RanOutsideLog += max(took, 0)
	}
	if t.loop.Now()-r.Arrived < slowAfter && took < waits.MinLongCommand {
		return nil
	}
	return r
}

// IsThrottled reports whether the client's unread replies had stopped the session at the latest Suspend.
func (t *Timer) IsThrottled() bool { return t.throttled }

// EndThrottling charges the time of all responses to the client's unread replies.
func (t *Timer) EndThrottling() {
	now, all := t.loop.ReadClock(), t.queue.All()
	for i := range all {
		all[i].Charge(waits.ClientOutput, now)
	}
}

// Progress is the state of a session that has run commands.
type Progress struct {
	Issued, Finished uint64 // the numbers of its calls
	Stopped          bool   // it has commands that cannot start
	ReadPaused       bool   // reading has been paused until now
	Throttled        bool   // by its unread replies
}

// Suspend is called after the session has run commands.
func (t *Timer) Suspend(p Progress) {
	invariants.Check(p.Finished <= p.Issued, "more calls have finished than were issued")
	t.throttled = p.Throttled
	if r := t.Current(); r != nil && !p.Stopped {
		if p.ReadPaused {
			times := r.Times()
			t.pausedFor = times.Longest()
		}
		t.countLoad(r)
		t.queue.Seal(p.Issued)
	}
	t.Close(p.Finished)
}

// countLoad adds the commands of a response to the loads of the client and its loop.
func (t *Timer) countLoad(r *waits.Response) {
	if r.Class == waits.Other {
		return
	}
	l := t.loop
	if t.loadTick != l.tick {
		t.loadTick = l.tick
		clear(t.load[:])
	}
	load, class := &t.load[r.Class], &l.activity.Classes[r.Class]
	load.Add(r.Load)
	class.Total.Add(r.Load)
	if load.Weight() > class.Busiest.Weight() {
		class.Busiest.Load, l.busiest[r.Class] = *load, t.client
	}
}

// Close records the responses whose last reply is ready, given the number of finished calls.
func (t *Timer) Close(finished uint64) {
	predecessor := waits.CPU
	for r := t.queue.Ended(finished); r != nil; r = t.queue.Ended(finished) {
		if predecessor != waits.CPU { // its replies have waited for that one's
			r.Waiting = predecessor
		}
		t.ChargeWaiting(r, t.loop.Now())
		times := r.Times()
		if invariants.Enabled {
			invariants.Check(times.Total() == r.Charged-r.Arrived, "the waits of a response do not add up to its time")
		}
		if !r.Blocked {
			t.record(r, &times)
		}
		if len(t.queue.All()) > 1 {
			predecessor = times.Longest()
		}
		t.answeredAt = r.Charged
		t.queue.Pop()
	}
}

// record adds a finished response to the statistics. The two histograms cannot be one, because they report on different populations.
// Loop.sampled has one response of each session at a time, of any class and any client. The meter has all reads and writes of the
// node's own clients, with their time in the socket.
func (t *Timer) record(r *waits.Response, times *waits.Times) {
	l := t.loop
	if r.Seen >= t.sampledAt {
		t.sampledAt = min(r.Charged, l.turnStart())
		took := r.Charged - r.Seen
		l.sampled.Record(took)
		if !t.paced { // a task must not be throttled for its own sake
			l.noteForScheduler(took - times[waits.Leader]) // this node's tasks do not delay the leader
		}
		t.paced = false
	}
	if r.Class == waits.Other {
		return
	}
	if remote := times.Remote(); remote > 0 {
		l.activity.Classes[r.Class].Remote = remote
	}
	if t.forwarded {
		l.meter.RecordForwarded(times)
	} else {
		l.meter.Record(r, times)
	}
}

// NotePaced records whether a read has paused as a background task, which keeps its response from throttling tasks.
func (t *Timer) NotePaced(paced bool) { t.paced = t.paced || paced }

// ChargeWaiting charges the time of a response up to until to the wait that it is in.
func (t *Timer) ChargeWaiting(r *waits.Response, until time.Duration) {
	if until-r.Charged >= waits.MinLongEntry {
		r.ChargeAtMost(waits.OtherCommand, t.client.InLongEntries(r.Waiting, r.Charged, until), until)
	}
	r.Charge(r.Waiting, until)
}

// BeginWait is called before the session blocks. cause is recorded if w is waits.WriteAdmission.
func (t *Timer) BeginWait(w waits.Wait, cause string) {
	r := t.Current()
	if r == nil {
		return
	}
	t.ChargeWaiting(r, t.loop.Now())
	r.Waiting = w
	if w == waits.WriteAdmission {
		r.Cause = cause
	}
}

// NameWait replaces the wait to which the session's current one will be charged.
func (t *Timer) NameWait(w waits.Wait) {
	if r := t.Current(); r != nil {
		r.Waiting = w
	}
}

// EndWait is called before the session's wait is cleared. A wait that the client has asked for, as with BLPOP, does not count.
func (t *Timer) EndWait(requested bool) {
	r := t.Current()
	if r == nil {
		return
	}
	now := t.loop.ReadClock()
	if requested {
		r.Restart(now)
		t.unblocked = now
		return
	}
	t.ChargeWaiting(r, now)
	r.Waiting = waits.CPU
}

// eachAwaiting calls visit for the responses that wait for a call: its own, and a later one whose commands cannot start.
func (t *Timer) eachAwaiting(seq uint64, visit func(r *waits.Response)) {
	own := t.queue.OfCall(seq)
	if own != nil {
		visit(own)
	}
	if r := t.Current(); r != nil && r != own && r.Waiting == waits.CPU {
		visit(r)
	}
}

// NameWaitOfCall is NameWait for the responses that wait for a call.
func (t *Timer) NameWaitOfCall(seq uint64, w waits.Wait) {
	t.eachAwaiting(seq, func(r *waits.Response) { r.Waiting = w })
}

// ChargeLeader is called when a forwarded call has its reply. requested is set if the client has asked the call to wait.
func (t *Timer) ChargeLeader(seq uint64, requested bool) {
	t.loop.turnStart()
	now := t.loop.Now()
	if !requested {
		t.eachAwaiting(seq, func(r *waits.Response) { r.Charge(waits.Leader, now) })
		return
	}
	t.unblocked = now
	all := t.queue.All()
	for i := range all {
		all[i].Restart(now)
	}
}

// ChargeWorker is called when a worker has finished a call, for which it has waited for the disk for the given time.
func (t *Timer) ChargeWorker(seq uint64, onDisk time.Duration) {
	now := t.loop.ReadClock()
	t.eachAwaiting(seq, func(r *waits.Response) {
		t.ChargeWaiting(r, now)
		r.Reassign(waits.CPU, waits.DiskRead, onDisk)
	})
}

// ChargeBatch is called for each call of a completed batch, with its execution time.
func (t *Timer) ChargeBatch(seq uint64, took time.Duration, c *waits.Commit) {
	r := t.queue.OfCall(seq)
	if r == nil {
		return
	}
	r.RanInLog += took
	if r.Charged < c.Ended {
		t.chargeCommit(r, c)
		t.ChargeStopped(c)
	}
}

// ChargeStopped charges a completed batch to a session that cannot start its commands, unless it waits for something else.
func (t *Timer) ChargeStopped(c *waits.Commit) {
	if r := t.Current(); r != nil && r.Waiting == waits.CPU {
		t.chargeCommit(r, c)
	}
}

func (t *Timer) chargeCommit(r *waits.Response, c *waits.Commit) {
	t.ChargeWaiting(r, c.Began)
	r.ChargeCommit(c)
}
