package session

import (
	"slices"
	"strconv"
	"time"

	"github.com/larder-db/larder/server/pubsub"
	"github.com/larder-db/larder/server/transport"
)

// loopFigures is what a loop counts beside its commands' statistics and its connections' traffic. It belongs to the loop's
// goroutine.
type loopFigures struct {
	hits, misses uint64 // keys that reads looked up: that were there, and that were not
	fetched      Fetched
	rates        rates
}

// Fetched is how many answers of CACHE.FETCH there were of each state.
type Fetched struct{ Fresh, Stale, Absent, Missing uint64 }

// count counts a reply.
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

// Counters of a loop whose rates INFO shows.
const (
	RatedCalls = iota
	RatedIn    // bytes
	RatedOut
	RatedTurns
	RatedBusy    // nanoseconds
	RatedPeersIn // bytes of replication, which the first loop counts
	RatedPeersOut
	rated
)

// rateSamples is over how many ticks rates are taken.
const rateSamples = 16

// rates remembers how much there was at the last ticks.
type rates struct {
	at     [rateSamples]time.Time
	counts [rateSamples][rated]uint64
	next   int
}

func (r *rates) sample(now time.Time, counts [rated]uint64) {
	r.at[r.next], r.counts[r.next] = now, counts
	r.next = (r.next + 1) % rateSamples
}

// perSecond is the rates between the oldest sample and the newest.
func (r *rates) perSecond() (list [rated]float64) {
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
		if was := r.counts[oldest][i]; n > was { // else nothing came, or CONFIG RESETSTAT did
			list[i] = float64(n-was) / span.Seconds()
		}
	}
	return list
}

// sampleRates is called at each tick.
func (l *Loop) sampleRates() {
	t := l.transport.Traffic()
	now := [rated]uint64{RatedCalls: l.calls(), RatedIn: t.In, RatedOut: t.Out, RatedTurns: t.Turns, RatedBusy: uint64(t.Busy)}
	if l.id == 0 {
		p := l.host.Node.Member.Traffic()
		now[RatedPeersIn], now[RatedPeersOut] = uint64(p.In), uint64(p.Out)
	}
	l.figures.rates.sample(l.transport.Now(), now)
}

// Totals is what all loops counted together.
type Totals struct {
	Stats        []CommandStat
	Hits, Misses uint64
	Fetched      Fetched
	Calls        uint64
	PerSecond    [rated]float64
	Traffic      transport.Traffic
	Clients      clientTotals

	OtherReads, OtherWrites uint64 // of all loops but for the first
}

// clientTotals is what clients take up and wait for.
type clientTotals struct {
	Sessions, Blocked, Timed int
	Subscribers              int            // connections with subscriptions
	Importers                int            // connections that import another server's data
	Memory                   int            // bytes
	Waiting                  map[string]int // for what, by name
	Channels, Patterns       int            // that have subscribers
	ShardChannels            int
}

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
	return t
}

func (t *Totals) add(l *Totals) {
	for i := range l.Stats {
		t.Stats[i].Add(&l.Stats[i])
		t.Calls += l.Stats[i].Calls
	}
	t.Hits += l.Hits
	t.Misses += l.Misses
	t.Fetched.add(l.Fetched)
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
	c.Blocked += d.Blocked
	c.Timed += d.Timed
	c.Importers += d.Importers
	c.Subscribers += d.Subscribers
	c.Memory += d.Memory
	for name, n := range d.Waiting {
		c.Waiting[name] += n
	}
}

// Totals is what INFO shows of a loop. It runs on the loop.
func (l *Loop) Totals() Totals {
	t := Totals{
		Stats: slices.Clone(l.stats), Hits: l.figures.hits, Misses: l.figures.misses, Fetched: l.figures.fetched,
		PerSecond: l.figures.rates.perSecond(), Traffic: l.transport.Traffic(),
	}
	c := &t.Clients
	c.Sessions, c.Waiting = len(l.sessions), map[string]int{}
	for _, s := range l.sessions {
		if kind := s.waits.shown(); kind != nil {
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
		c.Memory += m.all()
		t.Traffic.LargestIn = max(t.Traffic.LargestIn, m.unparsed+m.waiting)
		t.Traffic.LargestOut = max(t.Traffic.LargestOut, m.replies)
	}
	return t
}

// calls is how many commands the loop has taken.
func (l *Loop) calls() (n uint64) {
	for i := range l.stats {
		n += l.stats[i].Calls
	}
	return n
}

// countLookups counts keys that reads have looked up.
func (l *Loop) countLookups(hits, misses int) {
	l.figures.hits += uint64(hits)
	l.figures.misses += uint64(misses)
}

// integerReply is the number in an integer reply, 0 if it is another.
func integerReply(reply []byte) int64 {
	if len(reply) < 4 || reply[0] != ':' {
		return 0
	}
	n, err := strconv.ParseInt(string(reply[1:len(reply)-2]), 10, 64)
	if err != nil {
		return 0
	}
	return n
}

// ResetStats forgets what the loop has counted. It runs on the loop.
func (l *Loop) ResetStats() {
	clear(l.stats)
	l.figures = loopFigures{}
	l.transport.ResetTraffic()
}
