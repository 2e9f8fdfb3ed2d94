package simulation

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
)

// writeValues writes keys of 8 KB until some bytes have been accepted or a write is refused, and returns the accepted bytes.
func (r *region) writeValues(prefix string, bytes int) (accepted int) {
	r.t.Helper()
	kind := keyKind{valueBytes: 8 << 10}
	c := r.client()
	defer c.close()
	for i := 0; accepted < bytes; i++ {
		k := cachedKey{name: fmt.Sprint(prefix, i), kind: &kind}
		_, err := c.do("SET", k.name, k.value(1))
		if hasCode(err, "MOVED") {
			_, err = c.do("SET", k.name, k.value(1))
		}
		if hasCode(err, "OOM") {
			break
		}
		check(r.t, err)
		accepted += kind.valueBytes
		time.Sleep(20 * time.Millisecond)
	}
	return accepted
}

func (r *region) expectRefusal(want, method, path string, body any) {
	r.t.Helper()
	if err := r.Members[0].call(method, path, body, nil); err == nil || !strings.Contains(err.Error(), want) {
		r.t.Errorf("%s %s: %v, want %q", method, path, err, want)
	}
}

// metaLeader returns the node that leads the meta group.
func (r *region) metaLeader() (leader *Node) {
	r.t.Helper()
	r.await("the meta group has no leader", func() bool {
		status := r.status()
		for _, n := range status.Nodes {
			if n.ID == status.Groups[0].Leader {
				leader = r.Members[r.NodeIndex(n.Client)]
			}
		}
		return leader != nil
	})
	return leader
}

func (r *region) awaitReshard(shards int) {
	r.t.Helper()
	r.await("the reshard is in progress", func() bool {
		time.Sleep(time.Second)
		status, err := r.Members[0].status()
		return err == nil && status.Settled && len(status.Groups) == shards+1
	})
}

// TestFullCacheGrowsWithoutEvictions follows the manual from three nodes to six. The meta group's leader crashes on the way.
func TestFullCacheGrowsWithoutEvictions(t *testing.T) {
	long.Test(t, "fills a cluster")
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 6, 1, "--cluster-enabled", "yes", "--maxdisk", "4mb", "--maxmemory-policy", "allkeys-lru", "--replace-after", "600")
		all := r.Members
		r.Members = all[:3]
		r.start()
		r.writeValues("key:", 5<<20)
		time.Sleep(5 * time.Second)
		keys := r.keys()
		r.expectRefusal("of disk space for shard 2: add nodes", http.MethodPost, "/v1/reshard", admin.ReshardRequest{Shards: 2})

		r.Members = all
		r.start()
		r.call(http.MethodPost, "/v1/reshard", admin.ReshardRequest{Shards: 4, DryRun: true}, nil)
		if status := r.status(); status.Reshard != nil || len(status.Groups) != 2 || status.Groups[1].Load.Keys != int64(len(keys)) {
			t.Fatalf("after the dry run: %+v, with the load %+v", status, status.Groups[1].Load)
		}
		r.call(http.MethodPost, "/v1/reshard", admin.ReshardRequest{Shards: 4}, nil)
		r.await("no slot has moved", func() bool { return r.status().Reshard.Moved > 0 })
		leader := r.metaLeader()
		leader.Kill()
		leader.Start()
		r.awaitReshard(4)
		time.Sleep(5 * time.Second)
		if after := r.keys(); len(after) != len(keys) {
			t.Errorf("%d of %d keys are left", len(after), len(keys))
		}
	})
}

