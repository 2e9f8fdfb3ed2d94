package cluster

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/slotstats"
)

// balancedCluster is a sizedCluster with loads.
type balancedCluster struct {
	*sizedCluster
	plain      bool
	capacities map[metadata.NodeID]int64
	reads      map[uint16]float64
	copied     int64
	// databases, if set, replaces the data and the load of the slots. combined is reported by the first node.
	databases map[int]databaseUse
	combined  metadata.CombinedDatabases
}

func newBalancedCluster(t *testing.T, nodes, shards int, shardGB int64) *balancedCluster {
	c := &balancedCluster{sizedCluster: newSizedCluster(t, nodes, shards), capacities: map[metadata.NodeID]int64{}, reads: map[uint16]float64{}}
	c.fill(shardGB)
	return c
}

// add lets nodes join, without running the planner.
func (c *balancedCluster) add(count int) {
	for range count {
		n := sizedNode(len(c.d.Nodes) + 1)
		n.FeatureLevel = c.d.Level()
		c.apply(metadata.Join{Node: n})
	}
}

func (c *balancedCluster) reports() *plan.SizeTable {
	var reports []*plan.NodeSizes
	table := c.sizes(true)
	for _, node := range c.d.Nodes {
		n := table.Nodes[node.ID]
		if n == nil {
			continue
		}
		if capacity := c.capacities[n.Node]; capacity > 0 {
			n.Capacity.Disk = capacity
		}
		n.PlainClients = c.plain
		if len(reports) == 0 {
			n.Combined = c.combined.Groups()
		}
		for id, r := range n.Replicas {
			var report slotstats.Report
			for slot := range metadata.SlotsIn(c.d.Shard(id).Slots) {
				if r.Leads && c.reads[slot] > 0 {
					report.Loads = append(report.Loads, slotstats.Load{Slot: slot, Reads: c.reads[slot], Tag: "tag"})
				}
			}
			if c.databases != nil {
				report = c.reportDatabases(c.d.Shard(id), &r)
			}
			r.Memory = 2 * r.Disk
			r.SetLoads(report, plan.MaxSlotLoads)
			n.Replicas[id] = r
		}
		reports = append(reports, n)
	}
	return plan.NewSizeTable(&c.d, reports)
}

// plan runs the planner once.
func (c *balancedCluster) plan() bool {
	sizes := c.reports()
	return c.change(func(d metadata.Cluster) (metadata.Cluster, error) {
		return plan.WithCombined(c.planner.PlanWithSizes(d, c.silence, sizes, 0), sizes), nil
	})
}

// advance completes the moves and migrations in progress, or else takes one step. It reports whether anything has changed.
func (c *balancedCluster) advance() bool {
	c.t.Helper()
	version := c.d.Version
	for _, s := range c.d.Shards {
		c.apply(metadata.SetBorn{Shard: s.ID, Node: s.Founder})
	}
	c.plan()
	for _, m := range c.d.Moves {
		if m.To != "" && !m.Canceled {
			c.copied += c.sizeOf(c.d.Shard(m.Shard).Slots)
		}
		c.apply(metadata.EndMove{Move: m.ID, To: m.To})
	}
	for _, m := range c.d.Migrations {
		if m.State == metadata.MigrationCopying {
			c.copied += c.sizeOf(m.Slots) * int64(len(c.d.Shard(m.To).Replicas))
		}
	}
	c.finishMigrations()
	sizes := c.reports()
	switch {
	case c.d.Reshard != nil:
		c.step(plan.ReshardInputs{Sizes: sizes})
	case plan.MayMerge(&c.d):
		c.change(func(d metadata.Cluster) (metadata.Cluster, error) {
			if s, _ := plan.NextMerge(&d); s != nil {
				if next, err := plan.BeginMerge(d, sizes, 0); err == nil {
					return next, nil
				}
			}
			return plan.EndMerge(d), nil
		})
	case c.d.IsBalancing() && plan.BalanceObstacle(&c.d) == "" && plan.SizesObstacle(&c.d, sizes) == "":
		c.change(func(d metadata.Cluster) (metadata.Cluster, error) {
			next, _ := plan.StepBalance(d, plan.NewBalanceInput(&d, sizes, true), true, 0)
			return next, nil
		})
	}
	return c.d.Version != version
}

func (c *balancedCluster) rest() {
	c.t.Helper()
	for i := 0; c.advance(); i++ {
		if i == 1000 {
			c.t.Fatal("the cluster does not come to rest")
		}
	}
}

