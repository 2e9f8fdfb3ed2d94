package cluster

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/internal/test/long"
)

const gb = 1 << 30

// sizedCluster is a model of a cluster with data, in which moves and migrations complete at once. It fails the test if one
// overfills a node.
type sizedCluster struct {
	t        rapid.TB
	d        metadata.Cluster
	silence  plan.Silence
	planner  plan.Planner
	capacity int64
	slots    []int64 // the size of each slot
	durable  bool
	unfit    map[metadata.NodeID]bool
	moves    int
}

// newSizedCluster returns a settled, empty cluster in three zones, whose nodes have a capacity of 100 GB.
func newSizedCluster(t rapid.TB, nodes, shards int) *sizedCluster {
	c := &sizedCluster{t: t, silence: plan.Silence{}, planner: plan.Planner{ReplaceAfter: time.Minute}, capacity: 100 * gb, slots: make([]int64, metadata.Slots), unfit: map[metadata.NodeID]bool{}}
	c.planner.EnsureDefaults()
	var err error
	if c.d, err = metadata.Found(clustertest.ClusterID, 1, sizedNode(1), shards, 3); err != nil {
		t.Fatal(err)
	}
	c.join(nodes - 1)
	c.moves = 0
	return c
}

func sizedNode(n int) metadata.Node {
	node := clustertest.Nodes(n, 1, 3)[0]
	return node
}

func (c *sizedCluster) change(change func(metadata.Cluster) (metadata.Cluster, error)) bool {
	c.t.Helper()
	next, changed, err := metadata.ApplyChange(c.d, change)
	if err != nil {
		c.t.Fatal(err)
	}
	c.d = next
	return changed
}

func (c *sizedCluster) apply(o metadata.Op) { c.t.Helper(); c.change(o.Apply) }

func (c *sizedCluster) join(n int) {
	c.t.Helper()
	for range n {
		c.apply(metadata.Join{Node: sizedNode(len(c.d.Nodes) + 1)})
	}
	c.settle()
}

// fill gives the shards sizes in GB. The last size applies to all further shards.
func (c *sizedCluster) fill(sizes ...int64) {
	for i, s := range c.d.Shards {
		for slot := range metadata.SlotsIn(s.Slots) {
			c.slots[slot] = sizes[min(i, len(sizes)-1)] * gb / int64(metadata.CountSlots(s.Slots))
		}
	}
}

func (c *sizedCluster) sizeOf(ranges []metadata.Range) (bytes int64) {
	for slot := range metadata.SlotsIn(ranges) {
		bytes += c.slots[slot]
	}
	return bytes
}

func (c *sizedCluster) used(node metadata.NodeID) (bytes int64) {
	for _, s := range c.d.Shards {
		if slices.Contains(s.Replicas, node) {
			bytes += c.sizeOf(s.Slots)
		}
	}
	return bytes
}

// sizes returns what the responsive nodes would report.
func (c *sizedCluster) sizes(weights bool) *plan.SizeTable {
	var reports []*plan.NodeSizes
	for _, n := range c.d.Nodes {
		if c.silence[n.ID] > 0 {
			continue
		}
		report := &plan.NodeSizes{Node: n.ID, Capacity: plan.Size{Disk: c.capacity}, Unfit: c.unfit[n.ID], Replicas: map[uint32]plan.ReplicaSize{}}
		for _, s := range c.d.Shards {
			if !slices.Contains(s.Replicas, n.ID) {
				continue
			}
			first := slices.IndexFunc(s.Replicas, func(id metadata.NodeID) bool { return c.silence[id] == 0 })
			r := plan.ReplicaSize{Size: plan.Size{Disk: c.sizeOf(s.Slots)}, Current: true, Leads: s.Replicas[first] == n.ID, Evictable: !c.durable}
			if weights && r.Leads {
				r.SlotWeights = map[uint16]int64{}
				for slot := range metadata.SlotsIn(s.Slots) {
					r.SlotWeights[slot] = c.slots[slot]
				}
			}
			report.Replicas[s.ID] = r
		}
		reports = append(reports, report)
	}
	return plan.NewSizeTable(&c.d, reports)
}

func (c *sizedCluster) checkRoom(node metadata.NodeID, more int64, cause any) {
	c.t.Helper()
	if used := c.used(node) + more; used > c.capacity {
		c.t.Fatalf("%+v puts %d GB on a node with room for %d", cause, used/gb, c.capacity/gb)
	}
}

