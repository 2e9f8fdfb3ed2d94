package raftfsm

import (
	"math"
	"time"
)

// commitLatency samples the time from when an entry is in the leader's log until it reaches the FSM, one round at a
// time. For a sole voter that time is near zero; otherwise the network and the followers' disks determine it.
type commitLatency struct {
	submitted, inLog, committed uint64 // cumulative numbers of entries

	lastStoredAt time.Duration // when the latest round reached the leader's log
	sampleEnd    uint64        // value of submitted at the end of the sampled round; 0 if there is none
	sampleStart  time.Duration // when the sampled round reached the leader's log, or notStored
	minLatency   time.Duration // over recent samples: CPU load slows some rounds, but distance slows all
	windowMin    time.Duration // minimum in the current window of samples
	// number of samples in the current window
	windowSamples int
}

const (
	// minPipelineLatency is the minimum commit latency at which rounds are pipelined. With nearby followers some rounds
	// are faster than this even when all CPUs are busy.
	minPipelineLatency = 1500 * time.Microsecond
	// maxRounds is the approximate number of pipelined rounds in flight.
	maxRounds = 4
	// minLatency is first set after firstWindow samples. It can rise only at the end of each later window of
	// sampleWindow samples.
	firstWindow, sampleWindow = 64, 1024
	notStored                 = time.Duration(math.MinInt64)
)

// noteSubmitted counts a round of n entries, and samples it unless another round is being sampled.
func (l *commitLatency) noteSubmitted(n int) {
	if l.submitted += uint64(n); l.sampleEnd == 0 {
		l.sampleEnd, l.sampleStart = l.submitted, notStored
	}
}

// noteStored counts n entries that reached the leader's log. The sample starts once the whole sampled round has.
func (l *commitLatency) noteStored(n int, now time.Duration) {
	l.lastStoredAt = now
	if l.inLog = min(l.inLog+uint64(n), l.submitted); l.sampleEnd != 0 && l.sampleStart == notStored && l.inLog >= l.sampleEnd {
		l.sampleStart = now
	}
}

// noteCommitted counts n entries that reached the FSM. Once the whole sampled round has, it updates minLatency.
func (l *commitLatency) noteCommitted(n int, now time.Duration) {
	if l.committed = min(l.committed+uint64(n), l.submitted); l.sampleEnd == 0 || l.committed < l.sampleEnd || l.sampleStart == notStored {
		return
	}
	l.sampleEnd = 0
	if l.windowSamples == 0 {
		l.windowMin = math.MaxInt64
	}
	l.windowMin = min(l.windowMin, now-l.sampleStart)
	l.minLatency = min(l.minLatency, l.windowMin)
	if l.windowSamples++; l.windowSamples == sampleWindow || l.windowSamples == firstWindow && l.minLatency == 0 {
		l.minLatency, l.windowSamples = l.windowMin, 0
	}
}

// reset abandons the current sample, because Raft may never deliver the entries in flight to the FSM.
func (l *commitLatency) reset() { l.inLog, l.committed, l.sampleEnd = l.submitted, l.submitted, 0 }

// interval returns the minimum time between storing a round and starting the next when rounds are pipelined.
func (l *commitLatency) interval() time.Duration { return l.minLatency / maxRounds }

// allowsNext reports whether another round may start while the latest one is in flight.
func (l *commitLatency) allowsNext(now time.Duration) bool {
	return l.minLatency >= minPipelineLatency && now-l.lastStoredAt >= l.interval()
}