// expectEven checks that each node that is up leads one shard, and has its share of the data.
func (c *balancedCluster) expectEven(totalGB int64) {
	c.t.Helper()
	nodes := c.d.UpNodes()
	if c.d.IsBalancing() || len(c.d.Shards) != len(nodes) {
		c.t.Fatalf("%d shards on %d nodes, with the run %+v and the reshard %+v", len(c.d.Shards), len(nodes), c.d.AutoBalance, c.d.Reshard)
	}
	for _, n := range nodes {
		if got := c.d.PreferredLeaderCount(n.ID); got != 1 {
			c.t.Errorf("node %s leads %d shards", n.Client, got)
		}
		c.expectUsed(n.ID, 3*totalGB/int64(len(nodes)))
	}
}

func (c *balancedCluster) expectCopied(maxGB int64) {
	c.t.Helper()
	if got := (c.copied + gb/2) / gb; got > maxGB {
		c.t.Errorf("%d GB were copied, want at most %d", got, maxGB)
	}
	c.copied = 0
}

func TestAutoBalanceGrowsAndShrinks(t *testing.T) {
	for _, plain := range []bool{false, true} {
		c := newBalancedCluster(t, 3, 3, 2)
		c.plain = plain
		c.apply(metadata.SetAutoBalance{Mode: metadata.BalanceOn})
		c.rest()
		c.expectCopied(0)

		c.add(3)
		c.rest()
		c.expectEven(6)
		c.expectCopied(9)

		for n := 4; n <= 6; n++ {
			c.apply(metadata.Drain{Node: clustertest.ID(n)})
		}
		c.rest()
		c.expectEven(6)
		c.expectCopied(9)
		for n := 4; n <= 6; n++ {
			c.apply(metadata.Remove{Node: clustertest.ID(n)})
		}
	}
}

func TestAutoBalanceKeepsDatabasesWhole(t *testing.T) {
	c := newBalancedCluster(t, 3, 1, 2)
	c.plain = true
	c.apply(metadata.SetAutoBalance{Mode: metadata.BalanceOn})
	c.add(3)
	c.rest()
	if len(c.d.Shards) != 1 || c.copied > 0 || c.d.IsBalancing() {
		t.Fatalf("%d shards, %d bytes copied, run %+v", len(c.d.Shards), c.copied, c.d.AutoBalance)
	}

	c.apply(metadata.SpreadDatabases{Databases: keyspace.DatabasesOf(0), Shards: 2})
	c.rest()
	if _, whole := c.d.WholeShard(1); !whole || len(c.d.PlacementOf(0).Slots) != 6 {
		t.Errorf("the placements are %+v, want database 0 on six shards, and the others whole", c.d.AllPlacements())
	}
}

func TestRetiringShardMovesAfterAll(t *testing.T) {
	for name, obstacle := range map[string]func(c *balancedCluster){
		"a failure": func(c *balancedCluster) { c.silence[clustertest.ID(6)] = time.Hour },
		"a reshard": func(c *balancedCluster) { c.apply(metadata.StartReshard{Shards: 7}) },
		"a paused migration": func(c *balancedCluster) {
			c.apply(metadata.MigrateSlots{From: 1, To: 2, Slots: []metadata.Range{{From: 0, To: 0}}})
			c.apply(metadata.PauseMigration{Migration: c.d.Migrations[0].ID})
			if plan.IsBalanceStalled(&c.d, nil) {
				c.d = c.d.AbandonStep()
			}
		},
		"off": func(c *balancedCluster) { c.apply(metadata.SetAutoBalance{Mode: metadata.BalanceOff}) },
	} {
		c := newBalancedCluster(t, 6, 6, 1)
		c.apply(metadata.SetAutoBalance{Mode: metadata.BalanceOn})
		c.rest()
		c.apply(metadata.Drain{Node: clustertest.ID(6)})
		shard := c.d.AutoBalance.Retiring[0]
		c.plan()
		if m := c.d.ActiveMove(shard); m != nil || len(c.d.Moves) == 0 {
			t.Fatalf("the moves are %+v, want some, but none of shard %d", c.d.Moves, shard)
		}
		obstacle(c)
		c.plan()
		if c.d.ActiveMove(shard) == nil {
			t.Errorf("after %s, shard %d stays on the draining node", name, shard)
		}
	}
}