// settle runs the planner until it changes nothing.
func (c *sizedCluster) settle() {
	c.t.Helper()
	for range 1000 {
		for _, s := range c.d.Shards {
			if !s.Born {
				c.apply(metadata.SetBorn{Shard: s.ID, Node: s.Founder})
			}
		}
		sizes := c.sizes(false)
		if !c.change(func(d metadata.Cluster) (metadata.Cluster, error) {
			return c.planner.PlanWithSizes(d, c.silence, sizes, 0), nil
		}) {
			return
		}
		for _, m := range c.d.Moves {
			if m.To != "" && !c.planner.EvictForReplicas {
				var leaving int64
				for _, other := range c.d.Moves {
					if other.From == m.To {
						leaving += c.sizeOf(c.d.Shard(other.Shard).Slots)
					}
				}
				c.checkRoom(m.To, leaving, m)
			}
		}
		for _, m := range c.d.Moves {
			c.moves++
			c.apply(metadata.EndMove{Move: m.ID, To: m.To})
		}
	}
	c.t.Fatal("the planner does not converge")
}

func (c *sizedCluster) lose(node metadata.NodeID) {
	c.t.Helper()
	c.silence[node] = time.Hour
	c.settle()
}

func (c *sizedCluster) expectWarning(want string) {
	c.t.Helper()
	if got := status.RoomWarning(&c.d, c.sizes(false), &c.planner); !strings.Contains(got, want) || want == "" && got != "" {
		c.t.Errorf("the warning is %q, want %q", got, want)
	}
}

func (c *sizedCluster) expectUsed(node metadata.NodeID, wantGB int64) {
	c.t.Helper()
	if got := (c.used(node) + gb/2) / gb; got != wantGB {
		c.t.Errorf("node %s has %d GB, want %d", c.d.Node(node).Client, got, wantGB)
	}
}

func TestLostNodeIsNotReplacedWithoutRoom(t *testing.T) {
	for _, durable := range []bool{true, false} {
		c := newSizedCluster(t, 6, 2)
		c.durable = durable
		c.fill(40)
		c.expectWarning("")
		c.fill(60)
		c.expectWarning("could not be replaced if one were lost, because node 10.0.0.")
		c.lose(clustertest.ID(6))
		c.expectUsed(clustertest.ID(6), 60)
		c.expectWarning("needs a new replica, but node 10.0.0.")
		c.expectWarning("lacks 21.5 GB of disk space")

		c.planner.EvictForReplicas = true
		if c.settle(); (c.used(clustertest.ID(6)) > 0) != durable {
			t.Errorf("with evict-for-replicas and durable=%v, the lost node has %d bytes", durable, c.used(clustertest.ID(6)))
		}
		if durable {
			c.join(1)
			c.expectUsed(clustertest.ID(6), 0)
			c.expectUsed(clustertest.ID(7), 60)
		}
	}
}

func TestRoomComesBeforeZones(t *testing.T) {
	c := newSizedCluster(t, 6, 2)
	c.join(1) // a spare in the zone of nodes 1 and 4
	c.fill(60)
	c.lose(clustertest.ID(6))
	c.expectUsed(clustertest.ID(6), 0)
	c.expectUsed(clustertest.ID(7), 60)
	c.fill(10) // now the neighbor has room, and the zones are evened out
	c.settle()
	c.expectUsed(clustertest.ID(3), 20)
}

func TestEmptyNodeReplacesNodeOfFullCache(t *testing.T) {
	for _, shards := range []int{1, 2, 20} {
		c := newSizedCluster(t, 3, shards)
		c.fill(102 / int64(shards)) // eviction keeps a cache slightly above its capacity
		c.capacity = 98 * gb
		replacement := sizedNode(4)
		replacement.Peer, replacement.Client = c.d.Nodes[2].Peer, c.d.Nodes[2].Client
		c.apply(metadata.Join{Node: replacement, Superseded: []metadata.NodeID{clustertest.ID(3)}})

		c.silence[clustertest.ID(3)], c.silence[clustertest.ID(4)] = time.Hour, time.Millisecond // the new node is alive, but has not reported yet
		c.settle()
		if got := c.d.Shards[0].Replicas; !slices.Contains(got, clustertest.ID(3)) {
			t.Fatalf("before a replacement is known to fit, the replicas are %v", got)
		}

		delete(c.silence, clustertest.ID(4))
		c.planner.EvictForReplicas, c.durable = true, true // turns the model's check off, and allows no eviction
		c.settle()
		if got, want := c.used(clustertest.ID(4)), c.used(clustertest.ID(1)); got != want {
			t.Errorf("%d shards: the new node has %d bytes, want %d", shards, got, want)
		}
	}
}

