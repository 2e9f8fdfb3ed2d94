package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// rehearse returns the plan of a reshard, without starting it.
func (c *sizedCluster) rehearse(o metadata.StartReshard) (plan.ReshardPlan, error) {
	d, err := o.Apply(c.d)
	if err != nil {
		return plan.ReshardPlan{}, err
	}
	return plan.RehearseReshard(d, c.sizes(true))
}

// step takes one step of the reshard, and returns why it waits.
func (c *sizedCluster) step(in plan.ReshardInputs) (wait string) {
	c.t.Helper()
	if in.Sizes == nil {
		in.Sizes = c.sizes(true)
	}
	c.change(func(d metadata.Cluster) (next metadata.Cluster, _ error) {
		next, wait = plan.StepReshard(d, in)
		return next, nil
	})
	return wait
}

// startPiece takes steps until a piece is being copied.
func (c *sizedCluster) startPiece() metadata.Migration {
	c.t.Helper()
	for len(c.d.Migrations) == 0 {
		c.settle()
		if wait := c.step(plan.ReshardInputs{}); wait != "" {
			c.t.Fatal(wait)
		}
	}
	return c.d.Migrations[0]
}

func (c *sizedCluster) finishMigrations() {
	c.t.Helper()
	for _, m := range c.d.Migrations {
		if m.State == metadata.MigrationCopying {
			for _, node := range c.d.Shard(m.To).Replicas {
				if (c.d.Reshard == nil || !c.d.Reshard.Evict) && m.Databases.OrAll().Has(0) { // only database 0 has data
					c.checkRoom(node, c.sizeOf(m.Slots), m)
				}
			}
			c.apply(metadata.OwnMigration{Migration: m.ID, Attempt: 0})
			c.apply(metadata.FlipMigration{Migration: m.ID, Attempt: 0})
		}
		c.apply(metadata.EndMigration{Migration: m.ID})
	}
}

// finishReshard executes the reshard, and checks its outcome.
func (c *sizedCluster) finishReshard() {
	c.t.Helper()
	want := c.d.Reshard.Shards
	for c.d.Reshard != nil {
		if c.finishMigrations(); !c.d.Shards[len(c.d.Shards)-1].Born {
			c.settle()
		}
		if wait := c.step(plan.ReshardInputs{}); wait != "" {
			c.t.Fatal(wait)
		}
	}
	for _, s := range c.d.Shards {
		if n := metadata.CountSlots(s.Slots); len(c.d.Shards) != want || n < metadata.Slots/want || n > metadata.Slots/want+1 || len(s.Replicas) != 3 {
			c.t.Fatalf("shard %d of %d has %d slots and %d replicas, want %d equal shards", s.ID, len(c.d.Shards), n, len(s.Replicas), want)
		}
	}
}

// newSmallCluster is newSizedCluster with data that fills a share of the fullest node, and that takes few pieces.
func newSmallCluster(t rapid.TB, nodes, shards int, share float64) *sizedCluster {
	c := newSizedCluster(t, nodes, shards)
	c.fill(1)
	c.capacity = 0
	for _, n := range c.d.Nodes {
		c.capacity = max(c.capacity, int64(float64(c.used(n.ID))/share))
	}
	return c
}

func TestFullCacheGrowsFromThreeNodesToSix(t *testing.T) {
	for _, shards := range []int{2, 3, 6} {
		c := newSmallCluster(t, 3, 1, 1)
		_, err := c.rehearse(metadata.StartReshard{Shards: shards})
		if !errors.Is(err, metadata.ErrRefused) || !strings.Contains(err.Error(), "node 10.0.0.") || !strings.Contains(err.Error(), " MB of disk space for shard 2") {
			t.Fatalf("on three full nodes: %v", err)
		}
		if _, err := c.rehearse(metadata.StartReshard{Shards: shards, Evict: true}); err != nil {
			t.Fatalf("with evictions: %v", err)
		}
		c.durable = true
		if _, err := c.rehearse(metadata.StartReshard{Shards: shards, Evict: true}); err == nil || strings.Contains(err.Error(), "--evict") {
			t.Fatalf("with evictions that the policy forbids: %v", err)
		}
		c.join(3)
		plan, err := c.rehearse(metadata.StartReshard{Shards: shards})
		if err != nil || len(plan.Add) != shards-1 {
			t.Fatalf("on six nodes: %+v, %v", plan, err)
		}
		c.apply(metadata.StartReshard{Shards: shards})
		c.finishReshard()
		for _, n := range plan.Nodes {
			if got := c.used(n.Node); got > c.capacity*7/10 || got < n.After-1<<20 || got > n.After+1<<20 {
				t.Errorf("%d shards: node %s has %d of %d bytes, and the plan said %d", shards, n.Client, got, c.capacity, n.After)
			}
		}
	}
}