func TestAutoBalanceWithZonesAndReadReplicas(t *testing.T) {
	for _, readsOnly := range []bool{false, true} {
		c := newBalancedCluster(t, 3, 3, 1)
		c.apply(metadata.SetReadReplicas{Replicas: 1})
		c.apply(metadata.SetAutoBalance{Mode: metadata.BalanceOn})
		c.add(4)
		c.d = c.d.Clone()
		c.d.Nodes[6].ReadsOnly = readsOnly
		c.rest()
		if want := len(c.d.LeaderNodes()); len(c.d.Shards) != want || c.d.IsBalancing() {
			t.Fatalf("%d shards, want %d; the run is %+v", len(c.d.Shards), want, c.d.AutoBalance)
		}
		for _, s := range c.d.Shards {
			zones := map[string]bool{}
			for _, node := range s.Replicas[:c.d.VotersIn(&s)] {
				zones[c.d.Node(node).Zone] = true
			}
			if len(s.Replicas) != 4 || len(zones) != 3 || c.d.PreferredLeaderCount(s.Replicas[0]) != 1 {
				t.Errorf("shard %d has the replicas %v, with voters in %d zones", s.ID, s.Replicas, len(zones))
			}
		}
	}
}

func TestReturningNodeIsFilledAgain(t *testing.T) {
	c := newBalancedCluster(t, 6, 6, 1)
	c.apply(metadata.SetAutoBalance{Mode: metadata.BalanceOn})
	c.rest()
	c.silence[clustertest.ID(6)] = time.Hour
	c.rest()
	if len(c.d.Shards) != 6 || c.used(clustertest.ID(6)) > 0 || c.d.IsBalancing() {
		t.Fatalf("after the failure: %d shards, and the run %+v", len(c.d.Shards), c.d.AutoBalance)
	}
	c.silence[clustertest.ID(6)] = 0
	c.rest()
	c.expectEven(6)
}

func TestFullCacheEvictsNothingForOneMoreNode(t *testing.T) {
	c := newBalancedCluster(t, 3, 3, 1)
	c.capacity = 3*gb + gb/10
	c.apply(metadata.SetAutoBalance{Mode: metadata.BalanceOn})
	c.add(1)
	c.rest()
	if advice := strings.Join(c.status().Balance.Advice, " "); len(c.d.Shards) != 3 || !strings.Contains(advice, "fewer shards than nodes") {
		t.Errorf("%d shards, with the advice %q", len(c.d.Shards), advice)
	}
}

func TestUndrainKeepsTheShard(t *testing.T) {
	c := newBalancedCluster(t, 6, 6, 1)
	c.apply(metadata.SetAutoBalance{Mode: metadata.BalanceOn})
	c.rest()
	c.apply(metadata.Drain{Node: clustertest.ID(6)})
	for len(c.d.Migrations) == 0 && c.advance() {
	}
	c.apply(metadata.Undrain{Node: clustertest.ID(6)})
	c.rest()
	c.expectEven(6)
}

func TestAutoBalanceWaitsForRepairsAndUpgrades(t *testing.T) {
	c := newBalancedCluster(t, 3, 3, 1)
	c.apply(metadata.SetAutoBalance{Mode: metadata.BalanceOn})
	c.add(3)
	c.silence[clustertest.ID(2)] = 10 * time.Second
	c.rest()
	if len(c.d.Shards) != 3 || c.copied > 0 {
		t.Fatalf("while a node is silent: %d shards, and %d bytes copied", len(c.d.Shards), c.copied)
	}
	delete(c.silence, clustertest.ID(2))
	c.d = c.d.Clone()
	c.d.Nodes[0].Release = "9.0.0"
	if got := plan.BalanceObstacle(&c.d); !strings.Contains(got, "different releases") {
		t.Errorf("during an upgrade, the obstacle is %q", got)
	}
}

func TestStepThatHasBegunWaitsForRecovery(t *testing.T) {
	c := newBalancedCluster(t, 3, 3, 1)
	c.apply(metadata.SetAutoBalance{Mode: metadata.BalanceOn})
	c.add(3)
	for c.d.Reshard == nil && c.advance() {
	}
	d := c.d.Clone()
	d.Shard(2).Born, d.Shard(2).Recovery = false, &metadata.Recovery{}
	if _, wait := plan.StepReshard(d, plan.ReshardInputs{Sizes: c.reports()}); wait != "shard 2 is being recovered" {
		t.Errorf("the reshard waits with %q", wait)
	}
}

func TestSingleRunRelievesSmallNodeForGood(t *testing.T) {
	c := newBalancedCluster(t, 9, 9, 1)
	c.capacities[clustertest.ID(1)] = c.capacity / 5
	c.rest()
	c.expectCopied(0)
	c.apply(metadata.SetAutoBalance{Mode: metadata.BalanceOnce})
	c.rest()
	// Each zone has a copy of all data, so the small node's zone is at 1.24 at best.
	if got := plan.NewBalanceInput(&c.d, c.reports(), true).Imbalance(); got.Data > 1.35 || c.d.AutoBalances() || c.d.IsBalancing() {
		t.Errorf("the run has left %+v and %+v", got, c.d.AutoBalance)
	}
	c.add(1)
	if c.d.AutoBalance != nil {
		t.Errorf("after a join with auto-balance off: %+v", c.d.AutoBalance)
	}
}

