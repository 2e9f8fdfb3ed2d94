package cluster

import (
	"fmt"
	"testing"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
)

// remove does what larder cluster remove does. It returns the shards that were to be merged.
func (c *balancedCluster) remove(nodes ...int) []uint32 {
	c.t.Helper()
	op := c.beginRemoval(nodes...)
	c.rest()
	for _, node := range op.Nodes {
		c.apply(metadata.Remove{Node: node})
	}
	if c.d.Merging != nil || c.d.IsBalancing() {
		c.t.Fatalf("the merges %v and the run %+v are left", c.d.Merging, c.d.AutoBalance)
	}
	return op.Merge
}

func (c *balancedCluster) beginRemoval(nodes ...int) (op metadata.DrainNodes) {
	c.t.Helper()
	for _, n := range nodes {
		op.Nodes = append(op.Nodes, clustertest.ID(n))
	}
	op.Merge = plan.SurplusShards(c.d, op.Nodes, c.reports())
	c.apply(op)
	return op
}

// newGrownCluster returns six nodes with a shard for each of three databases.
func newGrownCluster(t *testing.T, use databaseUse) *balancedCluster {
	c := newDatabaseCluster(t, use, use, use)
	c.add(3)
	for db := 1; db <= 2; db++ {
		c.apply(metadata.MoveDatabases{Databases: dbs(db)})
		c.rest()
	}
	return c
}

func TestRemovalMergesSpreadShards(t *testing.T) {
	for _, autoBalance := range []bool{false, true} {
		c := newBalancedCluster(t, 3, 3, 2)
		c.apply(metadata.SetAutoBalance{Mode: metadata.BalanceOn})
		c.add(3)
		c.rest()
		if !autoBalance {
			c.apply(metadata.SetAutoBalance{Mode: metadata.BalanceOff})
		}
		c.copied = 0
		c.remove(4, 5, 6)
		c.expectEven(6)
		c.expectCopied(9) // the half that the removed nodes had, once
	}
}

func TestRemovalMergesWholeDatabases(t *testing.T) {
	for _, nodes := range [][]int{{4, 5, 6}, {1, 2, 3}, {1, 2, 6}} {
		c := newGrownCluster(t, largeDatabase)
		c.remove(nodes...)
		c.expectPlacements(fmt.Sprintf("0-127 [%d] of 1", c.d.Shards[0].ID))
		if c.d.Together != nil {
			t.Errorf("the merges have tied %v together", c.d.Together)
		}
	}
}

func TestRemovalKeepsSpreadDatabasesSpread(t *testing.T) {
	c := newDatabaseCluster(t, largeDatabase, largeDatabase)
	c.add(3)
	c.apply(metadata.SpreadDatabases{Databases: dbs(0), Shards: 6, SplitTransactions: true})
	c.rest()
	c.apply(metadata.MoveDatabases{Databases: dbs(1)})
	c.rest()
	c.remove(1, 2, 3)
	own := c.d.DatabasesOn(c.d.Shard(c.shardOf(1)))
	if len(c.d.PlacementOf(0).Slots) != 3 || own != dbs(1) || len(c.d.Shards) != 4 || c.d.SplitTransactions != dbs(0) {
		t.Errorf("want database 0 on three shards, and database 1 alone on another; got %v", c.d.AllPlacements())
	}
}

func TestRemovalKeepsShardsThatAreNeeded(t *testing.T) {
	for name, prepare := range map[string]func() (c *balancedCluster, leaving []int){
		"more nodes than replicas": func() (*balancedCluster, []int) { return newGrownCluster(t, largeDatabase), []int{5, 6} },
		"a replaced node": func() (*balancedCluster, []int) {
			c := newGrownCluster(t, largeDatabase)
			c.remove(5, 6)
			return c, []int{1}
		},
		"a chosen number of shards": func() (*balancedCluster, []int) {
			c := newBalancedCluster(t, 6, 12, 1)
			return c, []int{4, 5, 6}
		},
		"busy databases that auto-balance would separate": func() (*balancedCluster, []int) {
			c := newGrownCluster(t, busyDatabase)
			c.apply(metadata.SetAutoBalance{Mode: metadata.BalanceOn, Databases: true})
			c.rest()
			return c, []int{4, 5, 6}
		},
	} {
		c, leaving := prepare()
		shards := len(c.d.Shards)
		if merged := c.remove(leaving...); merged != nil || len(c.d.Shards) != shards {
			t.Errorf("%s: the shards %v were merged, and %d of %d are left", name, merged, len(c.d.Shards), shards)
		}
	}
}

func TestDrainContinuesWithoutItsMerges(t *testing.T) {
	for name, obstacle := range map[string]func(c *balancedCluster){
		"no room": func(c *balancedCluster) { c.capacity = 33 * gb },
		"canceled": func(c *balancedCluster) {
			for c.d.Reshard == nil && c.advance() {
			}
			c.apply(metadata.CancelReshard{})
		},
	} {
		c := newGrownCluster(t, largeDatabase)
		op := c.beginRemoval(4, 5, 6)
		obstacle(c)
		c.rest()
		for _, node := range op.Nodes {
			c.apply(metadata.Remove{Node: node})
		}
		if len(op.Merge) != 2 || len(c.d.Shards) == 1 || c.d.Merging != nil {
			t.Errorf("%s: %d shards are left of the merges %v, and %v is pending", name, len(c.d.Shards), op.Merge, c.d.Merging)
		}
	}
}

func TestUndrainEndsTheMerges(t *testing.T) {
	c := newGrownCluster(t, largeDatabase)
	c.beginRemoval(4, 5, 6)
	c.apply(metadata.Undrain{Node: clustertest.ID(4)})
	if c.rest(); len(c.d.Shards) != 3 {
		t.Errorf("%d of three shards are left", len(c.d.Shards))
	}
	c.apply(metadata.Remove{Node: clustertest.ID(5)})
}

func TestMovesAndMergesKeepOmittedDatabasesApart(t *testing.T) {
	c := newDatabaseCluster(t, largeDatabase, largeDatabase, largeDatabase, largeDatabase)
	expectApart := func(when string, shards int) {
		t.Helper()
		if len(c.d.Shards) != shards || c.d.OmittedDatabases() != dbs(2, 3) {
			t.Fatalf("%s: want %d shards, of which backups omit databases 2 and 3; got %v, without %v",
				when, shards, c.d.AllPlacements(), c.d.OmittedDatabases())
		}
	}
	for db := 2; db <= 3; db++ {
		c.apply(metadata.ConfigureDatabase{DB: db, NoBackup: new(true)})
	}
	c.change(func(d metadata.Cluster) (metadata.Cluster, error) {
		return plan.BeginBackupMove(d, dbs(2, 3), c.reports(), 0)
	})
	c.rest()
	expectApart("on three nodes", 2)

	c.apply(metadata.SetAutoBalance{Mode: metadata.BalanceOn, Databases: true})
	c.add(9)
	c.rest()
	expectApart("on twelve nodes", 4)

	c.remove(4, 5, 6, 7, 8, 9, 10, 11, 12)
	expectApart("on three nodes again", 2)
}
