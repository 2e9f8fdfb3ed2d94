package main

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/keyspace"
)

// placementFlags holds the arguments that move-database and spread-database share.
type placementFlags struct {
	adminTarget
	Database string `arg:"" help:"Number of the database, or several, such as 1,4-6."`
	reshardFlags
}

func (c *placementFlags) request() (q cluster.PlacementRequest, err error) {
	q.Evict, q.DryRun = c.Evict, c.DryRun
	q.Databases, err = keyspace.ParseDatabaseSet(c.Database)
	return q, err
}

type clusterMoveDatabaseCmd struct {
	placementFlags
	To string `required:"" help:"The target shard, or new to add one." placeholder:"SHARD"`
}

func (c *clusterMoveDatabaseCmd) Run() error {
	q, err := c.request()
	if err != nil {
		return err
	}
	var to uint64
	if !strings.EqualFold(c.To, "new") {
		if to, err = strconv.ParseUint(c.To, 10, 32); err != nil || to == cluster.MetaGroup {
			return fmt.Errorf("invalid shard %q: use a number that larder cluster status lists, or new", c.To)
		}
	}
	var plan cluster.ReshardPlan
	if err := c.call(http.MethodPost, "/v1/placement/move", cluster.MoveDatabasesRequest{PlacementRequest: q, To: uint32(to)}, &plan); err != nil {
		return err
	}
	return c.follow(c.adminTarget, &plan, "move", "that shard has the database already")
}

type clusterSpreadDatabaseCmd struct {
	placementFlags
	Shards            int  `help:"Number of shards to use. Existing ones are used first." placeholder:"N"`
	SplitTransactions bool `help:"Run transactions that only set, expire or delete keys shard by shard, instead of refusing them."`
}

// spreadNotice summarizes docs/guarantees.md for the operator who spreads a database.
const spreadNotice = `In a spread database, MGET, MSET, DEL and their like are atomic only within each shard, pipelined commands on different
shards may overlap, and other commands across slots fail. larder cluster move-database makes it whole again.
`

func (c *clusterSpreadDatabaseCmd) Run() error {
	q, err := c.request()
	if err != nil {
		return err
	}
	var plan cluster.ReshardPlan
	request := cluster.SpreadDatabasesRequest{PlacementRequest: q, Shards: c.Shards, SplitTransactions: c.SplitTransactions}
	if err := c.call(http.MethodPost, "/v1/placement/spread", request, &plan); err != nil {
		return err
	}
	fmt.Println(spreadNotice)
	return c.follow(c.adminTarget, &plan, "spread", "the database is already divided equally among that many shards")
}

// formatPlacements returns a table of the shards of all databases, or "" if they are the same for all.
func formatPlacements(list []cluster.Placement) string {
	if len(list) == 0 {
		return ""
	}
	var b strings.Builder
	b.WriteString("\nDATABASES\tPLACEMENT\tSHARDS\n")
	for _, p := range list {
		var shards []string
		for _, id := range p.Shards() {
			shards = append(shards, strconv.FormatUint(uint64(id), 10))
		}
		kind := "whole"
		if len(shards) > 1 {
			kind = "spread"
		}
		fmt.Fprintf(&b, "%v\t%s\t%s\n", p.Databases, kind, strings.Join(shards, ", "))
	}
	return b.String()
}
