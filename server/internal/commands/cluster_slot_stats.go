package commands

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/slotstats"
	"github.com/larder-db/larder/server/internal/clustering/membership"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// slotStat has the metrics of one slot.
type slotStat struct {
	slot        uint16
	keys, bytes int64
	usage       slotstats.Usage
}

// slotMetric is a field in the reply of CLUSTER SLOT-STATS.
type slotMetric struct {
	name  string
	needs slotstats.Metrics
	of    func(*slotStat) int64
}

var slotMetrics = []slotMetric{
	{"key-count", 0, func(s *slotStat) int64 { return s.keys }},
	{"memory-bytes", slotstats.Memory, func(s *slotStat) int64 { return s.bytes }},
	{"cpu-usec", slotstats.CPU, func(s *slotStat) int64 { return s.usage.CPU.Microseconds() }},
	{"network-bytes-in", slotstats.Network, func(s *slotStat) int64 { return s.usage.BytesIn }},
	{"network-bytes-out", slotstats.Network, func(s *slotStat) int64 { return s.usage.BytesOut }},
}

// slotStatsQuery has the arguments of CLUSTER SLOT-STATS.
type slotStatsQuery struct {
	metrics     []slotMetric // those that are enabled
	first, last uint16
	orderBy     *slotMetric // nil: by slot
	ascending   bool
	limit       int
}

// clusterSlotStats implements CLUSTER SLOT-STATS.
func clusterSlotStats(c session.Client, args [][]byte, w *resp.Writer) {
	h := c.Host()
	enabled := h.Config.Load().SlotStats
	q := slotStatsQuery{last: slotstats.Slots - 1, limit: slotstats.Slots}
	q.metrics = slices.DeleteFunc(slices.Clone(slotMetrics), func(m slotMetric) bool { return enabled&m.needs != m.needs })
	var failure string
	switch {
	case resp.IsWord(args[2], "SLOTSRANGE") && len(args) == 5:
		failure = q.parseRange(args[3], args[4])
	case resp.IsWord(args[2], "ORDERBY"):
		failure = q.parseOrder(args[3], args[4:])
	default:
		failure = "ERR unknown subcommand or wrong number of arguments for '" + string(args[1]) + "'. Try CLUSTER HELP."
	}
	if failure != "" {
		w.Error(failure)
		return
	}
	c.Slowly(args, func(_ [][]byte, w *resp.Writer) {
		q.write(w, collectSlotStats(h, q.first, q.last, enabled&slotstats.Memory != 0))
	})
}

// parseRange parses the arguments of SLOTSRANGE, and returns an error text or "".
func (q *slotStatsQuery) parseRange(firstArg, lastArg []byte) string {
	first, firstOK := value.ParseInt(firstArg)
	last, lastOK := value.ParseInt(lastArg)
	switch {
	case !firstOK || !lastOK || min(first, last) < 0 || max(first, last) >= slotstats.Slots:
		return "ERR Invalid or out of range slot"
	case first > last:
		return fmt.Sprintf("ERR Start slot number %d is greater than end slot number %d", first, last)
	}
	q.first, q.last = uint16(first), uint16(last)
	return ""
}

// parseOrder parses the arguments of ORDERBY, and returns an error text or "".
func (q *slotStatsQuery) parseOrder(metric []byte, options [][]byte) string {
	i := slices.IndexFunc(q.metrics, func(m slotMetric) bool { return resp.IsWord(metric, m.name) })
	if i < 0 {
		return "ERR Unrecognized sort metric for ORDERBY."
	}
	q.orderBy = &q.metrics[i]
	for limits, directions := 0, 0; len(options) > 0; options = options[1:] {
		switch {
		case resp.IsWord(options[0], "LIMIT") && len(options) > 1:
			options = options[1:]
			limit, ok := value.ParseInt(options[0])
			if !ok || limit < 1 || limit > slotstats.Slots {
				return "ERR Limit has to lie in between 1 and 16384 (maximum number of slots)."
			}
			q.limit = int(limit)
			limits++
		case resp.IsWord(options[0], "ASC"), resp.IsWord(options[0], "DESC"):
			q.ascending = resp.IsWord(options[0], "ASC")
			directions++
		default:
			return reply.Syntax
		}
		if limits > 1 || directions > 1 {
			return "ERR Multiple filters of the same type are disallowed."
		}
	}
	return ""
}

// write sorts and limits the slots, and writes the reply.
func (q *slotStatsQuery) write(w *resp.Writer, stats []slotStat) {
	slices.SortFunc(stats, func(a, b slotStat) int {
		var order int
		if q.orderBy != nil {
			order = cmp.Compare(q.orderBy.of(&b), q.orderBy.of(&a))
		}
		if q.ascending {
			order = -order
		}
		return cmp.Or(order, cmp.Compare(a.slot, b.slot))
	})
	stats = stats[:min(len(stats), q.limit)]
	w.Array(len(stats))
	for i := range stats {
		w.Array(2)
		w.Int(int64(stats[i].slot))
		w.Map(len(q.metrics))
		for _, m := range q.metrics {
			w.BulkString(m.name)
			w.Int(m.of(&stats[i]))
		}
	}
}

// collectSlotStats returns the slots from first to last of this node's master, which may be the node itself, as far as it has replicas of them.
func collectSlotStats(h *session.Host, first, last uint16, withSizes bool) (stats []slotStat) {
	m, counters := h.Topology.Map(), h.Node.SlotCounters()
	own, _ := m.Own()
	if own == nil {
		return nil
	}
	h.Node.Each(func(sh *node.Shard) {
		i := slices.IndexFunc(m.Shards, func(s membership.ClusterShard) bool { return s.ID == sh.ID && s.Leader == own.Leader })
		if i < 0 {
			return
		}
		keys, sizes := sh.Engine.Keys().SlotKeys(0, int(first), int(last)), []int64(nil)
		if withSizes {
			sizes = sh.SlotWeights(keyspace.AllDatabases())
		}
		for _, r := range m.Shards[i].Slots {
			for slot := max(r.From, first); slot <= min(r.To, last); slot++ {
				size := int64(0)
				if withSizes {
					size = sizes[slot]
				}
				stats = append(stats, slotStat{slot, keys[slot-first], size, counters.Get(slot)})
			}
		}
	})
	return stats
}
