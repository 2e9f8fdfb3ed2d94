package control

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/cluster/status"
)

const (
	// electionWait is how much longer a survey waits for the successor of an unresponsive leader.
	electionWait         = time.Second
	electionPollInterval = 100 * time.Millisecond
)

// Survey queries all nodes concurrently and builds a Report. local supplies the status of the node self. Nodes that do
// not answer within the timeout are reported as unresponsive. If they leave a group without a leader, the others are asked
// again, because their answers may predate an election.
func Survey(ctx context.Context, v *metadata.View, self metadata.NodeID, local func() status.NodeStatus, c *Client, timeout time.Duration) status.Report {
	d := v.Metadata
	s := &survey{md: d, self: self, local: local, client: c}
	s.answers = make([]*status.NodeStatus, len(d.Nodes))
	s.healths = make([]*plan.Health, len(d.Nodes))
	s.ask(ctx, timeout, func(int) bool { return true })
	r := status.NewReport(s.md, s.answers, s.healths)

	ctx, cancel := context.WithTimeout(ctx, electionWait)
	defer cancel()
	for slices.Contains(s.answers, nil) && slices.ContainsFunc(r.Groups, status.GroupReport.AwaitsElection) {
		select {
		case <-ctx.Done():
			return r
		case <-time.After(electionPollInterval):
		}
		s.ask(ctx, timeout, func(node int) bool { return s.answers[node] != nil })
		r = status.NewReport(s.md, s.answers, s.healths)
	}
	return r
}

// survey holds the latest answers of the nodes, in the order of the document. They are nil for a node that has not answered.
type survey struct {
	md     *metadata.Cluster
	self   metadata.NodeID
	local  func() status.NodeStatus
	client *Client

	answers []*status.NodeStatus
	healths []*plan.Health
}

// ask queries this node and the selected others concurrently.
func (s *survey) ask(ctx context.Context, timeout time.Duration, selected func(node int) bool) {
	var calls sync.WaitGroup
	for i, n := range s.md.Nodes {
		if n.ID == s.self {
			s.answers[i] = new(s.local())
			continue
		}
		if !selected(i) {
			continue
		}
		calls.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			if s.answers[i] == nil { // first, because the status may wait for the disk
				s.healths[i], _ = s.client.Health(ctx, n.Peer, n.ID, plan.AllGroups)
			}
			if status, err := s.client.Status(ctx, n.Peer); err == nil && status.Node == n.ID {
				s.answers[i] = &status
			}
		})
	}
	calls.Wait()
}