func TestLostNodeDoesNotOverfillOthers(t *testing.T) {
	long.Test(t, "fills a cluster")
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 6, 2, "--maxdisk", "4mb")
		r.start()
		r.await("a node has two replicas", func() bool { return r.status().Imbalance.Replicas == 1 })
		if got := r.writeValues("key:", 9<<19); got < 9<<19 {
			t.Fatalf("only %d bytes were accepted", got)
		}
		if verdict := r.status().Verdict; !strings.Contains(verdict, "could not be replaced") {
			t.Errorf("before the loss: %s", verdict)
		}
		r.expectRefusal("lacks", http.MethodPost, admin.NodePath(r.Members[5].addr(clientPort), "/drain"), nil)
		r.Members[5].Kill()
		time.Sleep(15 * time.Second)
		if verdict := r.status().Verdict; !strings.Contains(verdict, "needs a new replica, but node") {
			t.Errorf("after the loss: %s", verdict)
		}
		r.await("the metric is missing", func() bool {
			return r.metaLeader().info("unplaced_replicas") == "1"
		})
		if got := r.writeValues("new:", 128<<10); got < 128<<10 {
			t.Errorf("only %d more bytes were accepted", got)
		}
	})
}

// TestShardsShareDatabaseLimit has nodes that lack some shards, and learn their sizes from the meta group's leader.
func TestShardsShareDatabaseLimit(t *testing.T) {
	const limit = 1 << 20
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 3, "--replicas", "1")
		each(r.Members, (*Node).Start)
		r.await("the shards are not spread", func() bool {
			status, err := r.Members[0].status()
			return err == nil && len(status.Nodes) == 3 && status.Settled && status.Imbalance.Replicas == 1
		})
		r.expect("OK", "DB.CONFIG", "0", "MAXBYTES", fmt.Sprint(limit), "POLICY", "noeviction")
		time.Sleep(time.Second)
		if got := r.writeValues("{b}", 2*limit); got < limit*95/100 || got > limit*105/100 {
			t.Errorf("one hash tag took %d bytes under a limit of %d", got, limit)
		}
		time.Sleep(3 * time.Second)
		if got := r.writeValues("{a}", limit); got > limit/20 {
			t.Errorf("another shard took %d more bytes", got)
		}
		r.expect("OK", "DB.CONFIG", "0", "POLICY", "allkeys-lru")
		time.Sleep(time.Second)
		r.writeValues("{a}", limit/4)
		time.Sleep(4 * time.Second)
		sizes := map[string]int{}
		for key := range r.keys() {
			sizes[key[:3]] += 8 << 10
		}
		if total := sizes["{a}"] + sizes["{b}"]; sizes["{a}"] != limit/4 || total < limit*9/10 || total > limit {
			t.Errorf("the hash tags have %v bytes under a limit of %d", sizes, limit)
		}
	})
}

func TestSecondShardNeedsEmptyDatabases(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 1, 1)
		r.start()
		r.expectRefusal("has cluster-enabled no", http.MethodPost, "/v1/reshard", admin.ReshardRequest{Shards: 2})
		r.expect("OK", "SET", "key", "value")
		r.mustDo("MOVE", "key", "3")
		r.Members[0].Stop()
		r.Members[0].extraArgs = []string{"--cluster-enabled", "yes"}
		r.start()
		r.expectRefusal("database 3 has keys", http.MethodPost, "/v1/reshard", admin.ReshardRequest{Shards: 2})
		r.expectRefusal("database 3 has keys", http.MethodPost, "/v1/shards", metadata.AddShards{Count: 1})
	})
}

// TestShardsMergeWithoutClusterMode restarts a node of three shards with cluster-enabled no. It serves all keys, before and after a
// reshard to one shard.
func TestShardsMergeWithoutClusterMode(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 1, 3)
		r.start()
		r.writeValues("key:", 80<<10)
		r.Members[0].Stop()
		r.Members[0].extraArgs = []string{"--cluster-enabled", "no", "--shards", "1"}
		r.Members[0].Start()
		servesAll := func() bool {
			reply, err := r.Members[0].Command("KEYS", "*")
			return err == nil && len(reply.Elements) == 10
		}
		r.await("the node does not serve all shards", servesAll)
		time.Sleep(time.Second) // all shards have a leader
		r.call(http.MethodPost, "/v1/reshard", admin.ReshardRequest{Shards: 1}, nil)
		r.awaitReshard(1)
		r.await("the node does not serve all keys", servesAll)
	})
}

