package main

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
)

type nodeTarget struct {
	adminTarget
	Node string `arg:"" help:"The node's ID, ID prefix or address."`
}

type clusterDrainCmd struct{ nodeTarget }

func (c *clusterDrainCmd) Run() error {
	return c.call(http.MethodPost, admin.NodePath(c.Node, "/drain"), nil, nil)
}

type clusterUndrainCmd struct{ nodeTarget }

func (c *clusterUndrainCmd) Run() error {
	return c.call(http.MethodPost, admin.NodePath(c.Node, "/undrain"), nil, nil)
}

type clusterReplicasCmd struct {
	adminTarget
	Count    int  `arg:"" help:"Replicas per shard, as far as there are enough nodes."`
	OneVoter bool `help:"Suppress the warning that only one of 2 replicas votes."`
}

func (c *clusterReplicasCmd) Run() error {
	if err := c.call(http.MethodPut, "/v1/replication-factor", admin.SetReplicas{Replicas: c.Count}, nil); err != nil {
		return err
	}
	if c.Count > 1 && metadata.VotersOf(c.Count) == 1 && !c.OneVoter {
		fmt.Fprintf(os.Stderr, "larder: warning: %d replicas have one voter: if its node is lost, the shard stops without a failover. "+
			"While the other node is down, writes are on one disk. Use 3 replicas\n", c.Count)
	}
	return nil
}

type clusterReadersCmd struct {
	adminTarget
	Count int `arg:"" help:"Non-voting replicas per shard, as far as there are enough nodes."`
}

func (c *clusterReadersCmd) Run() error {
	return c.call(http.MethodPut, "/v1/read-replicas", metadata.SetReadReplicas{Replicas: c.Count}, nil)
}

type clusterAddShardsCmd struct {
	adminTarget
	Count int `arg:"" help:"Number of shards to add."`
}

func (c *clusterAddShardsCmd) Run() error {
	return c.call(http.MethodPost, "/v1/shards", metadata.AddShards{Count: c.Count}, nil)
}

type clusterRmShardCmd struct {
	adminTarget
	Shard uint32 `arg:"" help:"The shard's number."`
}

func (c *clusterRmShardCmd) Run() error {
	return c.call(http.MethodDelete, fmt.Sprintf("/v1/shards/%d", c.Shard), nil, nil)
}

type clusterRebalanceCmd struct{ adminTarget }

func (c *clusterRebalanceCmd) Run() error {
	return c.call(http.MethodPost, "/v1/rebalance", nil, nil)
}

type clusterMoveCmd struct {
	adminTarget
	Shard uint32 `required:"" help:"The shard's number."`
	From  string `required:"" help:"ID, ID prefix or address of the node that has the replica."`
	To    string `required:"" help:"ID, ID prefix or address of the destination node."`
	Evict bool   `help:"Let a cache evict keys if the replica does not fit."`
	Watch bool   `help:"Wait for the move to finish, and print its steps. Fails if it is canceled."`
}

func (c *clusterMoveCmd) Run() error {
	var done admin.Accepted
	if err := c.call(http.MethodPost, withEvict("/v1/moves", c.Evict), admin.StartMove{Shard: c.Shard, From: c.From, To: c.To}, &done); err != nil {
		return err
	}
	fmt.Println("move", done.ID)
	if !c.Watch {
		return nil
	}
	has := false
	err := c.watch(func(r *status.Report) string {
		has = isAssigned(r, c.Shard, c.To)
		for _, m := range r.Moves {
			if m.ID == done.ID {
				return m.Step
			}
		}
		return ""
	})
	if err == nil && !has {
		err = fmt.Errorf("move %d was canceled: node %s does not have the replica", done.ID, c.To)
	}
	return err
}

// withEvict returns the path of a request that may allow evictions.
func withEvict(path string, evict bool) string {
	if evict {
		return path + "?evict=true"
	}
	return path
}

// findNode returns the member with the given ID, prefix or address.
func findNode(r *status.Report, node string) (metadata.NodeID, error) {
	var d metadata.Cluster
	for _, n := range r.Nodes {
		d.Nodes = append(d.Nodes, n.Node)
	}
	return admin.FindNode(&d, node)
}

