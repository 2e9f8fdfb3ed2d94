package simulation

import (
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/integration/history"
)

// With the feature databases, the nodes have no cluster mode, and databases move between shards while plain clients use them.

// placementAttempts is how often an operation asks for a change, because it is refused while another is in progress.
const placementAttempts = 6

// spreadableDatabases returns the databases whose workloads use no command across slots.
func (r *Run) spreadableDatabases() []int {
	list := []int{r.cache.db, r.cache.db}
	if r.ledger != nil {
		list = append(list, r.ledger.db)
	}
	if r.Features["tracking"] {
		list = append(list, trackingDB)
	}
	if r.Features["split-transactions"] {
		list = append(list, dividedDB, dividedDB)
	}
	if r.Features["replica-reads"] {
		list = append(list, readsDB)
	}
	if r.Features["shared-connections"] {
		list = append(list, sharedDB)
	}
	if r.Features["no-backup"] {
		list = append(list, omittedDB, omittedDB)
	}
	if r.Features["database-short-lived"] {
		list = append(list, shortLivedDB, shortLivedDB, shortLivedDB)
	}
	if r.Features["histories"] {
		list = append(list, 0)
	}
	return list
}

// moveDatabase is the operation that puts a database, or sometimes several, on a random or a new shard.
func moveDatabase(r *Run, s history.Step, rng *rand.Rand) error {
	used := r.spreadableDatabases()
	for name, db := range map[string]int{"queues": queueDB, "huge-collection": hugeDB, "forwarding": forwardingDB, "cold-scripts": coldDB, "redelivery": redeliveryDB, "deferred-lookups": overwritesDB} {
		if r.Features[name] {
			used = append(used, db, db)
		}
	}
	slices.Sort(used)
	return r.changePlacement(s, rng, "/v1/placement/move", func(report *status.Report, q admin.PlacementRequest) any {
		q.Databases = keyspace.DatabasesOf(pick(rng, used...))
		if rng.IntN(5) == 0 { // the shard is then left without databases, and is removed
			q.Databases = keyspace.AllDatabases()
			if len(report.Placements) > 0 {
				q.Databases = pick(rng, report.Placements...).Databases
			}
		}
		move := admin.MoveDatabasesRequest{PlacementRequest: q}
		if shards := len(report.Groups) - 1; shards >= maxSimulatedShards || shards > 1 && rng.IntN(2) == 0 {
			move.To = otherShard(report, metadata.MetaGroup, rng)
		}
		return move
	})
}

// spreadDatabase is the operation that spreads a database over a random number of shards.
func spreadDatabase(r *Run, s history.Step, rng *rand.Rand) error {
	return r.changePlacement(s, rng, "/v1/placement/spread", func(_ *status.Report, q admin.PlacementRequest) any {
		q.Databases = keyspace.DatabasesOf(pick(rng, r.spreadableDatabases()...))
		splits := q.Databases.Has(dividedDB) || q.Databases.Has(sharedDB)
		return admin.SpreadDatabasesRequest{PlacementRequest: q, Shards: 2 + rng.IntN(maxSimulatedShards-2), SplitTransactions: splits}
	})
}

// changePlacement starts the change that request returns, and sometimes cancels it.
func (r *Run) changePlacement(s history.Step, rng *rand.Rand, path string, request func(*status.Report, admin.PlacementRequest) any) (err error) {
	via := r.source.adminNode(s)
	common := admin.PlacementRequest{Force: true, Evict: r.settings.hasNodeLimit() && rng.IntN(2) == 0}
	for range placementAttempts {
		var report status.Report
		if report, err = via.status(); err == nil {
			err = via.call(http.MethodPost, path, request(&report, common), nil)
		}
		if err == nil {
			break
		}
		time.Sleep(time.Second)
	}
	if err != nil {
		return err
	}
	later := randomDuration(rng, s.Duration)
	if r.ledger != nil {
		r.ledger.noteTime(time.Now().Add(later))
	}
	if rng.IntN(6) == 0 {
		time.Sleep(later)
		_ = via.call(http.MethodDelete, "/v1/reshard", nil, nil) // it may have ended
	}
	return nil
}
