package integration

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/internal/test/long"
)

// go-redis cluster subscribers keep receiving messages after a node is killed. TestNodePrograms checks the same for ioredis.
func TestSubscriptionsAcrossFailover(t *testing.T) {
	long.Test(t, "waits for failovers")
	t.Parallel()
	members := startMembers(t, 3, failover, "--cluster-enabled", "yes", "--shards", "3")
	ctx, cancel := context.WithTimeout(context.Background(), 2*waitTimeout)
	defer cancel()
	// go-redis does not resubscribe to shard channels after a leadership transfer, and a new cluster starts with some transfers.
	awaitSpreadLeaders(t, members)
	client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrsOf(members), ClusterStateReloadInterval: slotMapReloadInterval})
	defer client.Close()

	shards := []string{"a", "b", "c"} // one channel per shard
	subscriptions := []*redis.PubSub{client.Subscribe(ctx, "news"), client.PSubscribe(ctx, "n?ws")}
	for _, channel := range shards {
		subscriptions = append(subscriptions, client.SSubscribe(ctx, channel))
	}
	received := make([]atomic.Int64, len(subscriptions)) // the last message of each subscription
	for i, s := range subscriptions {
		defer s.Close()
		messages := s.Channel()
		go func() {
			for m := range messages {
				n, _ := strconv.ParseInt(m.Payload, 10, 64)
				received[i].Store(n)
			}
		}()
	}

	published := int64(0)
	awaitDelivery := func(when string) {
		t.Helper()
		first := published
		eventually(t, "all subscribers receive messages "+when, func() bool {
			published++ // messages may be lost during a failover
			client.Publish(ctx, "news", published)
			for _, channel := range shards {
				client.SPublish(ctx, channel, published)
			}
			for i := range received {
				if received[i].Load() <= first {
					return false
				}
			}
			return true
		})
	}
	awaitDelivery("initially")
	leader, _ := awaitLeader(t, members)
	leader.Kill()
	awaitDelivery("after the leader was killed")
}
