package control

import (
	"context"
	"fmt"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
)

// ClockTolerance is the largest difference at which two clocks agree.
const ClockTolerance = 2 * time.Second

// ClockReading is a node's answer to a peer that checks its own clock. Times are in Unix milliseconds.
type ClockReading struct {
	Node    metadata.NodeID `json:"node"`
	Wall    int64           `json:"wall"`    // the machine's clock
	Slewed  int64           `json:"slewed"`  // raftfsm.NodeClock
	Checked bool            `json:"checked"` // the node has compared Slewed with the clocks of its peers, or has none
}

// Clocks is a node's interface to its clocks.
type Clocks interface {
	Reading() ClockReading
	Status() status.ClockStatus
	// Reset resets the clocks of the shards that the node leads, as far as they are off, and returns them as they were.
	Reset(ctx context.Context) []status.ShardClock
}

const pathClock = "/v1/clock"

func (s *Server) handleClock(context.Context, None) (ClockReading, error) {
	r := s.Clocks.Reading()
	r.Node = s.Self
	return r, nil
}

func (s *Server) handleResetClocks(ctx context.Context, _ None) ([]status.ShardClock, error) {
	return s.Clocks.Reset(ctx), nil
}

// ReadClock returns the clocks of the node id at address.
func (c *Client) ReadClock(ctx context.Context, address string, id metadata.NodeID) (*ClockReading, error) {
	r, err := clockRoute.Call(ctx, c, address, None{})
	if err == nil && r.Node != id {
		err = fmt.Errorf("%s is node %s, not %s", address, r.Node, id)
	}
	if err != nil {
		return nil, err
	}
	return &r, nil
}
