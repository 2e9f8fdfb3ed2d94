package simulation

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
)

// Database 0 gets its indexes and feeds before a move, so no other shard has them when its shard is lost.
func TestEmptyShardKeepsIndexesAndFeedsFromBeforeAMove(t *testing.T) {
	long.Costly(t, "moves a database, and recovers a shard")
	simulate(t, func(t *testing.T) {
		o := newOutageTest(t, 3, 1, false)
		o.reshards = true
		o.expect("OK", "FEED.CREATE", "changes")
		o.expect("OK", "FEED.CREATE", "dropped")
		for _, name := range []string{"documents", "dropped"} {
			o.expect("OK", "FT.CREATE", name, "PREFIX", "1", "doc:", "SCHEMA", "title", "TAG")
		}
		o.expect("OK", "FT.ALIASADD", "alias", "documents")
		q := admin.MoveDatabasesRequest{PlacementRequest: admin.PlacementRequest{Databases: keyspace.DatabasesOf(1), Force: true}}
		o.call(http.MethodPost, "/v1/placement/move", q, nil)
		check(t, o.AwaitHealthy())
		o.mustDo("FEED.DROP", "dropped")
		o.mustDo("FT.DROPINDEX", "dropped")
		o.call(http.MethodPut, "/v1/replication-factor", admin.SetReplicas{Replicas: 1}, nil)
		o.call(http.MethodPost, "/v1/rebalance", nil, nil)
		o.await("one replica per shard", func() bool {
			o.before = o.status()
			return o.before.Settled && !slices.ContainsFunc(o.before.Groups[1:], func(g status.GroupReport) bool { return len(g.Replicas) > 1 })
		})
		time.Sleep(3 * time.Second)

		o.lose(o.voters(1)[0])
		plan := o.recover(status.RecoverRequest{All: true, Empty: true})
		if len(plan.Shards) != 1 || strings.Contains(strings.Join(plan.Shards[0].Notes, " "), "again") {
			t.Errorf("the plan is %+v, want one shard that loses no definitions", plan)
		}
		o.expectFeedAndIndex(1)
		c := o.clientOf(o.running()[0])
		for _, command := range [][]string{{"FT._LIST"}, {"FEED.LIST"}, {"FT.INFO", "alias"}} {
			reply, err := c.retry(command...)
			if check(t, err); strings.Contains(flatten(reply), "dropped") {
				t.Errorf("%s returned %q", command, flatten(reply))
			}
		}
	})
}
