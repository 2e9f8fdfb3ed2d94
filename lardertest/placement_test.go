package lardertest_test

import (
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/lardertest"
)

func TestServerMovesAndSpreadsDatabases(t *testing.T) {
	long.Test(t, "waits for three migrations")
	t.Parallel()
	s := lardertest.Start(t)
	s.Do("MSET", "a", 1, "b", 2)
	want(t, s.MoveDatabase(1, lardertest.NewShard), 2)
	if _, err := s.Try("MOVE", "a", 1); !strings.Contains(fmt.Sprint(err), "CROSSSLOT") {
		t.Errorf("MOVE to another shard: got %v, want CROSSSLOT", err)
	}
	s.SpreadDatabase(0, 2)
	want(t, s.Do("MGET", "a", "b"), []any{"1", "2"})
	if _, err := s.Try("RENAME", "a", "b"); !strings.Contains(fmt.Sprint(err), "CROSSSLOT") {
		t.Errorf("RENAME across slots: got %v, want CROSSSLOT", err)
	}
	want(t, s.MoveDatabase(0, 2), 2)
	want(t, s.Do("MOVE", "a", 1), int64(1))
}

// shardedCluster has three nodes with one replica per shard, so that each node lacks most shards.
type shardedCluster struct {
	*lardertest.Cluster
	t *testing.T
}

func (c shardedCluster) client(node, db int) *redis.Client {
	rdb := redis.NewClient(&redis.Options{Addr: c.Node(node).Addr(), DB: db, MaxRetries: -1, ReadTimeout: time.Minute, Protocol: 2})
	c.t.Cleanup(func() { _ = rdb.Close() })
	return rdb
}

func (c shardedCluster) do(node, db int, args ...any) any {
	c.t.Helper()
	rdb := c.client(node, db)
	defer rdb.Close()
	reply, err := rdb.Do(c.t.Context(), args...).Result()
	if err != nil && err != redis.Nil {
		c.t.Fatalf("%v in database %d of node %d: %v", args, db, node, err)
	}
	return reply
}

// field returns a value from alternating names and values.
func field(reply any, name string) any {
	list := reply.([]any)
	return list[slices.Index(list, any(name))+1]
}

