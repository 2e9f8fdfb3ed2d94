package integration

import (
	"context"
	"strconv"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/internal/test/long"
)

// TestManyShards spreads the leaders of 64 shards over three nodes, and checks that all shards and acknowledged writes survive
// the loss of a node. It uses the default election timeout.
func TestManyShards(t *testing.T) {
	long.Test(t, "waits for failovers")
	const shards, keys = 64, 200
	members := startMembers(t, 3, failover, "--cluster-enabled", "yes", "--shards", strconv.Itoa(shards))
	r := clusterStatus(t, members[0])
	if len(r.Groups) != shards+1 {
		t.Fatalf("the cluster has %d groups, want %d", len(r.Groups), shards+1)
	}
	eventually(t, "each node leads its share", func() bool {
		for _, n := range clusterStatus(t, members[0]).Nodes {
			if n.Leads < shards/4 || n.Replicas != shards {
				return false
			}
		}
		return true
	})
	client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrsOf(members), ClusterStateReloadInterval: slotMapReloadInterval})
	defer client.Close()
	ctx := context.Background()
	for i := range keys {
		eventually(t, "a write is accepted", func() bool { return client.Set(ctx, "key"+strconv.Itoa(i), i, 0).Err() == nil })
	}
	members[1].Kill()
	for i := range keys {
		key := "key" + strconv.Itoa(i)
		eventually(t, key+" is served", func() bool {
			got, err := client.Get(ctx, key).Int()
			if err == nil && got != i {
				t.Fatalf("%s is %d, want %d", key, got, i)
			}
			return err == nil && client.Set(ctx, key, i, 0).Err() == nil
		})
	}
	members[1].Start()
	awaitSettled(t, members[0], 3)
}
