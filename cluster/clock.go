package cluster

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"
)

// ClockTolerance is the largest difference at which two clocks agree.
const ClockTolerance = 2 * time.Second

// ClockReading is a node's answer to a peer that checks its own clock. Times are in Unix milliseconds.
type ClockReading struct {
	Node    NodeID `json:"node"`
	Wall    int64  `json:"wall"`    // the machine's clock
	Slewed  int64  `json:"slewed"`  // raftfsm.NodeClock
	Checked bool   `json:"checked"` // the node has compared Slewed with the clocks of its peers, or has none
}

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
	Keys   int64  `json:"keys,omitempty" doc:"Reported only by 0.8.0: keys that its reset visits"`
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

// Clocks is a node's interface to its clocks.
type Clocks interface {
	Reading() ClockReading
	Status() ClockStatus
	// Reset resets the clocks of the shards that the node leads, as far as they are off, and returns them as they were.
	Reset(ctx context.Context) []ShardClock
}

const pathClock = "/v1/clock"

func (s *Server) handleClock(context.Context, None) (ClockReading, error) {
	r := s.Clocks.Reading()
	r.Node = s.Self
	return r, nil
}

func (s *Server) handleResetClocks(ctx context.Context, _ None) ([]ShardClock, error) {
	return s.Clocks.Reset(ctx), nil
}

// ReadClock returns the clocks of the node id at address.
func (c *Client) ReadClock(ctx context.Context, address string, id NodeID) (*ClockReading, error) {
	r, err := clockRoute.Call(ctx, c, address, None{})
	if err == nil && r.Node != id {
		err = fmt.Errorf("%s is node %s, not %s", address, r.Node, id)
	}
	if err != nil {
		return nil, err
	}
	return &r, nil
}

// ClocksReset is the response to a request to reset the shards' clocks.
type ClocksReset struct {
	Shards  []ShardClock `json:"shards" doc:"The shards whose clocks were off, as they were"`
	Skipped []NodeID     `json:"skipped" doc:"Nodes that did not answer in time, or whose release cannot reset clocks"`
}

func (a admin) registerClocks() {
	register(a, http.MethodPost, "/v1/clock/reset", "reset-clocks", "Set the clocks of the shards to the wall clock, and keep all TTLs",
		func(ctx context.Context, _ *noInput) (*body[ClocksReset], error) {
			v, err := a.waitView(ctx)
			if err != nil {
				return nil, err
			}
			ctx, cancel := context.WithTimeout(ctx, requestTimeout)
			defer cancel()
			nodes := v.Metadata.Nodes
			results, errs := make([][]ShardClock, len(nodes)), make([]error, len(nodes))
			var calls sync.WaitGroup
			for i, n := range nodes {
				calls.Go(func() {
					if n.ID == a.Self || n.State != NodeGone {
						results[i], errs[i] = ResetClocksRoute.Ask(ctx, a.Local, a.Client, &n, None{})
					}
				})
			}
			calls.Wait()
			out := ClocksReset{Shards: append([]ShardClock{}, slices.Concat(results...)...), Skipped: []NodeID{}}
			slices.SortFunc(out.Shards, func(a, b ShardClock) int { return cmp.Compare(a.Shard, b.Shard) })
			for i, err := range errs {
				if err != nil {
					out.Skipped = append(out.Skipped, nodes[i].ID)
				}
			}
			return &body[ClocksReset]{out}, nil
		})
}

// ClockWarnings returns a line for each clock that is off.
func (r *Report) ClockWarnings() (lines []string) {
	for _, n := range r.Nodes {
		if n.Clock == nil {
			continue
		}
		switch {
		case n.Clock.Offset != 0:
			lines = append(lines, fmt.Sprintf("the clock of node %s is %s, compared with most nodes: correct it", r.nameOf(n.ID), describeOffset(n.Clock.Offset)))
		case n.Clock.Split:
			lines = append(lines, fmt.Sprintf("node %s finds no time on which most nodes agree: correct the clocks", r.nameOf(n.ID)))
		}
		for _, s := range n.Clock.Shards {
			lines = append(lines, fmt.Sprintf("the clock of shard %d is %s: it is corrected once most nodes agree on the time, and any upgrade is finalized",
				s.Shard, s.Describe()))
		}
	}
	return lines
}