func TestUpgradeAloneMovesNoData(t *testing.T) {
	c := newSizedCluster(t, 6, 8)
	c.d.BalanceBytes = false
	for _, s := range c.d.Shards {
		for slot := range metadata.SlotsIn(s.Slots) {
			if slices.Contains(s.Replicas, clustertest.ID(1)) {
				c.slots[slot] = 5 << 20
			}
		}
	}
	for _, n := range c.d.Nodes {
		c.apply(metadata.Join{ClusterID: clustertest.ClusterID, Node: n})
	}
	if c.settle(); c.moves != 0 {
		t.Fatalf("%d replicas have moved", c.moves)
	}
	c.apply(metadata.Rebalance{})
	c.settle()
	c.expectUsed(clustertest.ID(1), 20)
	c.expectUsed(clustertest.ID(4), 20)
}

func TestBalanceHasHysteresisAndAvoidsUnfitNodes(t *testing.T) {
	c := newSizedCluster(t, 3, 12)
	c.fill(5)
	c.unfit[clustertest.ID(4)] = true
	c.join(3)
	c.expectUsed(clustertest.ID(4), 0)
	clear(c.unfit)
	c.settle()
	c.expectUsed(clustertest.ID(4), 30)
	c.moves = 0
	for round := range 12 {
		sizes := slices.Repeat([]int64{5}, 12)
		sizes[round], sizes[(round+5)%12] = 7, 3
		c.fill(sizes...)
		c.settle()
	}
	if c.moves != 0 {
		t.Errorf("small changes of the sizes have moved %d replicas", c.moves)
	}
}

// TestNoMoveOverfillsNode relies on the check in settle.
func TestNoMoveOverfillsNode(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	rapid.Check(t, func(t *rapid.T) {
		c := newSizedCluster(t, rapid.IntRange(3, 9).Draw(t, "nodes"), rapid.IntRange(1, 10).Draw(t, "shards"))
		c.fill(rapid.SliceOfN(rapid.Int64Range(0, 50), 10, 10).Draw(t, "sizes")...)
		c.capacity = gb
		for _, n := range c.d.Nodes {
			c.capacity = max(c.capacity, c.used(n.ID))
		}
		c.capacity += rapid.Int64Range(0, 30).Draw(t, "free") * gb
		for range 4 {
			node := rapid.SampledFrom(c.d.Nodes).Draw(t, "node").ID
			switch rapid.IntRange(0, 2).Draw(t, "event") {
			case 0:
				c.join(1)
			case 1:
				c.d = clustertest.ApplyIfAccepted(c.d, metadata.Drain{Node: node})
			case 2:
				if len(c.silence) < 2 {
					c.silence[node] = time.Hour
				}
			}
			c.settle()
			for _, s := range c.d.Shards {
				if len(s.Replicas) != 3 {
					t.Fatalf("shard %d has the replicas %v", s.ID, s.Replicas)
				}
			}
		}
	})
}

func TestRoomCountsMigrationsAndMemory(t *testing.T) {
	c := newSizedCluster(t, 6, 2)
	c.fill(45, 20)
	node := c.d.Shards[1].Replicas[0]
	if !plan.NewRoom(&c.d, c.sizes(false), false).Fits(node, 1, plan.ForRepair) {
		t.Fatal("65 GB do not fit")
	}
	c.apply(metadata.MigrateSlots{From: 1, To: 2, Slots: c.d.Shards[0].Slots})
	if plan.NewRoom(&c.d, c.sizes(false), false).Fits(node, 1, plan.ForRepair) {
		t.Error("110 GB fit")
	}

	c.d.Migrations = nil
	reports := slices.Collect(maps.Values(c.sizes(false).Nodes))
	for _, n := range reports {
		n.Capacity.Memory = 10e9
		for shard, r := range n.Replicas {
			r.Memory = 6e9
			n.Replicas[shard] = r
		}
	}
	short := plan.Shortage{Node: node, Shard: 1, Lack: plan.NewRoom(&c.d, plan.NewSizeTable(&c.d, reports), false).LackForReplica(node, 1, plan.ForRepair)}
	if got, want := short.Describe(&c.d), fmt.Sprintf("node %s lacks 2.0 GB of memory for shard 1", c.d.Node(node).Client); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
