package status

import (
	"fmt"
	"time"
)

// ClockStatus describes how far the clocks of a node and its shards are off.
type ClockStatus struct {
	Offset int64        `json:"offset_ms" doc:"By how much the machine's clock is ahead of most of its peers; 0 if it agrees with them"`
	Split  bool         `json:"split,omitempty" doc:"The clocks of the node and its peers differ, and no time has a majority"`
	Shards []ShardClock `json:"shards,omitempty" doc:"The shards that the node leads and whose clocks are off"`
}

// ShardClock is the clock of a shard that differs from the wall clock.
type ShardClock struct {
	Shard  uint32 `json:"shard"`
	Offset int64  `json:"offset_ms" doc:"By how much the shard's clock is ahead; negative if it is behind"`
	Error  string `json:"error,omitempty" doc:"Why the clock could not be reset"`
}

// Describe returns the offset in words.
func (c ShardClock) Describe() string { return describeOffset(c.Offset) }

func describeOffset(ms int64) string {
	d := (time.Duration(ms) * time.Millisecond).Abs().Round(time.Second)
	text := d.String()
	if d >= 72*time.Hour {
		text = fmt.Sprintf("%.0f days", d.Hours()/24)
	}
	if ms < 0 {
		return text + " behind"
	}
	return text + " ahead"
}

// ClockWarnings returns a line for each clock that is off.
func (r *Report) ClockWarnings() (lines []string) {
	for _, n := range r.Nodes {
		if n.Clock == nil {
			continue
		}
		switch {
		case n.Clock.Offset != 0:
			lines = append(lines, fmt.Sprintf("the clock of node %s is %s, compared with most nodes: correct it", r.NameOf(n.ID), describeOffset(n.Clock.Offset)))
		case n.Clock.Split:
			lines = append(lines, fmt.Sprintf("node %s finds no time on which most nodes agree: correct the clocks", r.NameOf(n.ID)))
		}
		for _, s := range n.Clock.Shards {
			lines = append(lines, fmt.Sprintf("the clock of shard %d is %s: it is corrected once most nodes agree on the time, and any upgrade is finalized",
				s.Shard, s.Describe()))
		}
	}
	return lines
}
