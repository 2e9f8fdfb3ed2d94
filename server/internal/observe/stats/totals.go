package stats

import (
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/raftfsm/reads"
	"github.com/larder-db/larder/server/transport"
)

// Fetched counts the replies of CACHE.FETCH by state.
type Fetched struct{ Fresh, Stale, Absent, Missing uint64 }

// Count counts a reply, given its first bytes.
func (f *Fetched) Count(reply []byte) {
	const at = len("*4\r\n+")
	if len(reply) <= at {
		return
	}
	switch reply[at] {
	case 'f':
		f.Fresh++
	case 's':
		f.Stale++
	case 'a':
		f.Absent++
	case 'm':
		f.Missing++
	}
}

func (f *Fetched) add(g Fetched) {
	f.Fresh += g.Fresh
	f.Stale += g.Stale
	f.Absent += g.Absent
	f.Missing += g.Missing
}

// Indexes into Totals.PerSecond: the counters whose rates INFO shows.
const (
	RatedCalls = iota
	RatedIn    // bytes
	RatedOut
	// event loop iterations
	RatedTurns
	RatedBusy    // nanoseconds
	RatedPeersIn // replication bytes, counted by the first loop
	RatedPeersOut
	rated // the number of counters
)

// rateSamples is the number of ticks over which rates are averaged.
const rateSamples = 16

// rateSampler is a ring of the counters' values at the most recent ticks.
type rateSampler struct {
	at     [rateSamples]time.Time
	counts [rateSamples][rated]uint64
	next   int
}

func (r *rateSampler) sample(now time.Time, counts [rated]uint64) {
	r.at[r.next], r.counts[r.next] = now, counts
	r.next = (r.next + 1) % rateSamples
}

// perSecond returns the rate of each counter between the oldest and the newest sample.
func (r *rateSampler) perSecond() (list [rated]float64) {
	newest := (r.next + rateSamples - 1) % rateSamples
	oldest := r.next
	if r.at[oldest].IsZero() {
		oldest = 0
	}
	span := r.at[newest].Sub(r.at[oldest])
	if span <= 0 {
		return list
	}
	for i, n := range r.counts[newest] {
		if was := r.counts[oldest][i]; n > was { // otherwise unchanged, or reset by CONFIG RESETSTAT
			list[i] = float64(n-was) / span.Seconds()
		}
	}
	return list
}

// CommandSums adds up the statistics of all commands.
type CommandSums struct {
	Calls      uint64
	WriteCalls uint64
	ReadCalls  uint64 // of commands that read keys and write none
	Restores   uint64 // calls of RESTORE
	Spent      time.Duration
}

// Totals holds the statistics that are summed over all event loops.
type Totals struct {
	Hits, Misses uint64
	Lookups      [keyspace.Databases]Lookups // by database
	LeaseReads   uint64
	ColdReads    uint64
	Reads        reads.Counts
	Fetched      Fetched
	CommandSums
	Forwarded uint64 // calls that count on the leaders instead
	PerSecond [rated]float64
	Traffic   transport.Traffic
	Clients   ClientTotals
	Responses ResponseTimes

	OtherReads, OtherWrites uint64 // socket reads and writes of all loops except the first
}

// ClientTotals counts clients by state, and their memory and subscriptions.
type ClientTotals struct {
	Sessions, Blocked, Timed int
	Forwarded                int            // clients of other nodes, which Sessions omits
	Subscribers              int            // connections with subscriptions
	Importers                int            // connections that import another server's data
	Memory                   int            // bytes
	Waiting                  map[string]int // waiting clients by the name of their wait
	Channels, Patterns       int            // with at least one subscriber
	ShardChannels            int
}

// AddTraffic adds the traffic of an event loop.
func (t *Totals) AddTraffic(b *transport.Traffic, isFirstLoop bool) {
	if !isFirstLoop {
		t.OtherReads += b.Reads
		t.OtherWrites += b.Writes
	}
	a := &t.Traffic
	a.In += b.In
	a.Out += b.Out
	a.Reads += b.Reads
	a.Writes += b.Writes
	a.Turns += b.Turns
	a.Busy += b.Busy
	a.LargestIn = max(a.LargestIn, b.LargestIn)
	a.LargestOut = max(a.LargestOut, b.LargestOut)
}

// Add adds the clients of an event loop.
func (c *ClientTotals) Add(d *ClientTotals) {
	c.Sessions += d.Sessions
	c.Forwarded += d.Forwarded
	c.Blocked += d.Blocked
	c.Timed += d.Timed
	c.Importers += d.Importers
	c.Subscribers += d.Subscribers
	c.Memory += d.Memory
	for name, n := range d.Waiting {
		c.CountWaiting(name, n)
	}
}

// CountWaiting adds n clients in the wait of the given name.
func (c *ClientTotals) CountWaiting(name string, n int) {
	if c.Waiting == nil {
		c.Waiting = map[string]int{}
	}
	c.Waiting[name] += n
}
