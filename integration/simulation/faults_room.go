package simulation

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/integration/history"
)

// maxSimulatedShards is the largest number of shards to which a run is resharded.
const maxSimulatedShards = 4

// reshard starts a reshard to another number of shards. At a node's limit it may allow evictions, unless a check forbids them.
func reshard(r *Run, s history.Step, rng *rand.Rand) error {
	evict := r.settings.hasNodeLimit() && !r.Features.hasAny("move-near-maxdisk", "move-near-maxmemory") && rng.IntN(2) == 0
	return r.source.startReshard(s, rng, evict)
}

func (c *Cluster) startReshard(s history.Step, rng *rand.Rand, evict bool) error {
	status, err := c.adminNode(s).status()
	if err != nil {
		return err
	}
	shards := 1 + (len(status.Groups)-1+rng.IntN(maxSimulatedShards-1))%maxSimulatedShards
	return c.adminNode(s).call(http.MethodPost, "/v1/reshard", admin.ReshardRequest{Shards: shards, Evict: evict}, nil)
}

// otherShard returns a random shard other than the given one, if there is one.
func otherShard(report *status.Report, shard uint32, rng *rand.Rand) uint32 {
	others := slices.DeleteFunc(slices.Clone(report.Groups[1:]), func(g status.GroupReport) bool { return g.Group == shard })
	if len(others) == 0 {
		return shard
	}
	return pick(rng, others...).Group
}

const (
	// The bulk keys of each block with which the cache has 80 to 90 % of a node's capacity.
	nearMaxDiskKeys   = 8
	nearMaxMemoryKeys = 5
	// changeWindow is how long moveNearLimit watches each change. It exceeds replace-after.
	changeWindow = 9 * time.Second
)

// moveNearLimit brings the nodes to just below the size at which they evict, and then loses a node, moves replicas and slots,
// and reshards. The cluster may refuse any of that, but must evict no key and refuse no write.
func moveNearLimit(r *Run, s history.Step, rng *rand.Rand) (string, func()) {
	description, c := "moves near the nodes' limit", r.source
	defer r.cache.keptBulkKeys.Store(nil)
	if err := errors.Join(c.AwaitHealthy(), r.fillNearLimit()); err != nil {
		return fmt.Sprintf("%s %s: %v", skipped, description, err), noUndo
	}
	lost := c.Members[s.Nodes[0]]
	changes := map[string]func() error{
		"loss of " + lost.name(): func() error { lost.Kill(); return nil },
		"move":                   func() error { return moveReplica(c, s, rng) },
		"migration":              func() error { return migrateLongestRange(c.adminNode(s), rng) },
		"reshard":                func() error { return c.startReshard(s, rng, false) },
	}
	for _, name := range []string{"migration", "move", "reshard", "loss of " + lost.name()} {
		evicted, refused := c.evictedKeys(), r.cache.refusedWrites.Load()
		err := changes[name]()
		if description += fmt.Sprintf("; %s: %v", name, err); err != nil {
			continue
		}
		time.Sleep(changeWindow)
		for n, count := range c.evictedKeys() {
			if count > evicted[n] {
				r.history.AddAnomaly("the %s has made %s evict %d keys", name, n.name(), count-evicted[n])
			}
		}
		if count := r.cache.refusedWrites.Load() - refused; count > 0 {
			r.history.AddAnomaly("the %s has caused %d OOM errors", name, count)
		}
	}
	return description, lost.Start
}

// migrateLongestRange starts a migration that is too large for a node that is nearly full.
func migrateLongestRange(via *Node, rng *rand.Rand) error {
	status, err := via.status()
	if err != nil {
		return err
	}
	from, slots := longestRange(status)
	return via.call(http.MethodPost, "/v1/migrations", admin.StartMigration{From: from, To: otherShard(&status, from, rng), Slots: []metadata.Range{slots}}, nil)
}

// fillNearLimit makes the clients keep so many bulk keys that a node with all shards is nearly full, and waits until nothing is
// evicted or refused for a whole changeWindow. The first window does not count, because the clients are still adding keys.
func (r *Run) fillNearLimit() error {
	keep := nearMaxDiskKeys
	if r.Features["no-overflow"] {
		keep = nearMaxMemoryKeys
	} else if r.Features["search"] { // the index needs disk space too
		keep--
	}
	r.cache.keptBulkKeys.Store(&keep)
	time.Sleep(changeWindow)
	for range 2 {
		evicted, refused := r.source.evictedKeys(), r.cache.refusedWrites.Load()
		time.Sleep(changeWindow)
		if maps.Equal(evicted, r.source.evictedKeys()) && refused == r.cache.refusedWrites.Load() {
			return nil
		}
	}
	return errors.New("the nodes remain full")
}

// evictedKeys returns the number of keys that each running node has evicted.
func (c *Cluster) evictedKeys() map[*Node]int {
	counts := map[*Node]int{}
	for _, n := range c.Members {
		counts[n], _ = strconv.Atoi(n.info("evicted_keys")) // a node that is down has none
	}
	return counts
}
