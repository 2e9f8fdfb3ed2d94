package simulation

import (
	"net/http"
	"testing"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/engine/keyspace"
)

func TestReadDuringOwnSplitWriteStaysTracked(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1)
		r.reshards = true
		r.start()
		spread := admin.SpreadDatabasesRequest{PlacementRequest: admin.PlacementRequest{Databases: keyspace.DatabasesOf(0), Force: true}, Shards: 3}
		r.call(http.MethodPost, "/v1/placement/spread", spread, nil)
		r.await("the database is spread", func() bool {
			status := r.status()
			return status.Reshard == nil && len(status.Groups) > 3
		})
		check(t, r.AwaitHealthy())
		writer := r.newClient(0)
		defer writer.close()
		for node := range r.Members {
			c := newSharedCache(database{r.Cluster, 0}, node, 1)
			for range 100 {
				check(t, c.round())
			}
			check(t, c.verify(writer, false))
		}
	})
}