// The log is archived once an hour, so the removal comes before the shard's next upload.
func TestRemovedShardLeavesItsLogInTheArchive(t *testing.T) {
	long.Test(t, "simulates a migration and a restore")
	simulate(t, func(t *testing.T) {
		source, location := newSource(t, 1, 2, "--backup-log-interval", "3600")
		time.Sleep(5 * time.Second)
		source.expect("OK", "SET", "a", "1") // in shard 2
		time.Sleep(time.Second)
		at := time.Now()
		time.Sleep(time.Second)
		source.expectRefusal("migrate them first", http.MethodDelete, "/v1/shards/2", nil)
		source.migrate(2, 1, source.status().Groups[2].Slots...)
		source.call(http.MethodDelete, "/v1/shards/2", nil, nil)
		source.await("the shard is removed", func() bool { return len(source.status().Groups) == 2 })
		time.Sleep(time.Second)
		source.Members[0].Stop()

		restored := newRegion(t, 1, 2, "--restore-from", location, "--restore-at", at.UTC().Format(time.RFC3339Nano))
		restored.start()
		restored.expect("1", "GET", "a")
	})
}

func TestFlushCoversTheShardsOfACurrentMaster(t *testing.T) {
	long.Test(t, "simulates changes of leaders")
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 2)
		r.start()
		lead := func(shard, node int) {
			t.Helper()
			report := r.status()
			i := slices.IndexFunc(report.Nodes, func(n status.NodeReport) bool { return r.NodeIndex(n.Client) == node })
			r.call(http.MethodPut, fmt.Sprintf("/v1/shards/%d/leader", shard), map[string]any{"node": report.Nodes[i].ID}, nil)
			r.await("the leader has changed", func() bool { return r.status().Groups[shard].Leader == report.Nodes[i].ID })
			time.Sleep(time.Second)
		}
		expect := func(node int, want string, command ...string) {
			t.Helper()
			reply, err := r.Members[node].Command(command...)
			if got := fmt.Sprint(reply.Text, err); !strings.Contains(got, want) {
				t.Fatalf("%v on node %d returned %q, want %q", command, node, got, want)
			}
		}
		lead(1, 0)
		lead(2, 0)
		r.expect("OK", "SET", "b", "in shard 1")
		r.expect("OK", "SET", "a", "in shard 2")
		lead(2, 1)
		expect(0, "OK", "FLUSHALL")
		expect(0, "OK", "SET", "b", "new", "NX")
		expect(1, "in shard 2", "GET", "a")
		expect(1, "OK", "FLUSHALL")
		expect(1, "OK", "SET", "a", "new", "NX")

		lead(1, 1)
		expect(0, "READONLY", "FLUSHALL")
		expect(1, "new", "GET", "b")
	})
}

// TestNewShardSurvivesARestartOfItsFounder crashes the node that bootstraps a shard, before it can report that. It restarts with
// metadata that lacks the shard.
func TestNewShardSurvivesARestartOfItsFounder(t *testing.T) {
	t.Run("before its first entry", func(t *testing.T) { testRestartOfFounder(t, 0) })
	t.Run("after its election", func(t *testing.T) { testRestartOfFounder(t, 300*time.Millisecond) })
}

func testRestartOfFounder(t *testing.T, delay time.Duration) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1)
		r.start()
		move := admin.MoveDatabasesRequest{PlacementRequest: admin.PlacementRequest{Databases: keyspace.DatabasesOf(1), Force: true}}
		check(t, r.Members[0].call(http.MethodPost, "/v1/placement/move", move, nil))
		founder := -1
		for deadline := time.Now().Add(10 * time.Second); founder < 0 && time.Now().Before(deadline); time.Sleep(time.Millisecond) {
			founder = slices.IndexFunc(r.Members, func(n *Node) bool {
				_, err := n.disk.Stat(filepath.Join(n.dataDir(), "shard-2"))
				return err == nil
			})
		}
		if founder < 0 {
			t.Fatal("no node has created the shard")
		}
		heal := r.setLinks(LinkState{Cut: true}, r.links(founder, []int{(founder + 1) % 3, (founder + 2) % 3}, true, true)...)
		time.Sleep(delay)
		r.Members[founder].Kill()
		heal()
		r.Members[founder].Start()
		r.awaitReshard(2)
	})
}
