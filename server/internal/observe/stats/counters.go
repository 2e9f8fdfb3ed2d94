// Package stats holds the counters behind INFO and the metrics.
//
// Invariants:
//
//   - Each event loop has its own Counters, so a command writes to no shared memory. Only errors are counted under a lock.
//   - A command counts on the node that runs it, so that the sum over all nodes has it once. The client's node counts a forwarded
//     call only if no leader's session does: if it has split the call, sent it to itself, or failed it.
//   - A count is never taken back, except by a reset of all.
package stats

import (
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/raftfsm/reads"
)

// Counters holds the statistics of an event loop. Only the loop's goroutine may use it.
type Counters struct {
	Commands   []CommandStat // indexed by the IDs of commands; only the methods may change Calls
	LeaseReads uint64        // reads that a lease spared a leadership confirmation
	ColdReads  uint64        // read commands that have waited for the disk
	Reads      reads.Counts
	Fetched    Fetched

	called    []int  // the IDs of the commands with calls
	forwarded uint64 // calls that a leader's session has counted
	lookups   [keyspace.Databases]Lookups
	rates     rateSampler
}

// AddCall counts a call of a command.
func (c *Counters) AddCall(id int) {
	s := &c.Commands[id]
	if s.Calls == 0 {
		c.called = append(c.called, id)
	}
	s.Calls++
}

// AddStat adds the statistics of several calls of a command.
func (c *Counters) AddStat(id int, more *CommandStat) {
	s := &c.Commands[id]
	if s.Calls == 0 && more.Calls > 0 {
		c.called = append(c.called, id)
	}
	s.Add(more)
}

// Called returns the IDs of the commands that have calls, which are usually few. The caller must not modify the list.
func (c *Counters) Called() []int { return c.called }

// Tally records which session counts a call and its error.
type Tally uint8

// The states of a Tally.
const (
	Untallied        Tally = iota // CountCall counts the call
	TallyDeferred                 // the request has been forwarded, so CountForwarded decides
	TalliedHere                   // the call is counted, and its error will be
	TalliedElsewhere              // by the leader's session, or for a part by the session that has split the command
)

// CountCall counts a request that has passed the gate, unless it has been counted or forwarded.
func (c *Counters) CountCall(id int, t *Tally) {
	if *t == Untallied {
		*t = TalliedHere
		c.AddCall(id)
	}
}

// CountForwarded counts a forwarded call that is about to finish.
func (c *Counters) CountForwarded(id int, t *Tally, leaderCounts bool) {
	switch {
	case leaderCounts:
		*t = TalliedElsewhere
		c.forwarded++
	case *t != TalliedHere:
		*t = TalliedHere
		c.AddCall(id)
	}
}

// Lookups counts the keys that reads have found and have not found.
type Lookups struct{ Hits, Misses uint64 }

// CountLookups counts the keys that a command has found and has not found in a database.
func (c *Counters) CountLookups(db int, hits, misses int32) {
	n := &c.lookups[db]
	n.Hits += uint64(hits)
	n.Misses += uint64(misses)
}

// Rated holds the values of the counters whose rates INFO shows.
type Rated = [rated]uint64

// SampleRates records the counters at a tick. It sets the element RatedCalls itself.
func (c *Counters) SampleRates(now time.Time, counts Rated) {
	counts[RatedCalls] = 0
	for _, id := range c.called {
		counts[RatedCalls] += c.Commands[id].Calls
	}
	c.rates.sample(now, counts)
}

// AddTo adds the counters to t. It leaves the commands, the traffic, the clients and the response times to the caller.
func (c *Counters) AddTo(t *Totals) {
	for db, n := range &c.lookups {
		if n != (Lookups{}) {
			t.Lookups[db].Hits += n.Hits
			t.Lookups[db].Misses += n.Misses
			t.Hits += n.Hits
			t.Misses += n.Misses
		}
	}
	t.ColdReads += c.ColdReads
	t.LeaseReads += c.LeaseReads
	t.Forwarded += c.forwarded
	t.Reads.Add(c.Reads)
	t.Fetched.add(c.Fetched)
	for i, rate := range c.rates.perSecond() {
		t.PerSecond[i] += rate
	}
}

// Reset clears the counters.
func (c *Counters) Reset() {
	clear(c.Commands)
	*c = Counters{Commands: c.Commands}
}
