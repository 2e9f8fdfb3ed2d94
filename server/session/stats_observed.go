package session

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/observe/hotkeys"
	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/resp"
)

// observedStats has the statistics that INFO and the metrics need from all event loops. A loop may be waiting for a shard.
type observedStats struct {
	totals     background.Published[stats.Totals]
	commands   background.Published[[]stats.CommandStat]
	hotKeys    background.Published[[]hotkeys.Window]
	usageFlush background.Published[[]struct{}] // its results are in the accounts
}

func (o *observedStats) init(h *Host) {
	busy := func() bool { return h.Node.HasBusyShard() }
	o.totals.Init(h.Totals, busy)
	o.commands.Init(h.commandStats, busy)
	o.usageFlush.Init(h.flushUsage, busy)
	o.hotKeys.Init(func() []hotkeys.Window { return Ask(h, (*Loop).HotKeysWindow) }, busy)
}

func (o *observedStats) close() {
	o.totals.Close()
	o.commands.Close()
	o.usageFlush.Close()
	o.hotKeys.Close()
}

// ObservedTotals is like Totals, but returns the last result instead of waiting for a busy shard.
func (h *Host) ObservedTotals() stats.Totals { return h.observed.totals.Get() }

// Lookups implements node.Sessions.
func (d nodeSessions) Lookups() (hits, misses [keyspace.Databases]uint64) {
	for db, n := range d[0].host.ObservedTotals().Lookups {
		hits[db], misses[db] = n.Hits, n.Misses
	}
	return hits, misses
}

// ObservedCommands returns the statistics of each command by Entry.ID, which the caller must not modify. While a shard is busy, it
// returns the last result, which may be empty.
func (h *Host) ObservedCommands() []stats.CommandStat { return h.observed.commands.Get() }

// ObservedHotKeys returns the last window of key counts of each loop, without waiting for a busy shard.
func (h *Host) ObservedHotKeys() []hotkeys.Window { return h.observed.hotKeys.Get() }

// Observe is like Slowly for a command that reports the server's state. Its workers are never occupied by reads of a busy shard.
func (c Client) Observe(args [][]byte, do func(args [][]byte, w *resp.Writer)) {
	c.s.replyFromPool(c.s.host.Workers.Observers, nil, args, do, new([]logPosition))
}

// ObserveBriefly is Observe for a report that usually takes microseconds, and waits for no loop; see TryTotals.
func (c Client) ObserveBriefly(args [][]byte, do func(args [][]byte, w *resp.Writer)) {
	c.s.replyBriefly(args, do)
}
