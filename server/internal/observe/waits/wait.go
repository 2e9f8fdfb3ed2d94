// Package waits accounts for the time of requests, and explains the slow ones. It does no I/O and reads no clock. All points in
// time are durations on one monotonic clock, and may be negative.
//
//	wait.go       the fixed list of waits
//	response.go   the time of one response, and a connection's queue of those
//	stages.go     the stopwatches of a shard, which divide the time of a batch
//	stats.go      histograms and totals
//	scheduling.go the runtime's scheduling latency
//	recorder.go   periods of slow responses; the limit on their entries in the slow log
//	ordinary.go   the usual time of round trips, which does not count as slow
//	culprits.go   the commands, clients and background tasks behind a period
//	throttling.go the pauses of a CPU limit, which any wait can hide
//	report.go     the text of LATENCY DOCTOR
//
// Invariants:
//
//   - Each instant of a response is charged to exactly one wait, so the waits add up to the response time.
//   - Only leaf locks are used, so everything can be read while a shard or an event loop is blocked.
//   - No value or password is kept: a Command has at most a key.
package waits

import "time"

// Wait is a part of a response time. Its name is part of the server's interface.
type Wait uint8

// The waits.
const (
	CPU            Wait = iota // for an event loop, a worker or a CPU; also all time that has no other explanation
	DiskRead                   // for cold data
	LogSync                    // for the write and the sync of this node's log
	Quorum                     // for followers to store an entry, or to confirm the leadership
	Leader                     // for another node that leads the shard, for an election, or for a migrating slot
	WriteAdmission             // at the write throttle, at a limit, or in a pause
	OtherCommand               // for the shard to apply the commands of other requests
	ClientOutput               // for the client to read earlier replies
	Execution                  // the request's own commands run
	Count                      // the number of waits
)

var waitNames = [Count]string{"cpu", "disk-read", "log-sync", "quorum", "leader", "write-admission", "other-command", "client-output", "execution"}

func (w Wait) String() string { return waitNames[w] }

// Times holds a duration for each wait.
type Times [Count]time.Duration

// Total returns the sum over all waits.
func (t *Times) Total() (sum time.Duration) {
	for _, d := range t {
		sum += d
	}
	return sum
}

// Longest returns the wait with the most time.
func (t *Times) Longest() (longest Wait) {
	for w, d := range t {
		if d > t[longest] {
			longest = Wait(w)
		}
	}
	return longest
}

// move reassigns up to d from one wait to another.
func (t *Times) move(from, to Wait, d time.Duration) {
	d = min(max(d, 0), t[from])
	t[from] -= d
	t[to] += d
}

// Class is the kind of a command. A response has the highest class among its commands.
type Class uint8

// The classes.
const (
	Other Class = iota // does not access data, and is not reported
	Read
	Write
	classes
)

func (c Class) String() string { return [classes]string{"other", "read", "write"}[c] }
