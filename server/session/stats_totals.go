package session

import (
	"slices"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/reads"
	"github.com/larder-db/larder/server/pubsub"
	"github.com/larder-db/larder/server/transport"
)

// loopMetrics holds a loop's counters other than command statistics and network traffic. Only the loop's goroutine uses
// it.
type loopMetrics struct {
	lookups    [keyspace.Databases]Lookups
	leaseReads uint64 // reads that a lease spared a leadership confirmation
	forwarded  uint64 // calls that a leader's session has counted
	reads      reads.Counts
	fetched    Fetched
	rates      rateSampler
	responses  ResponseTimes
}

// Fetched counts the replies of CACHE.FETCH by state.
type Fetched struct{ Fresh, Stale, Absent, Missing uint64 }

// count counts a reply, given its first bytes.
func (f *Fetched) count(reply []byte) {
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

// sampleRates records the loop's counters. It is called on each tick.
func (l *Loop) sampleRates() {
	t := l.transport.Traffic()
	now := [rated]uint64{RatedCalls: l.totalCalls(), RatedIn: t.In, RatedOut: t.Out, RatedTurns: t.Turns, RatedBusy: uint64(t.Busy)}
	if l.id == 0 {
		p := l.host.Node.Member.Traffic()
		now[RatedPeersIn], now[RatedPeersOut] = uint64(p.In), uint64(p.Out)
	}
	l.metrics.rates.sample(l.transport.Now(), now)
}

// Totals holds the statistics of one event loop, or the sum over all loops.
type Totals struct {
	Stats        []CommandStat
	Hits, Misses uint64
	Lookups      [keyspace.Databases]Lookups // by database
	LeaseReads   uint64
	Reads        reads.Counts
	Fetched      Fetched
	Calls        uint64
	Forwarded    uint64 // calls that count on the leaders instead
	PerSecond    [rated]float64
	Traffic      transport.Traffic
	Clients      clientTotals
	Responses    ResponseTimes

	OtherReads, OtherWrites uint64 // socket reads and writes of all loops except the first
}

// clientTotals counts clients by state, and their memory and subscriptions.
type clientTotals struct {
	Sessions, Blocked, Timed int
	Forwarded                int            // clients of other nodes, which Sessions omits
	Subscribers              int            // connections with subscriptions
	Importers                int            // connections that import another server's data
	Memory                   int            // bytes
	Waiting                  map[string]int // waiting clients by waitKind.name
	Channels, Patterns       int            // with at least one subscriber
	ShardChannels            int
}

// Totals returns the statistics summed over all loops, which the caller must not modify. It must not be called on a loop.
func (h *Host) Totals() Totals {
	t := Totals{Stats: make([]CommandStat, len(h.Table.Names))}
	c := &t.Clients
	c.Waiting = map[string]int{}
	c.Channels, c.Patterns, c.ShardChannels = h.Messages.Count(pubsub.Channel), h.Messages.Count(pubsub.Pattern), h.Messages.Count(pubsub.ShardChannel)
	for i, l := range Ask(h, (*Loop).Totals) {
		t.add(&l)
		if i > 0 {
			t.OtherReads += l.Traffic.Reads
			t.OtherWrites += l.Traffic.Writes
		}
	}
	h.observed.totals.Set(t)
	return t
}

func (t *Totals) add(l *Totals) {
	for i := range l.Stats {
		t.Stats[i].Add(&l.Stats[i])
		t.Calls += l.Stats[i].Calls
	}
	t.Hits += l.Hits
	t.Misses += l.Misses
	for db, n := range l.Lookups {
		t.Lookups[db].Hits += n.Hits
		t.Lookups[db].Misses += n.Misses
	}
	t.LeaseReads += l.LeaseReads
	t.Forwarded += l.Forwarded
	t.Reads.Add(l.Reads)
	t.Fetched.add(l.Fetched)
	t.Responses.add(&l.Responses)
	for i := range t.PerSecond {
		t.PerSecond[i] += l.PerSecond[i]
	}
	a, b := &t.Traffic, &l.Traffic
	a.In += b.In
	a.Out += b.Out
	a.Reads += b.Reads
	a.Writes += b.Writes
	a.Turns += b.Turns
	a.Busy += b.Busy
	a.LargestIn = max(a.LargestIn, b.LargestIn)
	a.LargestOut = max(a.LargestOut, b.LargestOut)
	c, d := &t.Clients, &l.Clients
	c.Sessions += d.Sessions
	c.Forwarded += d.Forwarded
	c.Blocked += d.Blocked
	c.Timed += d.Timed
	c.Importers += d.Importers
	c.Subscribers += d.Subscribers
	c.Memory += d.Memory
	for name, n := range d.Waiting {
		c.Waiting[name] += n
	}
}

// Totals returns the loop's statistics. It must run on the loop.
func (l *Loop) Totals() Totals {
	t := Totals{
		Stats: slices.Clone(l.stats), Lookups: l.metrics.lookups, Fetched: l.metrics.fetched, Forwarded: l.metrics.forwarded,
		LeaseReads: l.metrics.leaseReads, Reads: l.metrics.reads, PerSecond: l.metrics.rates.perSecond(), Traffic: l.transport.Traffic(), Responses: l.metrics.responses,
	}
	for _, n := range t.Lookups {
		t.Hits, t.Misses = t.Hits+n.Hits, t.Misses+n.Misses
	}
	c := &t.Clients
	for client := range l.Clients() {
		if client.s.origin == nil {
			c.Sessions++
		} else {
			c.Forwarded++
		}
	}
	c.Waiting = map[string]int{}
	for _, s := range l.sessions {
		if kind := s.waits.reportedKind(); kind != nil {
			c.Waiting[kind.name]++
			if kind.blocked {
				c.Blocked++
			}
		}
		if !s.waits.until.IsZero() {
			c.Timed++
		}
		if s.subscribed.Any() && !s.subscribed.Node {
			c.Subscribers++
		}
		if s.client.ImportSource {
			c.Importers++
		}
		m := s.memory()
		c.Memory += m.total()
		t.Traffic.LargestIn = max(t.Traffic.LargestIn, m.unparsed+m.waiting)
		t.Traffic.LargestOut = max(t.Traffic.LargestOut, m.replies)
	}
	return t
}

// totalCalls returns the number of commands that the loop has run.
func (l *Loop) totalCalls() (n uint64) {
	for i := range l.stats {
		n += l.stats[i].Calls
	}
	return n
}

// ResetStats clears the loop's statistics. It must run on the loop.
func (l *Loop) ResetStats() {
	clear(l.stats)
	l.flushUsage()
	l.metrics = loopMetrics{}
	l.timing.meter.Reset()
	l.transport.ResetTraffic()
}