func TestBusySlotsMoveUnlessPlacedManually(t *testing.T) {
	c := newBalancedCluster(t, 3, 3, 1)
	c.apply(metadata.MigrateSlots{From: 2, To: 1, Slots: []metadata.Range{{From: 6000, To: 6000}}})
	c.finishMigrations()
	c.reads[6000] = 200
	for slot := uint16(100); slot < 3000; slot += 100 {
		c.reads[slot] = 100
	}
	if got := c.reports().BusySlots(&c.d); len(got) != plan.MaxBusySlots || got[0] != (plan.BusySlot{SlotLoad: plan.SlotLoad{Slot: 6000, RequestRate: plan.RequestRate{Reads: 200}, Tag: "tag"}, Shard: 1}) {
		t.Errorf("the busiest slots are %+v", got)
	}
	c.apply(metadata.SetAutoBalance{Mode: metadata.BalanceOnce})
	c.rest()
	if got := plan.NewBalanceInput(&c.d, c.reports(), true).Imbalance(); got.Load > 1.15 || !metadata.RangesOverlap(c.d.Shard(1).Slots, c.d.PinnedSlots) {
		t.Errorf("%+v, with the slots %v on shard 1", got, c.d.Shard(1).Slots)
	}
	c.apply(metadata.Rebalance{})
	if c.d.PinnedSlots != nil {
		t.Errorf("after a rebalance, %v are pinned", c.d.PinnedSlots)
	}
}

func TestStatusNamesIndivisibleLoad(t *testing.T) {
	c := newBalancedCluster(t, 3, 3, 1)
	c.reads[7] = 1000
	r := c.status()
	if got := r.Balance.Advice; len(got) != 1 || !strings.HasPrefix(got[0], "Slot 7 alone overloads") {
		t.Errorf("the advice is %q", got)
	}
	leader := metadata.Find(r.Nodes, func(n *status.NodeReport) bool { return n.ID == c.d.Shard(1).Replicas[0] })
	if want := (status.NodeShare{Data: 0.333, Load: 1}); *leader.Share != want {
		t.Errorf("the leader's share is %+v, want %+v", *leader.Share, want)
	}
}

// status returns the parts of a Report that depend on the sizes.
func (c *balancedCluster) status() *status.Report {
	r, sizes := &status.Report{}, c.reports()
	for _, n := range c.d.Nodes {
		holds := 0
		for _, s := range c.d.Shards {
			if slices.Contains(s.Replicas, n.ID) {
				holds++
			}
		}
		r.Nodes = append(r.Nodes, status.NodeReport{Node: n, Answers: c.silence[n.ID] == 0, Replicas: holds})
	}
	r.AddSizes(&c.d, sizes, &c.planner, time.Time{})
	r.AddBalance(&c.d, sizes)
	return r
}

func TestStatusWaitsForThePlanner(t *testing.T) {
	c := newBalancedCluster(t, 3, 6, 1)
	expect := func(want bool, when string, sizes *plan.SizeTable) {
		t.Helper()
		if got := c.status().AwaitsPlanner(&c.d, sizes, plan.Planner{}); got != want {
			t.Errorf("%s: %t, want %t", when, got, want)
		}
	}
	expect(false, "at rest", c.reports())
	before := c.reports()
	c.add(1)
	expect(true, "before a new node has reported", before)
	expect(true, "before its moves have begun", c.reports())
	c.silence[clustertest.ID(4)] = 10 * time.Second
	expect(false, "while it is silent", c.reports())
	delete(c.silence, clustertest.ID(4))
	c.rest()
	expect(false, "after its moves", c.reports())
}

func TestStatusNamesFullNodes(t *testing.T) {
	c := newBalancedCluster(t, 6, 6, 10)
	c.capacities[clustertest.ID(1)] = 20 * gb
	if got := status.FullNodesWarning(&c.d, c.reports()); got != "" {
		t.Errorf("for a cache: %q", got)
	}
	c.durable = true
	sizes := c.reports()
	want := "Node " + c.d.Node(clustertest.ID(1)).Client + " is full, so writes to its shards "
	if got := status.FullNodesWarning(&c.d, sizes); !strings.HasPrefix(got, want+"will soon be refused") || !strings.Contains(got, "auto-balance once") {
		t.Errorf("before a refusal: %q", got)
	}
	sizes.Nodes[clustertest.ID(2)].Refuses = "maxdisk"
	if got := status.FullNodesWarning(&c.d, sizes); !strings.HasPrefix(got, want+"are refused") {
		t.Errorf("after a refusal: %q", got)
	}

	c = newBalancedCluster(t, 3, 3, 30)
	c.durable = true
	c.apply(metadata.SetAutoBalance{Mode: metadata.BalanceOn})
	c.rest()
	if got := strings.Join(c.status().Warnings, " "); !strings.Contains(got, "needs another node") {
		t.Errorf("with three nearly full nodes: %q", got)
	}
}

