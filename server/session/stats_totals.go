package session

import (
	"time"

	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/internal/pubsub"
)

// sampleRates records the loop's counters. It is called on each tick.
func (l *Loop) sampleRates() {
	t := l.transport.Traffic()
	now := stats.Rated{stats.RatedIn: t.In, stats.RatedOut: t.Out, stats.RatedTurns: t.Turns, stats.RatedBusy: uint64(t.Busy)}
	if l.id == 0 {
		p := l.host.Node.Member.Traffic()
		now[stats.RatedPeersIn], now[stats.RatedPeersOut] = uint64(p.In), uint64(p.Out)
	}
	l.metrics.SampleRates(l.transport.Now(), now)
}

// Totals returns the statistics summed over all loops, which the caller must not modify. It must not be called on a loop.
func (h *Host) Totals() (t stats.Totals) {
	Ask(h, func(l *Loop) struct{} { // one loop at a time
		l.addTotals(&t)
		return struct{}{}
	})
	h.completeTotals(&t)
	return t
}

// TryTotals sets t to the result of Host.Totals, and reports whether that was possible without a wait.
func (c Client) TryTotals(t *stats.Totals) bool {
	*t = stats.Totals{}
	if !c.s.loop.visitAll(func(l *Loop) { l.addTotals(t) }) {
		return false
	}
	if c.s.req.tally == stats.Untallied { // the running command is counted after its handler, which a worker would see
		t.Calls++
	}
	c.s.host.completeTotals(t)
	return true
}

// completeTotals adds what belongs to no loop, and keeps the result for ObservedTotals.
func (h *Host) completeTotals(t *stats.Totals) {
	c := &t.Clients
	c.Channels, c.Patterns, c.ShardChannels = h.Messages.Count(pubsub.Channel), h.Messages.Count(pubsub.Pattern), h.Messages.Count(pubsub.ShardChannel)
	h.observed.totals.Set(t)
}

// addTotals adds the loop's statistics to t. It must run on the loop.
func (l *Loop) addTotals(t *stats.Totals) {
	l.metrics.AddTo(t)
	l.host.Table.addSums(&t.CommandSums, &l.metrics)
	t.Responses.Add(new(l.timing.Sampled()))

	census, traffic := l.recentCensus(), l.transport.Traffic()
	traffic.LargestIn, traffic.LargestOut = max(traffic.LargestIn, census.largestIn), max(traffic.LargestOut, census.largestOut)
	t.AddTraffic(&traffic, l.id == 0)

	clients := census.ClientTotals
	clients.Sessions = max(clients.Sessions+len(l.sessions)-census.sessions, 0)
	t.Clients.Add(&clients)
}

// clientCensus is the result of a walk over a loop's sessions.
type clientCensus struct {
	stats.ClientTotals
	largestIn, largestOut int
	sessions              int
	takenAt               time.Time
}

// A loop with more than maxFreshCensus sessions reuses its census for maxCensusAge, so that INFO does not cost more with each idle client.
const (
	maxFreshCensus = 256
	maxCensusAge   = 100 * time.Millisecond
)

func (l *Loop) recentCensus() *clientCensus {
	if l.census == nil || min(l.census.sessions, len(l.sessions)) <= maxFreshCensus || time.Since(l.census.takenAt) > maxCensusAge {
		l.census = l.takeCensus()
	}
	return l.census
}

func (l *Loop) takeCensus() *clientCensus {
	c := &clientCensus{sessions: len(l.sessions), takenAt: time.Now()}
	for client := range l.Clients() {
		if client.s.origin == nil {
			c.Sessions++
		} else {
			c.Forwarded++
		}
	}
	for _, s := range l.sessions {
		if kind := s.waits.reportedKind(); kind != nil {
			c.CountWaiting(kind.name, 1)
			if kind.blocked {
				c.Blocked++
			}
		}
		if s.waits.hasTimeout {
			c.Timed++
		}
		if s.listener.Any() && !s.listener.Node {
			c.Subscribers++
		}
		if s.client.ImportSource {
			c.Importers++
		}
		m := s.memory()
		c.Memory += m.Total()
		c.largestIn, c.largestOut = max(c.largestIn, m.Unparsed+m.Waiting), max(c.largestOut, m.Replies)
	}
	return c
}

// TimedCommands returns those of the commands with the given IDs that the loop has timed. It must run on the loop.
func (l *Loop) TimedCommands(ids []int) map[int]*stats.CommandStat {
	found := map[int]*stats.CommandStat{}
	for _, id := range ids {
		if c := &l.metrics.Commands[id]; c.Timed() > 0 {
			found[id] = new(*c)
		}
	}
	return found
}

// commandStats returns the statistics of each command, summed over all loops and indexed by Entry.ID. It must not be called on a loop.
func (h *Host) commandStats() []stats.CommandStat {
	sums := make([]stats.CommandStat, len(h.Table.Names))
	Ask(h, func(l *Loop) struct{} { // one loop at a time
		for id := range sums {
			sums[id].Add(&l.metrics.Commands[id])
		}
		return struct{}{}
	})
	return sums
}

// ResetStats clears the loop's statistics. It must run on the loop.
func (l *Loop) ResetStats() {
	l.flushUsage()
	l.metrics.Reset()
	l.timing.ResetStats()
	l.transport.ResetTraffic()
}

// repeatsLocalCommand reports whether a command of a forwarded session repeats one that the client's node has run and counted.
func repeatsLocalCommand(e *Entry) bool {
	return e.Name == "multi" || e.Name == "unwatch" || e.Name == "select" || e.Name == "hello"
}
