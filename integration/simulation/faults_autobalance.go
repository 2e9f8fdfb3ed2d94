package simulation

import (
	"math/rand/v2"
	"net/http"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/integration/history"
)

// switchAutoBalance mostly turns automatic balancing on. A sharded cluster starts with fewer shards than nodes, so a run has work to do.
func switchAutoBalance(c *Cluster, s history.Step, rng *rand.Rand) error {
	mode := pick(rng, "on", "on", "on", "once", "once", "off")
	q := admin.AutoBalanceRequest{Mode: mode, Databases: mode != "off" && rng.IntN(2) == 0}
	return c.adminNode(s).call(http.MethodPost, "/v1/auto-balance", q, nil)
}