// TestFeaturesWorkOnEveryNodeOfAShardedCluster has database 0 spread over three shards, and database 1 whole on a new one. Feeds,
// indexes, scripts and subscriptions exist before the changes.
func TestFeaturesWorkOnEveryNodeOfAShardedCluster(t *testing.T) {
	long.Test(t, "moves and spreads databases in a cluster")
	t.Parallel()
	cluster := lardertest.StartCluster(t, 3, "replicas 1", "notify-keyspace-events E$")
	c := shardedCluster{cluster, t}
	var subscribers []*redis.PubSub
	for node := range 3 {
		sub := c.client(node, 0).Subscribe(t.Context(), "news")
		if _, err := sub.Receive(t.Context()); err != nil {
			t.Fatal(err)
		}
		subscribers = append(subscribers, sub)
		c.do(node, 0, "EVAL", "return 7", 0)
	}
	c.do(0, 0, "FT.CREATE", "idx", "PREFIX", 1, "doc:", "SCHEMA", "n", "NUMERIC")
	c.do(1, 1, "FEED.CREATE", "changes", "PREFIX", "job:")
	c.do(2, 1, "SET", "job:1", "x")
	for i := range 20 {
		c.do(i%3, 0, "HSET", fmt.Sprint("doc:", i), "n", i)
	}
	c.MoveDatabase(1, lardertest.NewShard)
	c.SpreadDatabase(0, 3)
	c.do(2, 1, "SET", "job:2", "x")

	for node := range 3 {
		t.Run(fmt.Sprint("node ", node), func(t *testing.T) {
			c := shardedCluster{cluster, t}
			c.checkMessages(node, subscribers)
			c.checkKeyCounts(node, "db0:keys=20,", "db1:keys=")
			c.checkEvents(node)
			c.checkFeeds(node)
			c.checkCacheCommands(node)
			for db := range 2 {
				want(t, c.do(node, db, "EVALSHA", redis.NewScript("return 7").Hash(), 1, "a"), int64(7))
				want(t, c.do(node, db, "FT.SEARCH", "idx", "@n:[5 14]", "LIMIT", 0, 0), []any{int64(10)})
			}
			want(t, c.do(node, 1, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"), []any{c.Host(), c.Leader("06S").Port()}) // a key of slot 0
			for _, command := range [][]any{{"PSYNC", "?", -1}, {"REPLICAOF", "127.0.0.1", c.Port()}, {"SYNC"}} {
				if _, err := c.Node(node).Try(command...); !strings.Contains(fmt.Sprint(err), "shard") {
					t.Errorf("%v: got %v, want a refusal that mentions shards", command, err)
				}
			}
		})
	}
	want(t, c.Leader("06S").Do("ROLE").([]any)[0], "master")
	want(t, c.Do("DBSIZE"), int64(20))

	c.MoveDatabase(0, 2)
	c.MoveDatabase(1, 1)
	c.do(0, 1, "SET", "job:3", "x")
	want(t, c.do(0, 1, "XLEN", "changes"), int64(3))
	want(t, c.do(1, 0, "FT.SEARCH", "idx", "*", "LIMIT", 0, 0), []any{int64(20)})
}

func (c shardedCluster) checkMessages(node int, subscribers []*redis.PubSub) {
	for db := range 2 {
		want(c.t, c.do(node, db, "PUBSUB", "NUMSUB", "news"), []any{"news", int64(3)})
		for _, publish := range [][]any{{"PUBLISH", "news", "text"}, {"EVAL", "return redis.call('PUBLISH', 'news', 'text')", 1, "a"}} {
			want(c.t, c.do(node, db, publish...), int64(3))
			for _, sub := range subscribers {
				m, err := sub.ReceiveTimeout(c.t.Context(), time.Minute)
				want(c.t, fmt.Sprint(m, err), "Message<news: text> <nil>")
			}
		}
	}
}

func (c shardedCluster) checkKeyCounts(node int, lines ...string) {
	info := c.do(node, 0, "INFO", "keyspace").(string)
	for _, line := range lines {
		if !strings.Contains(info, line) {
			c.t.Errorf("INFO keyspace lacks %q:\n%s", line, info)
		}
	}
}

func (c shardedCluster) checkEvents(node int) {
	sub := c.client(node, 0).PSubscribe(c.t.Context(), "__keyevent@*__:set")
	defer sub.Close()
	if _, err := sub.Receive(c.t.Context()); err != nil {
		c.t.Fatal(err)
	}
	for i := range 12 {
		key, db := fmt.Sprint("event", i), i%2
		c.do(i%3, db, "SET", key, "x")
		m, err := sub.ReceiveTimeout(c.t.Context(), time.Minute)
		want(c.t, fmt.Sprint(m, err), fmt.Sprintf("Message<__keyevent@%d__:set: %s> <nil>", db, key))
		c.do(i%3, db, "DEL", key)
	}
}

func (c shardedCluster) checkFeeds(node int) {
	want(c.t, len(field(c.do(node, 1, "FEED.INFO", "changes"), "streams").([]any)), 1)
	want(c.t, c.do(node, 1, "XLEN", "changes"), int64(2))
	for db, streams := range []int{3, 1} {
		c.do(node, db, "FEED.CREATE", "other", "PREFIX", "none:")
		info := c.do((node+1)%3, db, "FEED.INFO", "other")
		want(c.t, len(field(info, "streams").([]any)), streams)
		want(c.t, field(info, "missing-shards"), int64(0))
		c.do((node+2)%3, db, "FEED.DROP", "other")
		want(c.t, slices.Contains(c.do(node, db, "FEED.LIST").([]any), "other"), false)
	}
}

func (c shardedCluster) checkCacheCommands(node int) {
	for db := range 2 {
		for i := range 12 {
			c.do(node, db, "SET", fmt.Sprint("page:", i), "x")
			c.do(node, db, "SET", fmt.Sprint("page:other", i), "x")
			c.do(node, db, "CACHE.FETCH", fmt.Sprint("page:missing", i))
		}
		for _, options := range [][]any{{"LIKE", "page:{int}"}, {}} {
			deleted := int64(0)
			for cursor := any("0"); ; {
				step := c.do(node, db, append([]any{"CACHE.PURGE", cursor, "page:"}, options...)...).([]any)
				if cursor, deleted = step[0], deleted+step[1].(int64); cursor == "0" {
					break
				}
			}
			want(c.t, deleted, int64(12))
		}
	}
	for i := range 12 {
		c.do(node, i%2, "CACHE.LOCK", fmt.Sprint("lock", i), "owner", 600_000)
	}
	want(c.t, len(c.do(node, 0, "CACHE.LIST", "LOCKS").([]any)), 12)
	for i := range 12 {
		c.do(node, i%2, "DEL", fmt.Sprint("lock", i))
	}
}

// cachingClient caches the keys that it reads, until they are invalidated.
type cachingClient struct {
	*redistest.Client
	cached map[string]string
}

// reply handles invalidations until the reply to a command arrives.
func (c *cachingClient) reply(args ...string) string {
	for reply := c.Do(args...); ; reply = c.Reply() {
		switch lines := strings.Split(reply, "\r\n"); {
		case reply[0] != '>':
			return reply
		case lines[3] == "_":
			clear(c.cached)
		default:
			delete(c.cached, lines[5])
		}
	}
}

func (c *cachingClient) get(key string) string {
	if c.reply("PING"); c.cached[key] == "" {
		reply := c.reply("GET", key)
		c.cached[key] = reply
	}
	return c.cached[key]
}

func TestTrackingClientsSeeChangesOnAllShardsAcrossMoves(t *testing.T) {
	long.Test(t, "moves and spreads a database in a cluster")
	t.Parallel()
	c := lardertest.StartCluster(t, 3, "replicas 1")
	var clients []*cachingClient
	for _, addr := range c.Addrs() {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		client := &cachingClient{redistest.NewClient(t, conn), map[string]string{}}
		client.reply("HELLO", "3")
		client.reply("CLIENT", "TRACKING", "ON")
		clients = append(clients, client)
	}
	version := 0
	changeAll := func() {
		version++
		for i := range 12 {
			key := fmt.Sprint("key", i)
			c.Do("SET", key, version)
			for node, client := range clients {
				eventually(t, fmt.Sprintf("node %d invalidates %s", node, key), func() bool { return strings.HasSuffix(client.get(key), fmt.Sprintf("\n%d\r\n", version)) })
			}
		}
	}
	for _, change := range []func(){
		func() {},
		func() { c.MoveDatabase(0, lardertest.NewShard) },
		func() { c.SpreadDatabase(0, 3) },
		func() { c.MoveDatabase(0, 1) },
	} {
		change()
		changeAll()
		// Flushes would also keep the caches correct, and so would invalidations that circle between the nodes.
		eventually(t, "all clients keep their caches while other keys change", func() bool {
			changeAll()
			for i := range 12 {
				c.Do("SET", fmt.Sprint("other", i), "x")
			}
			return !slices.ContainsFunc(clients, func(client *cachingClient) bool { client.reply("PING"); return len(client.cached) < 12 })
		})
	}
}

func TestSecondShardDisconnectsRedisReplicas(t *testing.T) {
	t.Parallel()
	s := lardertest.Start(t)
	s.Do("SET", "k", "v")
	conn, err := net.Dial("tcp", s.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, "PSYNC ? -1\r\n"); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the replica is online", func() bool { return strings.Contains(s.Do("INFO", "replication").(string), "state=online") })
	s.MoveDatabase(0, lardertest.NewShard)
	_ = conn.SetReadDeadline(time.Now().Add(time.Minute))
	if stream, err := io.ReadAll(conn); err != nil || strings.Contains(string(stream), "FLUSHDB") {
		t.Errorf("got the stream %q and the error %v, want it to end without a flush", stream, err)
	}
}
