package lardertest_test

import (
	"fmt"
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
