package simulation

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/internal/test/long"
)

// unevenRegion has two shards on four nodes. The node crowded holds both and leads shard 2. The leader of shard 1 holds
// no other shard.
type unevenRegion struct {
	*region
	crowded *Node
}

// shardTags has a hash tag of each shard.
var shardTags = map[int]string{1: "{b}", 2: "{a}"}

func newUnevenRegion(t *testing.T, directives ...string) *unevenRegion {
	r := &unevenRegion{region: newRegion(t, 4, 2, directives...)}
	r.start()
	leaders := map[uint32]metadata.NodeID{}
	var report status.Report
	r.await("each node has a replica", func() bool {
		report = r.status()
		return len(report.Moves) == 0 && !slices.ContainsFunc(report.Nodes, func(n status.NodeReport) bool { return n.Replicas == 0 })
	})
	holds := func(shard int, node metadata.NodeID) bool {
		return slices.ContainsFunc(report.Groups[shard].Replicas, func(replica status.ReplicaReport) bool { return replica.Node == node })
	}
	for _, n := range report.Nodes {
		if !holds(2, n.ID) {
			leaders[1] = n.ID
		} else if holds(1, n.ID) {
			leaders[2], r.crowded = n.ID, r.Members[r.NodeIndex(n.Client)]
		}
	}
	for shard := uint32(1); shard <= 2; shard++ {
		r.call(http.MethodPut, fmt.Sprintf("/v1/shards/%d/leader", shard), map[string]any{"node": leaders[shard]}, nil)
		r.await("the leader has changed", func() bool { return r.status().Groups[shard].Leader == leaders[shard] })
	}
	return r
}

// fill writes some bytes to some shards in turn, and returns how many were accepted.
func (r *unevenRegion) fill(prefix string, bytes int, shards ...int) (accepted int) {
	r.t.Helper()
	c := r.client()
	defer c.close()
	for i := range bytes / bulkKeys.valueBytes {
		k := cachedKey{name: fmt.Sprint(prefix, shardTags[shards[i%len(shards)]], i), kind: &bulkKeys}
		if _, err := c.do("SET", k.name, k.value(1)); !hasCode(err, "OOM") {
			check(r.t, err)
			accepted += bulkKeys.valueBytes
		}
		time.Sleep(150 * time.Millisecond)
	}
	time.Sleep(3 * time.Second)
	return accepted
}

// expectBytes checks that a shard's values have at least some size.
func (r *unevenRegion) expectBytes(shard, want int) {
	r.t.Helper()
	c := r.client()
	defer c.close()
	keys, err := c.keys("*:" + shardTags[shard] + "*")
	check(r.t, err)
	if got := len(keys) * bulkKeys.valueBytes; got < want {
		r.t.Errorf("shard %d has %d bytes, want at least %d", shard, got, want)
	}
}

func (r *unevenRegion) expectWithin(field string, limit int) {
	r.t.Helper()
	if got, err := strconv.Atoi(r.crowded.info(field)); err != nil || got > limit {
		r.t.Errorf("%s is %d, %v; want at most %d", field, got, err, limit)
	}
}

func TestLeaderRespectsLimitOfCrowdedFollower(t *testing.T) {
	long.Test(t, "fills six clusters")
	const limit = 4 << 20
	for field, directives := range map[string][]string{
		"store_bytes_on_disk": {"--maxdisk", "4mb"},
		"larder_front_data":   {"--overflow", "no", "--maxmemory", "5mb"},
	} {
		run := func(name, policy string, test func(*unevenRegion)) {
			t.Run(field+"/"+name, func(t *testing.T) {
				simulate(t, func(t *testing.T) {
					r := newUnevenRegion(t, append([]string{"--maxmemory-policy", policy}, directives...)...)
					test(r)
					r.expectWithin(field, limit)
				})
			})
		}
		run("evicts", "allkeys-lru", func(r *unevenRegion) {
			r.expectBytes(1, r.fill("old:", limit*9/16, 1)) // more than an equal part, while there is room
			r.fill("key:", 2*limit, 1, 2)
			r.expectBytes(1, limit/5)
			r.expectBytes(2, limit/5)
		})
		run("refuses", "noeviction", func(r *unevenRegion) {
			r.fill("key:", limit/4, 2)
			r.expectBytes(1, max(r.fill("key:", limit, 1), limit/3))
			r.expectBytes(2, limit/4)
		})
		run("unread feed", "allkeys-lru", func(r *unevenRegion) {
			r.expect("OK", "FEED.CREATE", "changes", "VALUES", "NEW", "MAXVALUE", "65536")
			r.fill("key:", limit/2, 2)
			r.fill("key:", limit, 1)
			for shard := range shardTags {
				if got := r.fill("new:", limit/8, shard); got != limit/8 {
					r.t.Errorf("shard %d has accepted %d of %d bytes", shard, got, limit/8)
				}
				// A ceiling counts the feed as it was up to two seconds ago. At this rate and limit, the feed grows by more than
				// the room for keys in that time, so only a key that follows a pause is certain to stay.
				r.fill("last:", bulkKeys.valueBytes, shard)
				r.expectBytes(shard, bulkKeys.valueBytes)
			}
		})
	}
}

// The shard outgrows an equal share of the memory before the shares are next adapted, as a new replica does.
func TestShardThatGrowsQuicklyUsesTheRoomOfOthers(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 1, 2, "--overflow", "no", "--maxmemory", "5mb", "--maxmemory-policy", "allkeys-lru")
		r.start()
		for i := range 80 { // about three quarters of the limit
			k := cachedKey{name: fmt.Sprint(shardTags[1], i), kind: &bulkKeys}
			r.expect("OK", "SET", k.name, k.value(1))
		}
		if got := r.info("evicted_keys"); got != "0" {
			t.Errorf("%s keys were evicted, want 0", got)
		}
	})
}
