package control

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
)

// TrafficRequest asks a node for its counts that concern some databases.
type TrafficRequest struct {
	Databases metadata.DatabaseSet `json:"databases"`
	// Reset first discards those counts.
	Reset bool `json:"reset,omitempty"`
	// Watch makes the node count for at least this long.
	Watch time.Duration `json:"watch,omitempty"`
}

// NodeTraffic is the response to a TrafficRequest.
type NodeTraffic struct {
	Requests int64                    `json:"requests"` // all that the node has watched in the databases
	Counts   []status.TrafficCount    `json:"counts"`
	Refusals []status.RefusedRequests `json:"refusals,omitempty"` // in all databases
}

// TrafficFunc answers a TrafficRequest for this node.
type TrafficFunc func(q TrafficRequest) (NodeTraffic, error)

func (s *Server) handleTraffic(_ context.Context, q TrafficRequest) (NodeTraffic, error) {
	return s.Traffic(q)
}

// ClusterTraffic is the sum of the nodes' counts.
type ClusterTraffic struct {
	Requests int64
	Counts   map[status.TrafficClass]int64
	Refusals map[status.TrafficClass]status.RefusedRequests
	Missing  []string // client addresses of the nodes that did not answer
}

// TrafficSource asks nodes for their traffic.
type TrafficSource struct {
	Self   metadata.NodeID
	Local  TrafficFunc
	Client *Client
}

// Ask sends a request to all nodes that are not gone.
func (s TrafficSource) Ask(ctx context.Context, d *metadata.Cluster, q TrafficRequest) ClusterTraffic {
	ctx, cancel := context.WithTimeout(ctx, SurveyTimeout)
	defer cancel()
	answers, errs := make([]NodeTraffic, len(d.Nodes)), make([]error, len(d.Nodes))
	var calls sync.WaitGroup
	for i, n := range d.Nodes {
		switch {
		case n.State == metadata.NodeGone:
		case n.ID == s.Self:
			calls.Go(func() { answers[i], errs[i] = s.Local(q) })
		default:
			calls.Go(func() { answers[i], errs[i] = trafficRoute.Call(ctx, s.Client, n.Peer, q) })
		}
	}
	calls.Wait()
	sum := ClusterTraffic{Counts: map[status.TrafficClass]int64{}, Refusals: map[status.TrafficClass]status.RefusedRequests{}}
	for i, answer := range answers {
		if errs[i] != nil {
			sum.Missing = append(sum.Missing, cmp.Or(d.Nodes[i].Client, string(d.Nodes[i].ID)))
			continue
		}
		sum.Requests += answer.Requests
		for _, c := range answer.Counts {
			sum.Counts[c.TrafficClass] += c.Count
		}
		for _, x := range answer.Refusals {
			if other, ok := sum.Refusals[x.TrafficClass]; ok {
				x.Count, x.AgeSeconds = x.Count+other.Count, min(x.AgeSeconds, other.AgeSeconds)
			}
			_, x.Reason = status.Consequence(x.TrafficClass, &metadata.Cluster{})
			sum.Refusals[x.TrafficClass] = x
		}
	}
	return sum
}
