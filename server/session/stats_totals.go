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
func (h *Host) Totals() stats.Totals {
	t := h.sumTotals(Ask(h, (*Loop).totals))
	h.observed.totals.Set(t)
	return t
}

// tryTotals returns the statistics of Totals if it can borrow all loops.
func (h *Host) tryTotals() (t stats.Totals, ok bool) {
	parts, ok := peek(h, nil, (*Loop).totals)
	if !ok {
		return t, false
	}
	return h.sumTotals(parts), true
}

func (h *Host) sumTotals(loops []*stats.Totals) (t stats.Totals) {
	c := &t.Clients
	c.Channels, c.Patterns, c.ShardChannels = h.Messages.Count(pubsub.Channel), h.Messages.Count(pubsub.Pattern), h.Messages.Count(pubsub.ShardChannel)
	for i, l := range loops {
		if l == nil { // the loop has stopped
			continue
		}
		t.Add(l)
		if i > 0 {
			t.OtherReads += l.Traffic.Reads
			t.OtherWrites += l.Traffic.Writes
		}
	}
	return t
}

// totals returns the loop's statistics. It must run on the loop.
func (l *Loop) totals() *stats.Totals {
	t, census := l.metrics.Totals(), l.recentCensus()
	t.CommandSums, t.Traffic, t.Responses = l.host.Table.sum(l.metrics.Commands), l.transport.Traffic(), l.timing.Sampled()
	t.Clients = census.ClientTotals
	t.Clients.Sessions = max(t.Clients.Sessions+len(l.sessions)-census.sessions, 0)
	t.Traffic.LargestIn, t.Traffic.LargestOut = max(t.Traffic.LargestIn, census.largestIn), max(t.Traffic.LargestOut, census.largestOut)
	return t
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
	c.Waiting = map[string]int{}
	for _, s := range l.sessions {
		if kind := s.waits.reportedKind(); kind != nil {
			c.Waiting[kind.name]++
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
