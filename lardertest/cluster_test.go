package lardertest_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/lardertest"
)

// TestEveryNodeCanBeKilledInTurn kills the leader three times, so that a restarted node is needed for each later quorum.
func TestEveryNodeCanBeKilledInTurn(t *testing.T) {
	long.Test(t, "waits for three failovers")
	t.Parallel()
	c := lardertest.StartCluster(t, 3, "requirepass secret")
	for round := range 3 {
		want(t, c.Do("INCR", "counter"), int64(round+1))
		old := c.Leader("counter")
		old.Kill()
		if c.Leader("counter") == old {
			t.Fatal("a killed node leads")
		}
		old.Restart()
	}
	for i := range 3 {
		c.Node(i).Kill()
	}
	for i := range 3 {
		c.Node(i).Restart()
	}
	want(t, c.Do("GET", "counter"), "3")
}

func TestIsolatedLeaderAcknowledgesNothingUntilHealed(t *testing.T) {
	t.Parallel()
	c := lardertest.StartCluster(t, 3)
	old := c.Leader("k")
	rdb := newClient(t, old.Addr())
	want(t, rdb.Set(t.Context(), "k", "before", time.Hour).Err(), nil)
	old.Isolate()
	if err := fmt.Sprint(rdb.Set(t.Context(), "other", 1, 0).Err()); !strings.HasPrefix(err, "INDETERMINATE") && !strings.HasPrefix(err, "CLUSTERDOWN") {
		t.Errorf("a write to an isolated leader: got %s, want INDETERMINATE or CLUSTERDOWN", err)
	}
	want(t, c.Do("GET", "k"), "before")
	c.Advance(2 * time.Hour)
	want(t, c.Do("SET", "k", "after", "NX"), "OK")
	c.Heal()
	eventually(t, "the healed node serves the new value", func() bool { return rdb.Get(t.Context(), "k").Val() == "after" })
}

func TestClusterModeServesAllShardsThroughAFailover(t *testing.T) {
	long.Test(t, "waits for a failover")
	t.Parallel()
	c := lardertest.StartCluster(t, 3, "cluster-enabled yes", "shards 3")
	rdb := redis.NewClusterClient(&redis.ClusterOptions{Addrs: c.Addrs()})
	defer rdb.Close()
	for i := range 30 {
		want(t, rdb.Set(t.Context(), fmt.Sprint(i), i, time.Duration(i%2)*time.Hour).Err(), nil)
	}
	c.Leader("0").Kill()
	c.Advance(2 * time.Hour)
	for i := range 30 {
		want(t, c.Do("EVAL", "return redis.call('EXISTS', KEYS[1])", 1, i), int64(1-i%2))
	}
}

// The test is not parallel, because nodes that wait for a CPU hold elections, which unbalance the leaders.
func TestNewClusterIsBalancedAndDoCoversAllShards(t *testing.T) {
	const keys = 30
	c := lardertest.StartCluster(t, 3, "cluster-enabled yes", "shards 3", lardertest.TLS)
	rdb := redis.NewClusterClient(&redis.ClusterOptions{Addrs: c.Addrs(), TLSConfig: c.TLSConfig(), ReadTimeout: time.Minute})
	defer rdb.Close()
	leaders := map[*lardertest.Node]bool{}
	for i := range keys {
		leaders[c.Leader(fmt.Sprint(i))] = true
	}
	want(t, len(leaders), 3)
	want(t, c.Do("RANDOMKEY"), nil)
	want(t, c.Do("SET", 0, 1), "OK")
	want(t, c.Do("RANDOMKEY"), "0")

	sha := c.Do("SCRIPT", "LOAD", "return redis.call('SET', KEYS[1], 1)").(string)
	c.Do("function", "load", "#!lua name=lib\nredis.register_function('get', function(keys) return redis.call('GET', keys[1]) end)")
	for i := range keys {
		want(t, rdb.EvalSha(t.Context(), sha, []string{fmt.Sprint(i)}).Err(), nil)
		want(t, c.Do("FCALL", "get", 1, i), "1")
	}
	want(t, c.Do("DBSIZE"), int64(keys))
	want(t, len(c.Do("KEYS", "*").([]any)), keys)
	page := c.Do("SCAN", 0, "MATCH", "1?", "COUNT", 2)
	want(t, element(page, 0), "0")
	want(t, len(element(page, 1).([]any)), 10)
	for i := range 3 { // as a cluster client does
		want(t, c.Node(i).Do("FLUSHALL"), "OK")
	}
	c.Do("SET", "k", "v")
	c.Do("FLUSHALL")
	c.Do("CONFIG", "SET", "maxmemory-policy", "allkeys-lfu")
	want(t, c.Do("DBSIZE"), int64(0))
	for i := range 3 {
		want(t, element(c.Node(i).Do("CONFIG", "GET", "maxmemory-policy"), 1), "allkeys-lfu")
	}
}

func TestSentinelsNeedNoLoginAndLoginsReachAllNodes(t *testing.T) {
	t.Parallel()
	c := lardertest.StartCluster(t, 3, lardertest.Sentinel)
	c.RequireUserAuth("app", "secret")
	for _, addr := range c.Addrs() {
		wantError(t, ping(t, &redis.Options{Addr: addr}), "NOAUTH")
		want(t, ping(t, &redis.Options{Addr: addr, Username: "app", Password: "secret"}), nil)
	}
	sentinel := redis.NewSentinelClient(&redis.Options{Addr: c.SentinelAddrs()[0], ReadTimeout: time.Minute})
	defer sentinel.Close()
	others := sentinel.Sentinels(t.Context(), "mymaster").Val()
	want(t, len(others), 2)
	for _, other := range others {
		want(t, slices.Contains(c.SentinelAddrs()[1:], other["ip"]+":"+other["port"]), true)
	}
	rdb := redis.NewFailoverClient(&redis.FailoverOptions{MasterName: "mymaster", SentinelAddrs: c.SentinelAddrs(), Username: "app", Password: "secret", ReadTimeout: time.Minute})
	defer rdb.Close()
	want(t, rdb.Set(t.Context(), "k", "v", 0).Err(), nil)
	want(t, c.Do("DBSIZE"), int64(1))

	// A follower's error applies to the commands that it would forward, and the leader's does not.
	leader, follower := c.Leader("k"), c.Node(0)
	if follower == leader {
		follower = c.Node(1)
	}
	forwarded := redis.NewClient(&redis.Options{Addr: follower.Addr(), Username: "app", Password: "secret", MaxRetries: -1, ReadTimeout: time.Minute})
	defer forwarded.Close()
	leader.SetError("ERR injected")
	want(t, forwarded.Get(t.Context(), "k").Val(), "v")
	c.SetError("ERR injected")
	wantError(t, forwarded.Get(t.Context(), "k").Err(), "ERR injected")
	want(t, sentinel.GetMasterAddrByName(t.Context(), "mymaster").Err(), nil)
}
