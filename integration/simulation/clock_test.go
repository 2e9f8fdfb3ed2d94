package simulation

import (
	"net/http"
	"strconv"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster"
)

// The new replica does not adopt the jump at once, so keys do not expire when it becomes the leader.
func TestShardMovesToANodeWhoseClockHasJumped(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 2, 2, "--replicas", "1")
		first, second := r.Members[0], r.Members[1]
		first.Start()
		second.Start()
		r.await("the second node has joined", func() bool {
			report, err := second.status()
			return err == nil && len(report.Nodes) == 2 && report.Settled
		})
		keys := []string{"a", "b"} // one in each shard
		for _, key := range keys {
			r.expect("OK", "SET", key, "value", "EX", "1800")
		}
		_, err := second.Command("DEBUG", "LARDER-CLOCK", strconv.FormatInt(time.Hour.Milliseconds(), 10))
		check(t, err)
		r.call(http.MethodPost, cluster.NodePath(first.addr(clientPort), "/drain"), nil, nil)
		for _, key := range keys {
			r.await("the second node serves the key", func() bool {
				_, err := second.Command("GET", key)
				return err == nil
			})
			r.expect("value", "GET", key)
		}
	})
}
