package history

import (
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/larder-db/larder/cluster/status"
)

// RandomMove picks a random source node that has a replica of the shard, and a random target node that has none.
func RandomMove(r *status.Report, shard uint32, rng *rand.Rand) (from, to string, err error) {
	var have, others []string
	for _, g := range r.Groups {
		for _, replica := range g.Replicas {
			if g.Group == shard && replica.Wanted {
				have = append(have, string(replica.Node))
			}
		}
	}
	for _, n := range r.Nodes {
		if !slices.Contains(have, string(n.ID)) {
			others = append(others, string(n.ID))
		}
	}
	if len(have) == 0 || len(others) == 0 {
		return "", "", fmt.Errorf("no source or no target node for a move of shard %d", shard)
	}
	return have[rng.IntN(len(have))], others[rng.IntN(len(others))], nil
}
