package session

import (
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
	t := stats.Totals{Stats: make([]stats.CommandStat, len(h.Table.Names))}
	c := &t.Clients
	c.Channels, c.Patterns, c.ShardChannels = h.Messages.Count(pubsub.Channel), h.Messages.Count(pubsub.Pattern), h.Messages.Count(pubsub.ShardChannel)
	for i, l := range Ask(h, (*Loop).Totals) {
		t.Add(&l)
		if i > 0 {
			t.OtherReads += l.Traffic.Reads
			t.OtherWrites += l.Traffic.Writes
		}
	}
	h.observed.totals.Set(t)
	return t
}

// Totals returns the loop's statistics. It must run on the loop.
func (l *Loop) Totals() stats.Totals {
	t := l.metrics.Totals()
	t.Traffic, t.Responses = l.transport.Traffic(), l.timing.Sampled()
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
		t.Traffic.LargestIn = max(t.Traffic.LargestIn, m.Unparsed+m.Waiting)
		t.Traffic.LargestOut = max(t.Traffic.LargestOut, m.Replies)
	}
	return t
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