// TestAcceptedReshardCompletes checks that a reshard that passes its rehearsal neither waits for room nor overfills a node.
func TestAcceptedReshardCompletes(t *testing.T) {
	accepted := 0
	for i := range 12 {
		nodes, from, to := 3+i%5, 1+i%4, 1+i*3%5
		c := newSmallCluster(t, nodes, from, 0.2+0.06*float64(i))
		c.slots[metadata.Slots-1-i*1000] += c.capacity / 10 // a hash tag
		if plan, err := c.rehearse(metadata.StartReshard{Shards: to}); err == nil && len(plan.Transfers) > 0 {
			accepted++
			c.apply(metadata.StartReshard{Shards: to})
			c.finishReshard()
		}
	}
	if accepted < 4 || accepted > 10 {
		t.Errorf("%d of 12 plans were accepted", accepted)
	}
}

func TestReshardPausesAndCancels(t *testing.T) {
	c := newSmallCluster(t, 3, 1, 0.4)
	c.apply(metadata.StartReshard{Shards: 3})
	for _, o := range []metadata.Op{metadata.StartReshard{Shards: 2}, metadata.AddShards{Count: 1}, metadata.RemoveShard{Shard: 1}, metadata.MigrateSlots{From: 1, To: 2}} {
		if _, err := o.Apply(c.d); err == nil || !strings.Contains(err.Error(), "a reshard to 3 shards is in progress") {
			t.Errorf("%T: %v", o, err)
		}
	}
	c.startPiece()
	c.apply(metadata.CancelReshard{})
	c.finishMigrations()
	if c.step(plan.ReshardInputs{}); c.d.Reshard != nil || len(c.d.Shards) != 1 {
		t.Fatalf("a cancellation before the first handover leaves %+v and %d shards", c.d.Reshard, len(c.d.Shards))
	}

	c.apply(metadata.StartReshard{Shards: 3})
	c.startPiece()
	c.finishMigrations()
	if wait := c.step(plan.ReshardInputs{BackupPending: true}); wait != "waits for a backup" || len(c.d.Migrations) > 0 {
		t.Fatalf("during a backup: %q, %v", wait, c.d.Migrations)
	}
	c.startPiece()
	c.apply(metadata.PauseReshard{})
	c.finishMigrations()
	if c.step(plan.ReshardInputs{}); len(c.d.Migrations) > 0 {
		t.Fatal("a paused reshard has started a piece")
	}
	c.apply(metadata.ResumeReshard{})
	c.startPiece()
	c.apply(metadata.CancelReshard{})
	c.finishMigrations()
	if c.step(plan.ReshardInputs{}); c.d.Reshard != nil || len(c.d.Shards) != 2 {
		t.Fatalf("a later cancellation leaves %+v and %d shards", c.d.Reshard, len(c.d.Shards))
	}
	c.apply(metadata.StartReshard{Shards: 3})
	c.finishReshard()
}

func TestShardIsRemovedOnlyOnceItsLogIsArchived(t *testing.T) {
	c := newSizedCluster(t, 3, 2)
	c.apply(metadata.StartReshard{Shards: 1})
	c.startPiece()
	c.finishMigrations()
	if q := plan.ReshardRequest(&c.d); !slices.Equal(q.Archive, []uint32{2}) {
		t.Fatalf("the nodes are asked to archive the shards %v, want 2", q.Archive)
	}
	sizes := c.sizes(true)
	for _, n := range sizes.Nodes {
		n.Archives = true
	}
	if wait := c.step(plan.ReshardInputs{Sizes: sizes}); !strings.Contains(wait, "archived") {
		t.Errorf("it waits for %q", wait)
	}
	sizes.Nodes[c.d.Shard(2).Replicas[0]].Replicas[2] = plan.ReplicaSize{Archived: true}
	if c.step(plan.ReshardInputs{Sizes: sizes}); len(c.d.Shards) != 1 || c.d.Reshard != nil {
		t.Errorf("%d shards and %+v remain", len(c.d.Shards), c.d.Reshard)
	}
}

