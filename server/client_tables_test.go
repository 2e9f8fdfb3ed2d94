package server

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/server/servertest"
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