// isAssigned reports whether the node with the given ID, prefix or address is assigned a replica of shard.
func isAssigned(r *status.Report, shard uint32, node string) bool {
	id, err := findNode(r, node)
	return err == nil && slices.ContainsFunc(r.Groups, func(g status.GroupReport) bool {
		return g.Group == shard && slices.ContainsFunc(g.Replicas, func(v status.ReplicaReport) bool { return v.Node == id && v.Wanted })
	})
}

type clusterMigrateCmd struct {
	adminTarget
	From  uint32 `required:"" help:"The shard that owns the slots."`
	To    uint32 `required:"" help:"The destination shard."`
	Slots string `required:"" help:"Slots to migrate, such as 0-99,200."`
	Evict bool   `help:"Let a cache evict keys if the slots do not fit."`
	Watch bool   `help:"Wait for the migration to finish, and print its steps. Fails if it is canceled."`
}

func (c *clusterMigrateCmd) Run() error {
	slots, err := parseRanges(c.Slots)
	if err != nil {
		return err
	}
	var done admin.Accepted
	if err := c.call(http.MethodPost, withEvict("/v1/migrations", c.Evict), admin.StartMigration{From: c.From, To: c.To, Slots: slots}, &done); err != nil {
		return err
	}
	fmt.Println("migration", done.ID)
	if !c.Watch {
		return nil
	}
	has := false
	err = c.watch(func(r *status.Report) string {
		has = hasSlots(r, 0, c.To, slots)
		for _, m := range r.Migrations {
			if m.ID == done.ID {
				return string(m.State)
			}
		}
		return ""
	})
	if err == nil && !has {
		err = fmt.Errorf("migration %d was canceled: shard %d does not have the slots", done.ID, c.To)
	}
	return err
}

// hasSlots reports whether a shard owns all the given slots of a database.
func hasSlots(r *status.Report, db int, shard uint32, slots []metadata.Range) bool {
	for _, g := range r.Groups {
		if g.Group != shard {
			continue
		}
		for _, p := range r.Placements {
			if p.Databases.Has(db) {
				g.Slots = p.Slots[shard]
			}
		}
		return !slices.ContainsFunc(slots, func(s metadata.Range) bool {
			return !slices.ContainsFunc(g.Slots, func(o metadata.Range) bool { return o.From <= s.From && s.To <= o.To })
		})
	}
	return false
}

// watch polls the cluster's status and prints each new result of step, until that is "". It keeps polling while the
// node is unreachable.
func (t adminTarget) watch(step func(*status.Report) string) error {
	silent := false
	for last := ""; ; time.Sleep(200 * time.Millisecond) {
		var r status.Report
		if err := t.call(http.MethodGet, "/v1/status", nil, &r); err != nil {
			if !silent {
				fmt.Fprintln(os.Stderr, "larder:", err)
			}
			silent = true
			continue
		}
		silent = false
		now := step(&r)
		if now == "" {
			return nil
		}
		if now != last {
			fmt.Println(now)
		}
		last = now
	}
}

// taskTarget holds the flags that select a move, a migration or the reshard.
type taskTarget struct {
	adminTarget
	Move      uint64 `help:"ID of the move." xor:"task"`
	Migration uint64 `help:"ID of the migration." xor:"task"`
	Reshard   bool   `help:"The reshard in progress." xor:"task"`
}

func (t taskTarget) path(rest string) (string, error) {
	switch {
	case t.Move != 0:
		return fmt.Sprintf("/v1/moves/%d%s", t.Move, rest), nil
	case t.Migration != 0:
		return fmt.Sprintf("/v1/migrations/%d%s", t.Migration, rest), nil
	case t.Reshard:
		return "/v1/reshard" + rest, nil
	}
	return "", errors.New("specify --move NUMBER or --migration NUMBER, or --reshard")
}

func (t taskTarget) do(method, rest string) error {
	path, err := t.path(rest)
	if err != nil {
		return err
	}
	return t.call(method, path, nil, nil)
}

type clusterPauseCmd struct{ taskTarget }

func (c *clusterPauseCmd) Run() error { return c.do(http.MethodPost, "/pause") }

type clusterResumeCmd struct{ taskTarget }

func (c *clusterResumeCmd) Run() error { return c.do(http.MethodPost, "/resume") }

type clusterCancelCmd struct{ taskTarget }

func (c *clusterCancelCmd) Run() error { return c.do(http.MethodDelete, "") }