// TestUnderestimatedSlotIsNotRetriedForever has a slot whose few keys are much larger than the others.
func TestUnderestimatedSlotIsNotRetriedForever(t *testing.T) {
	c := newSmallCluster(t, 3, 1, 0.6)
	c.apply(metadata.StartReshard{Shards: 2})
	c.startPiece()
	for range 2 * metadata.MaxCaution {
		if plan.GuardPiece(c.d, c.sizes(false)).Migrations[0].State != metadata.MigrationCopying {
			t.Fatal("a piece that fits is canceled")
		}
		overfull := c.sizes(false).WithShard(2, plan.ShardSize{ReplicaSize: plan.ReplicaSize{Size: plan.Size{Disk: c.capacity / 3}}, Measured: true})
		c.change(func(d metadata.Cluster) (metadata.Cluster, error) { return plan.GuardPiece(d, overfull), nil })
		if state := c.d.Migrations[0].State; state != metadata.MigrationCanceled {
			t.Fatalf("a piece that does not fit is %s", state)
		}
		c.finishMigrations()
		if wait := c.step(plan.ReshardInputs{}); wait != "" {
			if !strings.Contains(wait, "larder cluster reshard 2 --evict") {
				t.Errorf("it waits with %q", wait)
			}
			return
		}
	}
	t.Error("the reshard keeps trying")
}

func TestReshardPreconditions(t *testing.T) {
	for want, prepare := range map[string]func(*sizedCluster){
		"standby": func(c *sizedCluster) { c.d.Source = clustertest.ClusterID },
		"is in progress: wait for its end": func(c *sizedCluster) {
			c.apply(metadata.MigrateSlots{From: 1, To: 2, Slots: []metadata.Range{{From: 0, To: 0}}})
		},
		"node 10.0.0.3:6379 does not report": func(c *sizedCluster) { c.silence[clustertest.ID(3)] = time.Second },
	} {
		c := newSizedCluster(t, 3, 2)
		prepare(c)
		if _, err := c.rehearse(metadata.StartReshard{Shards: 3}); !errors.Is(err, metadata.ErrRefused) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	c := newSizedCluster(t, 3, 2)
	for _, n := range []int{-1, 0, metadata.MaxShards + 1} {
		if _, err := c.rehearse(metadata.StartReshard{Shards: n}); err == nil || !strings.Contains(err.Error(), fmt.Sprint("invalid number of shards ", n)) {
			t.Errorf("%d shards: %v", n, err)
		}
	}
}

func TestShrinkingKeepsShardsOnAllNodes(t *testing.T) {
	c := newSizedCluster(t, 3, 1)
	c.join(3)
	for _, shards := range []int{4, 2} {
		c.apply(metadata.StartReshard{Shards: shards})
		c.finishReshard()
	}
	if shared := slices.DeleteFunc(slices.Clone(c.d.Shards[0].Replicas), func(id metadata.NodeID) bool { return !slices.Contains(c.d.Shards[1].Replicas, id) }); len(shared) > 0 {
		t.Errorf("the nodes %v have both shards", shared)
	}
}

func TestReshardAvoidsAnUnresponsiveSpareNode(t *testing.T) {
	c := newSizedCluster(t, 3, 1)
	c.join(1)
	spare := c.d.Nodes[slices.IndexFunc(c.d.Nodes, func(n metadata.Node) bool { return !slices.Contains(c.d.Shards[0].Replicas, n.ID) })]
	c.silence[spare.ID] = time.Second
	if plan, err := c.rehearse(metadata.StartReshard{Shards: 2}); err != nil || len(plan.Add[0].Nodes) != 3 || slices.Contains(plan.Add[0].Nodes, spare.Client) {
		t.Fatalf("got %+v, %v; want a shard on the three other nodes", plan, err)
	}
	c.apply(metadata.StartReshard{Shards: 2})
	c.finishReshard()
}

func TestOnlyANewRequestSplitsAllTransactions(t *testing.T) {
	c := newSizedCluster(t, 3, 1)
	c.apply(metadata.SpreadDatabases{Databases: keyspace.DatabasesOf(0), Shards: 2, SplitTransactions: true})
	c.d.SplitAllTransactions = metadata.DatabaseSet{} // as 0.8.0 has stored it
	for _, asks := range []bool{false, true} {
		c.apply(metadata.SpreadDatabases{Databases: keyspace.DatabasesOf(0), Shards: 2, SplitTransactions: asks})
		if got := status.Splits(&c.d, 0, command.DivisibleTransaction); got != asks || !status.Splits(&c.d, 0, command.SimpleTransaction) {
			t.Errorf("after a request with the option %t, Splits = %t", asks, got)
		}
	}
}
