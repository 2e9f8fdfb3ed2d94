package session

import (
	"math/bits"
	"time"
)

// A response time is the latency that a client sees, apart from the network: from the event loop iteration that reads a request or a
// pipeline until its last reply is ready. It includes waiting for other clients, the log, the disk and the admission of writes.
// Blocking commands such as BLPOP and WAIT are left out. Forwarded commands are timed by both nodes. A session times one request
// at a time, so input that arrives during that request is not timed.

// ResponseTimes is a histogram with the buckets of CommandStat, extended to half an hour.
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

// responseTimer is the state of the request that a session is timing.
type responseTimer struct {
	began    time.Time // zero if no request is being timed
	commands uint64    // commandCount when the request arrived
	started  bool      // all its commands have been started
	calls    uint64    // if started, the number of calls that must have finished
}

// startResponseTimer is called when input arrives.
func (s *session) startResponseTimer() {
	if s.response.began.IsZero() {
		s.response = responseTimer{began: s.loop.transport.Now(), commands: s.commandCount}
	}
}

// advanceResponseTimer is called after the session has run commands. waiting reports whether it could not start or finish all of them.
func (s *session) advanceResponseTimer(waiting bool) {
	t := &s.response
	if t.began.IsZero() {
		return
	}
	kind := s.waits.reportedKind()
	if kind != nil && kind.blocked && kind != forPause || !waiting && s.commandCount == t.commands {
		*t = responseTimer{}
		return
	}
	if !t.started && !waiting {
		t.started, t.calls = true, s.issued
	}
	s.stopResponseTimer()
}

// stopResponseTimer records the response time if the last reply of the timed request is ready.
func (s *session) stopResponseTimer() {
	if t := &s.response; t.started && s.finished >= t.calls {
		took := time.Since(t.began)
		s.loop.metrics.responses.record(took)
		if len(s.upstreams) == 0 { // this node's background work does not delay the leader
			s.host.Node.Internal().NoteResponse(s.loop.id, took)
		}
		*t = responseTimer{}
	}
}
