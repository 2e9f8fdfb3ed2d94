package server

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// TestTablesShrinkTheFrontAndThenShed tracks more keys than fit into maxmemory.
func TestTablesShrinkTheFrontAndThenShed(t *testing.T) {
	t.Parallel()
	ts := start(t, "maxmemory 24mb")
	c, reader := ts.dial(), ts.dial()
	field := func(name string) float64 { return infoNumber(t, c, "memory", name) }
	full := field("larder_front_budget")
	servertest.Eventually(t, "the tables have a limit", func() bool { return field("larder_client_table_limit") > 0 })
	reader.Must("CLIENT TRACKING ON", "+OK\r\n")
	const keys = 300
	for i := range keys {
		reader.Do("EXISTS", fmt.Sprint(i, strings.Repeat("k", 50_000)))
	}
	servertest.Eventually(t, "the front shrinks, and the table stays within its limit", func() bool {
		return field("larder_front_budget") < full*2/3 && field("larder_client_tables") <= field("larder_client_table_limit")+1<<20
	})
	if tracked := infoNumber(t, c, "stats", "tracking_total_keys"); tracked < keys/3 || tracked >= keys {
		t.Errorf("%v of %d keys are tracked, want about half", tracked, keys)
	}
	reader.Must("CLIENT TRACKING OFF", "+OK\r\n")
	servertest.Eventually(t, "the budget recovers", func() bool { return field("larder_front_budget") > full-1<<20 })
}

func TestKeysOfDepartedClientsAreSwept(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c, staying, closing, stopping := ts.dial(), ts.dial(), ts.dial(), ts.dial()
	track := func(client *servertest.Client, keys int) {
		args := []string{"EXISTS"}
		for i := range keys {
			args = append(args, fmt.Sprint(i))
		}
		client.Must("CLIENT TRACKING ON", "+OK\r\n")
		client.Do(args...)
	}
	awaitItems := func(want float64) {
		servertest.Eventually(t, fmt.Sprint(want, " items remain"), func() bool { return infoNumber(t, c, "stats", "tracking_total_items") == want })
	}
	staying.Do("HELLO", "3")
	track(closing, 3000)
	track(stopping, 2000)
	track(staying, 100)
	staying.Must("CLIENT TRACKING OFF", "+OK\r\n")
	track(staying, 100)
	closing.Close()
	awaitItems(2100)
	stopping.Must("CLIENT TRACKING OFF", "+OK\r\n")
	awaitItems(100)
	c.Must("SET 7 v", "+OK\r\n")
	staying.Want(">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\n7\r\n")
}

func TestQueuedTransactionDisplacesNoDataWithoutOverflow(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	const keys = 600
	val := strings.Repeat("v", 20_000)
	for _, policy := range []string{"noeviction", "allkeys-lru"} {
		ts := start(t, "maxmemory 24mb", "overflow no", "maxmemory-policy "+policy)
		c, other := ts.dial(), ts.dial()
		for i := range keys {
			c.Do("SET", fmt.Sprint(i), val)
		}
		c.Must("MULTI", "+OK\r\n")
		for i := range keys {
			c.Do("SET", fmt.Sprint(i), val)
		}
		other.Must("CONFIG SET maxmemory 25mb", "+OK\r\n") // divides the memory now
		other.Must("SET other 1", "+OK\r\n")
		c.Must("EXEC", fmt.Sprintf("*%d\r\n%s", keys, strings.Repeat("+OK\r\n", keys)))
		c.Must("DBSIZE", fmt.Sprintf(":%d\r\n", keys+1))
	}
}
