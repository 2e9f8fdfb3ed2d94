package integration

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/internal/test/long"
)

// TestSubscriptionsThroughAFailover: programs that have subscribed with go-redis in a cluster go on to hear what is published when a
// node is gone, whichever it was. TestNodePrograms has the same of ioredis.
func TestSubscriptionsThroughAFailover(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	t.Parallel()
	nodes := startMembers(t, 3, failover, "--cluster-enabled", "yes", "--shards", "3")
	ctx, cancel := context.WithTimeout(context.Background(), 2*patience)
	defer cancel()
	// Where a leader hands a shard on, go-redis does not subscribe to its channels anew, and new clusters do so at first.
	awaitSpreadLeaders(t, nodes)
	client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrsOf(nodes), ClusterStateReloadInterval: mapAge})
	defer client.Close()

	shards := []string{"a", "b", "c"} // a channel of each shard
	subscriptions := []*redis.PubSub{client.Subscribe(ctx, "news"), client.PSubscribe(ctx, "n?ws")}
	for _, channel := range shards {
		subscriptions = append(subscriptions, client.SSubscribe(ctx, channel))
	}
	heard := make([]atomic.Int64, len(subscriptions)) // the last message of each
	for i, s := range subscriptions {
		defer s.Close()
		messages := s.Channel()
		go func() {
			for m := range messages {
				n, _ := strconv.ParseInt(m.Payload, 10, 64)
				heard[i].Store(n)
			}
		}()
	}

	said := int64(0)
	works := func(when string) {
		t.Helper()
		first := said
		eventually(t, "all subscribers hear "+when, func() bool {
			said++ // what is published in a failover may be lost
			client.Publish(ctx, "news", said)
			for _, channel := range shards {
				client.SPublish(ctx, channel, said)
			}
			for i := range heard {
				if heard[i].Load() <= first {
					return false
				}
			}
			return true
		})
	}
	works("at first")
	leader, _ := leaderOf(t, nodes)
	leader.kill()
	works("when a node is gone")
}
