package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/internal/slotstats"
)

// databaseUse is the size of a database, and its writes per second.
type databaseUse struct {
	bytes  int64
	writes float64
}

// newDatabaseCluster returns a cluster of three nodes with plain clients, and one shard with the first databases.
func newDatabaseCluster(t *testing.T, uses ...databaseUse) *balancedCluster {
	c := newBalancedCluster(t, 3, 1, 0)
	c.plain, c.databases = true, map[int]databaseUse{}
	for db, use := range uses {
		c.databases[db] = use
	}
	return c
}

func (c *balancedCluster) setLevel(level int) {
	c.d = c.d.Clone()
	for i := range c.d.Nodes {
		c.d.Nodes[i].FeatureLevel = level
	}
}

// reportDatabases sets the size of a replica from c.databases, and returns its loads.
func (c *balancedCluster) reportDatabases(s *metadata.Shard, r *plan.ReplicaSize) (report slotstats.Report) {
	r.DatabaseWeights, r.SlotWeights = map[int]int64{}, nil
	for db, use := range c.databases {
		share := float64(metadata.CountSlots(c.d.SlotsIn(db, s))) / metadata.Slots
		if share == 0 {
			continue
		}
		r.DatabaseWeights[db] = int64(float64(use.bytes) * share)
		r.Disk, r.LastDatabase = r.Disk+r.DatabaseWeights[db], max(r.LastDatabase, db)
		if r.Leads {
			r.Requests += int64(use.writes * share)
			report.AllDatabases = append(report.AllDatabases, slotstats.DatabaseLoad{DB: db, Writes: use.writes * share})
		}
	}
	report.Databases = report.AllDatabases
	return report
}

// shardOf returns the shard of a database, which must be whole.
func (c *balancedCluster) shardOf(db int) uint32 {
	c.t.Helper()
	shard, whole := c.d.WholeShard(db)
	if !whole {
		c.t.Fatalf("database %d is spread: %+v", db, c.d.AllPlacements())
	}
	return shard
}

var (
	busyDatabase  = databaseUse{1 << 20, 1000}
	largeDatabase = databaseUse{bytes: 10 * gb}
)

func TestAutoBalanceMovesDatabasesOnlyWithConsent(t *testing.T) {
	for name, use := range map[string]databaseUse{"busy": busyDatabase, "large": largeDatabase} {
		c := newDatabaseCluster(t, use, use, use)
		suggests := func() bool { return strings.Contains(fmt.Sprint(c.status().Balance.Advice), "--databases") }
		c.add(3)
		c.apply(metadata.SetAutoBalance{Mode: metadata.BalanceOnce})
		c.rest()
		if len(c.d.Shards) != 1 || !suggests() {
			t.Fatalf("%s: without consent, there are %d shards, and the advice %q", name, len(c.d.Shards), c.status().Balance.Advice)
		}
		c.apply(metadata.SetAutoBalance{Mode: metadata.BalanceOnce, Databases: true})
		c.rest()
		got := plan.NewBalanceInput(&c.d, c.reports(), true).Imbalance()
		if got.Data > 1.4 || got.Load > 1.01 || suggests() || c.d.MovesDatabases() {
			t.Errorf("%s: the run has left %+v, %+v and the advice %q", name, got, c.d.AutoBalance, c.status().Balance.Advice)
		}
		for db := range 3 {
			c.shardOf(db)
		}
		epoch := c.d.Epoch
		c.apply(metadata.SetAutoBalance{Mode: metadata.BalanceOnce, Databases: true})
		if c.rest(); c.d.Epoch != epoch {
			t.Errorf("%s: a second run has changed the placement to %+v", name, c.d.Shards)
		}
	}
}

func TestAutoBalanceKeepsDatabasesTogether(t *testing.T) {
	for name, tie := range map[string]func(c *balancedCluster){
		"combined":       func(c *balancedCluster) { c.combined.Add(dbs(0, 7)); c.combined.Add(dbs(7, 1)) },
		"moved together": func(c *balancedCluster) { c.apply(metadata.MoveDatabases{Databases: dbs(0, 1, 7)}) },
		"named together": func(c *balancedCluster) { c.apply(metadata.MoveDatabases{Databases: dbs(0, 1, 7), To: 1}) },
		"moved by a release that kept no groups": func(c *balancedCluster) {
			c.apply(metadata.MoveDatabases{Databases: dbs(0, 1, 7)})
			c.rest()
			c.setLevel(13)
			c.d.Together = nil
			c.d = c.d.RaisedToMinLevel("amd64")
		},
	} {
		c := newDatabaseCluster(t, busyDatabase, busyDatabase, busyDatabase, busyDatabase)
		tie(c)
		c.rest()
		c.combined = metadata.CombinedDatabases{} // the nodes restart
		c.add(6)
		c.apply(metadata.SetAutoBalance{Mode: metadata.BalanceOnce, Databases: true})
		c.rest()
		if c.shardOf(0) != c.shardOf(1) || c.shardOf(0) != c.shardOf(7) || len(c.d.Shards) == 1 {
			t.Errorf("%s: the placements are %v", name, c.d.AllPlacements())
		}
		c.apply(metadata.MoveDatabases{Databases: dbs(1)})
		if c.rest(); !slices.Equal(c.d.Together, []metadata.DatabaseSet{dbs(0, 7)}) {
			t.Errorf("%s: after an operator has moved database 1, the groups are %v", name, c.d.Together)
		}
	}
}

func TestMoveOfDatabasesEnds(t *testing.T) {
	for name, cause := range map[string]func(c *balancedCluster){
		"a request combines them":  func(c *balancedCluster) { c.combined.Add(dbs(0, 1)) },
		"the consent is withdrawn": func(c *balancedCluster) { c.apply(metadata.SetAutoBalance{Mode: metadata.BalanceOn}) },
		"the step stalls":          func(c *balancedCluster) { c.d = c.d.AbandonStep() },
	} {
		c := newDatabaseCluster(t, largeDatabase, largeDatabase)
		c.apply(metadata.SetAutoBalance{Mode: metadata.BalanceOn, Databases: true})
		c.add(3)
		for len(c.d.Migrations) == 0 && c.advance() {
		}
		if !c.d.Reshard.SplitsShard() {
			t.Fatalf("the reshard is %+v", c.d.Reshard)
		}
		cause(c)
		if c.rest(); len(c.d.Shards) != 1 || len(c.d.Placements) > 0 {
			t.Errorf("after %s, the placements are %v", name, c.d.AllPlacements())
		}
	}
}
