package session

import (
	"math/bits"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/internal/waits"
	"github.com/larder-db/larder/server/node"
)

// A response time is the latency that a client sees, apart from the network: from the arrival of a request or of a part of a
// pipeline until its last reply is ready. This file opens and closes responses, stats_waits.go divides their time among the waits,
// and stats_diagnosis.go reports the slow ones.

// ResponseTimes is a histogram with the buckets of CommandStat, extended to half an hour. It samples one response of each session
// at a time, of any class, and includes forwarded clients.
type ResponseTimes [32]uint64

// Percentile estimates a percentile of the response times. It returns 0 if there are none.
func (r *ResponseTimes) Percentile(percent float64) time.Duration {
	d, _ := histogramPercentile(r[:], percent)
	return d
}

func (r *ResponseTimes) record(d time.Duration) {
	r[min(max(bits.Len64(uint64(max(d, 0)))-firstBucketShift, 0), len(r)-1)]++
}

func (r *ResponseTimes) add(other *ResponseTimes) {
	for i, n := range other {
		r[i] += n
	}
}

// sessionTiming is a session's state for response times.
type sessionTiming struct {
	responses  waits.Queue
	answeredAt time.Duration // the end of the latest response
	sampledAt  time.Duration // the end of the latest one in ResponseTimes
	unblocked  time.Duration // the end of the latest wait that the client has asked for
	pausedFor  waits.Wait    // the longest wait of the latest response during which reading was paused
	throttled  bool          // the client's unread replies have stopped the session
	paced      bool          // a read has run as a task since the latest sample
	load       sessionLoad
}

// loopTiming is a loop's state for response times.
type loopTiming struct {
	meter *waits.Meter
	clock time.Duration // see Loop.now
	load  loopLoad

	limits waits.Thresholds
	config *config.Values // from which limits was derived
}

// now returns the latest time that the loop knows without reading the clock. Each event that resumes a session brings it up to date.
func (l *Loop) now() time.Duration { return max(l.timing.clock, l.lastLap) }

// readClock updates and returns now.
func (l *Loop) readClock() time.Duration {
	l.timing.clock = node.Monotonic()
	return l.timing.clock
}

// turnStart returns the time at which the current iteration began, and advances now to it.
func (l *Loop) turnStart() time.Duration {
	start := process.UptimeAt(l.transport.Now())
	l.timing.clock = max(l.timing.clock, start)
	return start
}

// classOf returns the class of a command with the given flags.
func classOf(flags command.Flags) waits.Class {
	switch {
	case flags&(command.Write|command.MayReplicate) != 0:
		return waits.Write
	case flags&command.ReadOnly != 0:
		return waits.Read
	}
	return waits.Other
}

// openResponse is called when input arrives.
func (s *session) openResponse() {
	t, seen := &s.timing, s.loop.turnStart()
	if t.responses.Current() != nil {
		return
	}
	if s.inputs == 1 {
		never := seen - time.Hour
		t.answeredAt, t.sampledAt, t.unblocked = never, never, never
	}
	paused, least, most := s.conn.InputDelay()
	r := t.responses.Open(min(max(seen-paused-least, t.unblocked), seen))
	r.Seen = seen
	switch {
	case paused > 0:
		r.Paused, r.SocketWait = seen-r.Arrived, t.pausedFor
		r.Charge(t.pausedFor, seen)
	case most > 0:
		earliest := max(seen-most, t.answeredAt) // most clients send a pipeline only after their previous replies
		r.Unseen = max(r.Arrived-earliest, 0)
		if s.timeInLongEntries(waits.CPU, earliest, r.Arrived) > r.Unseen/2 {
			r.SocketWait = waits.OtherCommand
		}
		s.chargeWaiting(r, seen)
	}
}

// addToResponse adds a request that starts to the current response, and logs it if it is large.
func (s *session) addToResponse(req *request) {
	bytes := 0
	for _, a := range req.args {
		bytes += len(a)
	}
	if least := s.host.Config.Load().LargeRequestBytes; least >= 0 && int64(bytes+maxArgOverhead*(len(req.args)+1)) >= least {
		s.logIfLarge(req)
	}
	r := s.timing.responses.Current()
	if r == nil {
		return
	}
	r.Load.Add(waits.Load{Commands: 1, Bytes: int64(bytes)})
	switch {
	case req.entry == nil:
	case s.multi == nil:
		r.Class = max(r.Class, classOf(req.entry.Row.Flags))
	case req.isExec():
		r.Class = max(r.Class, classOf(s.multi.Flags))
	}
}

// suspendResponses is called after the session has run commands. stopped reports whether it cannot start further ones.
func (s *session) suspendResponses(stopped bool) {
	t := &s.timing
	t.throttled = s.replies.IsThrottled()
	if r := t.responses.Current(); r != nil && !stopped {
		if s.readPaused {
			times := r.Times()
			t.pausedFor = times.Longest()
		}
		s.countLoad(r)
		t.responses.Seal(s.replies.Issued())
	}
	s.closeResponses()
}

// closeResponses records the responses whose last reply is ready.
func (s *session) closeResponses() {
	t, l := &s.timing, s.loop
	predecessor := waits.CPU
	for r := t.responses.Ended(s.replies.Finished()); r != nil; r = t.responses.Ended(s.replies.Finished()) {
		if predecessor != waits.CPU { // its replies have waited for that one's
			r.Waiting = predecessor
		}
		s.chargeWaiting(r, l.now())
		times := r.Times()
		if !r.Blocked {
			s.recordResponse(r, &times)
		}
		if len(t.responses.All()) > 1 {
			predecessor = times.Longest()
		}
		t.answeredAt = r.Charged
		t.responses.Pop()
	}
}

// recordResponse adds a finished response to the statistics.
func (s *session) recordResponse(r *waits.Response, times *waits.Times) {
	t, l := &s.timing, s.loop
	if r.Seen >= t.sampledAt {
		t.sampledAt = min(r.Charged, l.turnStart())
		took := r.Charged - r.Seen
		l.metrics.responses.record(took)
		if !t.paced { // a task must not be throttled for its own sake
			local := took - times[waits.Leader] // this node's tasks do not delay the leader
			s.host.Node.Internal().Scheduler().NoteResponse(l.id, local)
		}
		t.paced = false
	}
	if r.Class == waits.Other {
		return
	}
	if remote := times.Remote(); remote > 0 {
		l.timing.load.activity.Classes[r.Class].Remote = remote
	}
	if s.origin == nil {
		l.timing.meter.Record(r, times)
	} else {
		l.timing.meter.RecordForwarded(times)
	}
}
