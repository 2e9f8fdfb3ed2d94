package simulation

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
)

// awaitBalance waits until the run has ended, and returns the status.
func (r *region) awaitBalance() (report status.Report) {
	r.t.Helper()
	r.await("auto-balance is running", func() bool {
		time.Sleep(time.Second)
		var err error
		report, err = r.Members[0].status()
		return err == nil && report.Settled
	})
	return report
}

// expectEvenShares checks that each node that is up leads one shard, and has about its share of the data.
func (r *region) expectEvenShares(nodes int) {
	r.t.Helper()
	var report status.Report
	r.await("the leaders are not spread", func() bool {
		report = r.awaitBalance()
		return !slices.ContainsFunc(report.Nodes, func(n status.NodeReport) bool { return n.State == metadata.NodeUp && n.Leads != 1 })
	})
	if len(report.Groups) != nodes+1 {
		r.t.Fatalf("%d shards on %d nodes", len(report.Groups)-1, nodes)
	}
	for _, n := range report.Nodes {
		if n.State == metadata.NodeUp && n.Replicas != 3 {
			r.t.Errorf("node %s has %d replicas", n.Client, n.Replicas)
		}
	}
}

// TestAutoBalanceGrowsAndShrinks goes from three nodes to six and back. The meta group's leader crashes on the way.
func TestAutoBalanceGrowsAndShrinks(t *testing.T) {
	long.Test(t, "fills a cluster")
	for name, directives := range map[string][]string{
		"full cache":    {"--cluster-enabled", "yes", "--maxdisk", "4mb", "--maxmemory-policy", "allkeys-lru", "--evict-for-replicas", "yes"},
		"cluster mode":  {"--cluster-enabled", "yes"},
		"plain clients": nil,
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newRegion(t, 6, 1, append(directives, "--auto-balance", "yes", "--auto-balance-after", "3", "--replace-after", "600")...)
				all := r.Members
				r.Members, r.reshards = all[:3], true
				r.start()
				if name == "plain clients" {
					r.call(http.MethodPost, "/v1/placement/spread", admin.SpreadDatabasesRequest{
						PlacementRequest: admin.PlacementRequest{Databases: keyspace.DatabasesOf(0), Force: true}, Shards: 2}, nil)
				}
				r.expectEvenShares(3)
				if name == "full cache" {
					r.writeValues("key:", 5<<20)
				} else {
					r.writeValues("key:", 1<<20)
				}
				time.Sleep(5 * time.Second)
				keys := r.keys()

				r.Members = all
				each(r.Members, (*Node).Start)
				r.await("no slot has moved", func() bool { s := r.status(); return s.Reshard != nil && s.Reshard.Moved > 0 })
				leader := r.metaLeader()
				leader.Kill()
				leader.Start()
				r.expectEvenShares(6)
				if after := r.keys(); len(after) != len(keys) {
					t.Errorf("%d of %d keys are left on six nodes", len(after), len(keys))
				}

				for _, n := range all[3:] {
					r.call(http.MethodPost, admin.NodePath(n.addr(clientPort), "/drain"), nil, nil)
				}
				if name == "full cache" { // the shards may stay, because auto-balance evicts nothing
					r.awaitBalance()
				} else {
					r.expectEvenShares(3)
					if after := r.keys(); len(after) != len(keys) {
						t.Errorf("%d of %d keys are left on three nodes", len(after), len(keys))
					}
				}
				for _, n := range r.status().Nodes {
					if n.State == metadata.NodeDraining && n.Replicas > 0 {
						t.Errorf("node %s still has %d replicas", n.Client, n.Replicas)
					}
				}
			})
		})
	}
}

func TestAutoBalanceSpreadsBusySlotsAndRests(t *testing.T) {
	long.Test(t, "sends requests for two simulated minutes")
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 3, "--auto-balance", "yes", "--auto-balance-after", "5")
		r.start()
		r.expectEvenShares(3)
		var busy []string
		for i := 0; len(busy) < 30; i++ {
			if key := fmt.Sprintf("{tenant%d}:state", i); keyspace.Slot([]byte(key)) < metadata.Slots/3 {
				busy = append(busy, key)
			}
		}
		var clients []*client // one for each key, so that it stays at the key's master
		for range busy {
			c := r.client()
			defer c.close()
			clients = append(clients, c)
		}
		load := func(duration time.Duration) {
			for end := time.Now().Add(duration); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
				for i, c := range clients {
					c.pipeline(slices.Repeat([][]string{{"GET", busy[i]}}, 25)...)
				}
			}
		}
		load(time.Minute)
		rested := r.status()
		load(time.Minute)
		status := r.status()
		if status.Epoch != rested.Epoch {
			t.Errorf("the epoch has gone from %d to %d under a steady load", rested.Epoch, status.Epoch)
		}
		for _, n := range status.Nodes {
			if n.Share.Load > 1.25/3 {
				t.Errorf("node %s has %.2f of the load", n.Client, n.Share.Load)
			}
		}
		var slots []plan.BusySlot
		r.call(http.MethodGet, "/v1/busy-slots", nil, &slots)
		if len(slots) == 0 || !strings.HasPrefix(slots[0].Tag, "tenant") {
			t.Errorf("the busiest slots are %+v", slots)
		}
		var events []control.Event
		r.call(http.MethodGet, "/v1/events", nil, &events)
		if !slices.ContainsFunc(events, func(e control.Event) bool { return e.Kind == "balance" && strings.Contains(e.Details, "busier") }) {
			t.Errorf("no event gives the reason: %+v", events)
		}
	})
}

func TestAutoBalanceRelievesSmallNode(t *testing.T) {
	long.Test(t, "fills a cluster")
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 6, 6, "--maxdisk", "20mb", "--auto-balance-after", "5")
		r.Members[5].extraArgs = []string{"--maxdisk", "4mb", "--auto-balance-after", "5"}
		r.start()
		accepted := r.writeValues("key:", 12<<20)
		if verdict := r.status().Verdict; accepted >= 12<<20 || !strings.Contains(verdict, "is full, so writes to its shards") {
			t.Fatalf("after %d bytes: %s", accepted, verdict)
		}
		r.call(http.MethodPost, "/v1/auto-balance", admin.AutoBalanceRequest{Mode: "on"}, nil)
		var used, capacity, fullest float64
		for _, n := range r.awaitBalance().Nodes {
			used += float64(n.Space.Used.Disk)
			capacity += float64(n.Space.Capacity.Disk)
			fullest = max(fullest, float64(n.Space.Used.Disk)/float64(n.Space.Capacity.Disk))
		}
		if ratio := fullest / (used / capacity); ratio > 1.35 {
			t.Errorf("the fullest node has %.2f times its share", ratio)
		} else {
			t.Logf("the fullest node has %.2f times its share", ratio)
		}
		if got := r.writeValues("more:", 4<<20); got < 4<<20 {
			t.Errorf("only %d more bytes were accepted", got)
		}
	})
}
