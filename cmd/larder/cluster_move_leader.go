package main

import (
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/cluster/status"
)

type clusterMoveLeaderCmd struct {
	adminTarget
	Shard   uint32        `required:"" help:"The shard's number."`
	To      string        `required:"" help:"ID, ID prefix or address of a node that votes in the shard."`
	Timeout time.Duration `help:"Maximum time to wait until that node leads." default:"30s"`
}

// Help is shown below the options.
func (*clusterMoveLeaderCmd) Help() string {
	return "The node stays the shard's preferred leader, and the shard's replicas stay where they are, until larder cluster rebalance."
}

func (c *clusterMoveLeaderCmd) Run() error {
	client, err := c.client()
	if err != nil {
		return err
	}
	if err := c.call(http.MethodPut, fmt.Sprintf("/v1/shards/%d/leader", c.Shard), map[string]string{"node": c.To}, nil); err != nil {
		return err
	}
	if _, err := awaitStatus(client, c.Timeout, func(r *status.Report) string { return transferPending(r, c.Shard, c.To) }); err != nil {
		return fmt.Errorf("%w. The node takes over as soon as it can, unless you choose another", err)
	}
	return nil
}

// transferPending describes why the node with the given ID, prefix or address does not lead a shard yet, or returns "".
func transferPending(r *status.Report, shard uint32, node string) string {
	id, err := findNode(r, node)
	if err != nil {
		return err.Error()
	}
	at := slices.IndexFunc(r.Groups, func(g status.GroupReport) bool { return g.Group == shard })
	if at < 0 {
		return fmt.Sprintf("there is no shard %d", shard)
	}
	g := r.Groups[at]
	switch g.Leader {
	case id:
		return ""
	case "":
		return "the shard has no leader"
	}
	for _, v := range g.Replicas {
		if v.Node == id && !v.Available() {
			return "the replica " + v.WhyUnavailable()
		}
	}
	for _, n := range r.Nodes {
		if n.ID == id && n.Health != nil && n.Health.Fitness != plan.Fit {
			return "the node " + n.Health.Fitness.Describe()
		}
	}
	return fmt.Sprintf("node %s still leads", shortID(g.Leader))
}