func TestReshardAfterJoinsCopiesNothingTwice(t *testing.T) {
	c := newBalancedCluster(t, 3, 3, 2)
	c.add(3)
	c.plan()
	if len(c.d.Moves) == 0 {
		t.Fatal("no replica moves to the new nodes")
	}
	c.apply(metadata.StartReshard{Shards: 6})
	c.rest()
	c.expectEven(6)
	c.expectCopied(9)
}

func TestSetAutoBalanceRefusals(t *testing.T) {
	d := newSizedCluster(t, 3, 1).d
	standby := newBalancedCluster(t, 3, 1, 0).d
	standby.Source = clustertest.ClusterID
	for _, c := range []struct {
		d          metadata.Cluster
		mode, want string
	}{{standby, metadata.BalanceOn, "standby"}, {d, "yes", "invalid mode"}} {
		if _, err := (metadata.SetAutoBalance{Mode: c.mode}).Apply(c.d); !errors.Is(err, metadata.ErrRefused) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.mode, err, c.want)
		}
	}
	if got, err := (metadata.SetAutoBalance{Mode: metadata.BalanceOff}).Apply(d); err != nil || !reflect.DeepEqual(got, d) {
		t.Errorf("off has changed the metadata of a cluster that was never balanced: %+v, %v", got, err)
	}
}

// isSettled returns Report.Settled if every node answers, and every group has its desired members.
func (c *balancedCluster) isSettled() bool {
	var answers []*status.NodeStatus
	groups := []uint32{metadata.MetaGroup}
	for _, shard := range c.d.Shards {
		groups = append(groups, shard.ID)
	}
	for _, n := range c.d.Nodes {
		answer := &status.NodeStatus{Node: n.ID}
		for _, group := range groups {
			voters, learners := c.d.Desired(group)
			replica := status.ReplicaStatus{Group: group, Serves: voters[0] == n.ID}
			for _, member := range slices.Concat(voters, learners) {
				replica.Members = append(replica.Members, status.MemberInfo{Node: member, Votes: slices.Contains(voters, member)})
			}
			answer.Replicas = append(answer.Replicas, replica)
		}
		answers = append(answers, answer)
	}
	return status.NewReport(&c.d, answers, make([]*plan.Health, len(answers))).Settled
}

// An operator waits for a settled cluster before upgrading the next node, and a run waits for the end of the upgrade.
func TestRunDoesNotHoldUpAnUpgrade(t *testing.T) {
	c := newBalancedCluster(t, 3, 3, 1)
	c.apply(metadata.SetAutoBalance{Mode: metadata.BalanceOn})
	c.rest()
	upgrade := func(node int) {
		c.d = c.d.Clone()
		c.d.Node(clustertest.ID(node)).Release = "9.0.0"
	}
	c.silence[clustertest.ID(3)] = time.Hour
	c.rest()
	upgrade(3)
	c.silence[clustertest.ID(3)] = 0
	c.rest()
	if !c.d.IsBalancing() || !c.isSettled() {
		t.Errorf("after the first node has returned, settled is %t, with the run %+v", c.isSettled(), c.d.AutoBalance)
	}
	upgrade(2)
	upgrade(1)
	if c.isSettled() {
		t.Error("the cluster is settled although the run can proceed")
	}
}

func TestUndrainedNodeIsFilledWithAutoBalanceOff(t *testing.T) {
	for _, modes := range [][]string{{metadata.BalanceOnce}, {metadata.BalanceOn, metadata.BalanceOff}} {
		c := newBalancedCluster(t, 6, 6, 1)
		for _, mode := range modes {
			c.apply(metadata.SetAutoBalance{Mode: mode})
			c.rest()
		}
		c.apply(metadata.Drain{Node: clustertest.ID(6)})
		c.rest()
		c.apply(metadata.Undrain{Node: clustertest.ID(6)})
		c.rest()
		if c.used(clustertest.ID(6)) == 0 {
			t.Errorf("after %v, the undrained node stays empty", modes)
		}
	}
}
