package main

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
)

const (
	removePollInterval = 200 * time.Millisecond
	// removeGrace is how long a node keeps running after it has given up its last replica, so that it can still redirect the
	// clients that have an outdated slot map.
	removeGrace = 3 * time.Second
)

type clusterRemoveCmd struct {
	adminTarget
	Nodes      []string      `arg:"" name:"node" help:"The nodes' IDs, ID prefixes or addresses."`
	KeepShards bool          `help:"Merge no shards, and only move their replicas."`
	DryRun     bool          `help:"Check and print the plan, but change nothing."`
	Timeout    time.Duration `help:"Stop waiting once the cluster has made no progress for this long." default:"10m"`
}

// Help is shown below the options.
func (*clusterRemoveCmd) Help() string {
	return "If the command is interrupted, the nodes keep draining. Repeat it to remove them, or keep them with larder cluster undrain."
}

func (c *clusterRemoveCmd) Run() error {
	client, err := c.client()
	if err != nil {
		return err
	}
	if len(c.Nodes) == 1 && !c.DryRun && removeNode(client, c.Nodes[0]) == nil {
		return nil // it held nothing
	}
	var plan admin.DrainPlan
	if err := c.call(http.MethodPost, "/v1/drain", admin.DrainRequest{Nodes: c.Nodes, KeepShards: c.KeepShards, DryRun: c.DryRun}, &plan); err != nil {
		return err
	}
	for _, id := range plan.Nodes {
		fmt.Println("drain and remove node", shortID(id))
	}
	for _, shard := range plan.Merge {
		fmt.Printf("merge shard %d into the others\n", shard)
	}
	if c.DryRun {
		fmt.Println("\nThis was a dry run: nothing has changed.")
		return nil
	}
	fmt.Println()
	r, err := c.awaitDrained(client, plan.Nodes)
	if err != nil {
		return err
	}
	for _, shard := range plan.Merge {
		if slices.ContainsFunc(r.Groups, func(g status.GroupReport) bool { return g.Group == shard }) {
			fmt.Printf("Shard %d has stayed: larder cluster events has the reason.\n", shard)
		}
	}
	time.Sleep(removeGrace)
	return removeNodes(client, plan.Nodes)
}

func removeNode(client *admin.Client, node string) error {
	ctx, cancel := context.WithTimeout(context.Background(), adminTimeout)
	defer cancel()
	return client.Call(ctx, http.MethodDelete, admin.NodePath(node, ""), nil, nil)
}

// removeNodes removes drained nodes. It retries for a while, because the meta group may be electing a leader.
func removeNodes(client *admin.Client, nodes []metadata.NodeID) error {
	for _, id := range nodes {
		if err := removeNode(client, string(id)); err != nil {
			_, err = awaitStatus(client, adminTimeout, func(r *status.Report) string {
				if _, err := findNode(r, string(id)); err != nil {
					return ""
				}
				if err := removeNode(client, string(id)); err != nil {
					return err.Error()
				}
				return ""
			})
			if err != nil {
				return fmt.Errorf("remove node %s: %w", shortID(id), err)
			}
		}
		fmt.Printf("Node %s is removed.\n", shortID(id))
	}
	return nil
}

// awaitDrained prints the progress until the nodes hold nothing and the merges have ended, and returns the latest status.
func (c *clusterRemoveCmd) awaitDrained(client *admin.Client, nodes []metadata.NodeID) (*status.Report, error) {
	var shown, mark string
	for deadline := time.Now().Add(c.Timeout); ; time.Sleep(removePollInterval) {
		ctx, cancel := context.WithTimeout(context.Background(), adminTimeout)
		r, err := client.Status(ctx)
		cancel()
		var pending string
		if err != nil {
			pending = err.Error()
		} else {
			if id, ok := undrainedNode(&r, nodes); ok {
				return nil, fmt.Errorf("node %s has been undrained, so no node was removed", shortID(id))
			}
			if pending = pendingDrain(&r, nodes); pending == "" {
				return &r, nil
			}
			if now := progressMark(&r); now != mark {
				mark, deadline = now, time.Now().Add(c.Timeout)
			}
		}
		if time.Now().After(deadline) {
			return nil, fmt.Errorf("no progress for %s: %s. The nodes keep draining: repeat the command, or run larder cluster undrain", c.Timeout, pending)
		}
		if pending != shown {
			fmt.Println(pending)
			shown = pending
		}
	}
}

// undrainedNode returns one of some nodes that is up again.
func undrainedNode(r *status.Report, nodes []metadata.NodeID) (metadata.NodeID, bool) {
	for _, n := range r.Nodes {
		if n.State == metadata.NodeUp && slices.Contains(nodes, n.ID) {
			return n.ID, true
		}
	}
	return "", false
}

// pendingDrain describes the work that precedes the removal of some nodes, or returns "".
func pendingDrain(r *status.Report, nodes []metadata.NodeID) string {
	if len(r.Merging) > 0 && r.Reshard != nil {
		steady := *r.Reshard
		steady.Estimate = &status.Estimate{Percent: steady.Estimate.Percent}
		return reshardLine(&steady)
	}
	for _, m := range r.Moves {
		if slices.Contains(nodes, m.From) {
			return fmt.Sprintf("move of shard %d from node %s: %s", m.Shard, shortID(m.From), m.Step)
		}
	}
	if len(r.Merging) > 0 {
		return fmt.Sprintf("shard %d waits for its merge", r.Merging[0])
	}
	for _, g := range r.Groups {
		for _, v := range g.Replicas {
			switch {
			case !slices.Contains(nodes, v.Node):
			case g.Group != metadata.MetaGroup:
				return fmt.Sprintf("node %s still has a replica of shard %d", shortID(v.Node), g.Group)
			case v.Votes():
				return fmt.Sprintf("node %s still votes in the meta group", shortID(v.Node))
			}
		}
	}
	return ""
}

// progressMark returns a text that changes whenever the metadata does, or a copy advances.
func progressMark(r *status.Report) string {
	copied := int64(0)
	for _, m := range r.Migrations {
		copied += m.Sent
	}
	for _, g := range r.Groups {
		for _, v := range g.Replicas {
			if v.Copy != nil {
				copied += int64(v.Copy.Percent)
			}
		}
	}
	return fmt.Sprint(r.Version, " ", copied)
}
