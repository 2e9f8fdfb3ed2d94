package integration

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
)

func runGoRedis(t *testing.T, topology string, pipeline int, addrs []string, report func(string, any)) error {
	ctx, keys := context.Background(), libraryKeys()
	connect := func(replicas bool) (c redis.UniversalClient) {
		switch topology {
		case "cluster":
			c = redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrs, ReadOnly: replicas, ReadTimeout: waitTimeout})
		case "sentinel":
			c = redis.NewFailoverClient(&redis.FailoverOptions{MasterName: "mymaster", SentinelAddrs: addrs, ReplicaOnly: replicas, ReadTimeout: waitTimeout})
		default:
			c = redis.NewClient(&redis.Options{Addr: addrs[0], ReadTimeout: waitTimeout})
		}
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	client := connect(false)
	// With a cluster client, the application must send keyless commands to each master.
	forEachMaster := func(do func(ctx context.Context, c *redis.Client) error) error {
		switch c := client.(type) {
		case *redis.ClusterClient:
			return c.ForEachMaster(ctx, do)
		case *redis.Client:
			return do(ctx, c)
		}
		return nil
	}
	var found atomic.Int64
	if err := forEachMaster(func(ctx context.Context, c *redis.Client) error {
		list := c.Scan(ctx, 0, "", 50).Iterator()
		for range list.Vals(ctx) {
			found.Add(1)
		}
		return list.Err()
	}); err != nil {
		return err
	}
	report("scan", found.Load())
	size, err := client.DBSize(ctx).Result()
	report("dbsize", size)
	if err != nil {
		return err
	}

	batch := client.Pipeline()
	for i := range pipeline {
		batch.Get(ctx, keys[i%len(keys)])
	}
	replies, err := batch.Exec(ctx)
	if err != nil {
		return err
	}
	report("pipeline", len(replies))

	replicas, present := connect(true), 0
	for present < len(keys) {
		present = 0
		for _, key := range keys {
			if v, err := replicas.Get(ctx, key).Result(); err == nil && v == "v" {
				present++
			}
		}
	}
	report("replicas", present)

	listener := client.Subscribe(ctx, "news")
	defer listener.Close()
	report("subscribed", "")
	message, err := listener.ReceiveMessage(ctx)
	if err != nil {
		return err
	}
	report("message", message.Payload)

	if err := forEachMaster(func(ctx context.Context, c *redis.Client) error { return c.FlushAll(ctx).Err() }); err != nil {
		return err
	}
	size, err = client.DBSize(ctx).Result()
	report("flushall", size)
	return err
}

// rueidisMasters are the masters that a rueidis client knows. The application must send keyless commands to each of them.
type rueidisMasters []rueidis.Client

// mastersOf selects the masters with ROLE, because Nodes also returns replicas.
func mastersOf(ctx context.Context, client rueidis.Client) (list rueidisMasters, err error) {
	for _, c := range client.Nodes() {
		role, err := c.Do(ctx, c.B().Role().Build()).ToArray()
		if err != nil {
			return nil, err
		}
		if name, _ := role[0].ToString(); name == "master" {
			list = append(list, c)
		}
	}
	return list, nil
}

func (m rueidisMasters) size(ctx context.Context) (sum int64, err error) {
	for _, c := range m {
		n, err := c.Do(ctx, c.B().Dbsize().Build()).AsInt64()
		if err != nil {
			return 0, err
		}
		sum += n
	}
	return sum, nil
}

func (m rueidisMasters) scan(ctx context.Context) (found int, err error) {
	for _, c := range m {
		for cursor := uint64(0); ; {
			page, err := c.Do(ctx, c.B().Scan().Cursor(cursor).Count(50).Build()).AsScanEntry()
			if err != nil {
				return 0, err
			}
			found += len(page.Elements)
			if cursor = page.Cursor; cursor == 0 {
				break
			}
		}
	}
	return found, nil
}

// countCached counts the keys that can be read through the client-side cache. For that, rueidis reads the value and TTL in a transaction.
func countCached(ctx context.Context, c rueidis.Client, keys []string) (present int, err error) {
	for _, key := range keys {
		v, err := c.DoCache(ctx, c.B().Get().Key(key).Cache(), time.Millisecond).ToString()
		if err != nil && !rueidis.IsRedisNil(err) {
			return 0, fmt.Errorf("a cached read: %w", err)
		}
		if v == "v" {
			present++
		}
	}
	return present, nil
}

func connectRueidis(t *testing.T, topology string, addrs []string, replicas bool) (rueidis.Client, error) {
	o := rueidis.ClientOption{InitAddress: addrs, ConnWriteTimeout: waitTimeout}
	switch {
	case topology == "sentinel":
		o.Sentinel, o.ReplicaOnly = rueidis.SentinelOption{MasterSet: "mymaster"}, replicas
	case topology == "one":
		o.InitAddress = addrs[:1]
	case replicas:
		o.SendToReplicas = func(rueidis.Completed) bool { return true }
	}
	c, err := rueidis.NewClient(o)
	if err == nil {
		t.Cleanup(c.Close)
	}
	return c, err
}

func runRueidis(t *testing.T, topology string, pipeline int, addrs []string, report func(string, any)) error {
	ctx, keys := context.Background(), libraryKeys()
	client, err := connectRueidis(t, topology, addrs, false)
	if err != nil {
		return err
	}
	masters, err := mastersOf(ctx, client)
	if err != nil {
		return err
	}
	found, err := masters.scan(ctx)
	if err != nil {
		return err
	}
	report("scan", found)
	size, err := masters.size(ctx)
	if err != nil {
		return err
	}
	report("dbsize", size)

	batch := make(rueidis.Commands, 0, pipeline)
	for i := range pipeline {
		batch = append(batch, client.B().Get().Key(keys[i%len(keys)]).Build())
	}
	correct := 0
	for _, reply := range client.DoMulti(ctx, batch...) {
		if v, err := reply.ToString(); err == nil && v == "v" {
			correct++
		}
	}
	report("pipeline", correct)

	replicas, err := connectRueidis(t, topology, addrs, true)
	if err != nil {
		return err
	}
	present := 0
	for present < len(keys) {
		if present, err = countCached(ctx, replicas, keys); err != nil {
			return err
		}
	}
	report("replicas", present)

	listening, stop := context.WithCancel(ctx)
	defer stop()
	report("subscribed", "")
	received := make(chan string, 1)
	err = client.Receive(listening, client.B().Subscribe().Channel("news").Build(), func(m rueidis.PubSubMessage) {
		select {
		case received <- m.Message:
			stop()
		default: // a repeated message
		}
	})
	select {
	case text := <-received:
		report("message", text)
	default:
		return err
	}

	for _, c := range masters {
		if err := c.Do(ctx, c.B().Flushall().Build()).Error(); err != nil {
			return err
		}
	}
	size, err = masters.size(ctx)
	report("flushall", size)
	return err
}
