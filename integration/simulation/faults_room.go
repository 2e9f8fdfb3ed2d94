package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/larder-db/larder/cluster"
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
	return c.adminNode(s).call(http.MethodPost, "/v1/reshard", cluster.ReshardRequest{Shards: shards, Evict: evict}, nil)
}

// otherShard returns a random shard other than the given one, if there is one.
func otherShard(status *cluster.Report, shard uint32, rng *rand.Rand) uint32 {
	others := slices.DeleteFunc(slices.Clone(status.Groups[1:]), func(g cluster.GroupReport) bool { return g.Group == shard })
	if len(others) == 0 {
		return shard
	}
	return pick(rng, others...).Group
}

const (
	// roomyDiskBytes is a size of a node's data at which nothing is evicted, however large the log is.
	roomyDiskBytes = maxDiskBytes / 2
	// changeWindow is how long moveNearLimit watches each change. It exceeds replace-after.
	changeWindow = 9 * time.Second
)

// moveNearLimit brings the nodes to just below the size at which they evict, and then loses a node, moves replicas and slots,
// and reshards. The cluster may refuse any of that, but must evict no key and refuse no write.
func moveNearLimit(r *Run, s history.Step, rng *rand.Rand) (string, func()) {
	description, c := "moves near the nodes' limit", r.source
	defer r.cache.maxBulkKeys.Store(nil)
	if err := errors.Join(c.AwaitHealthy(), r.shrinkCache(c.adminNode(s))); err != nil {
		return fmt.Sprintf("%s %s: %v", skipped, description, err), noUndo
	}
	lost := c.Members[s.Nodes[0]]
	changes := map[string]func() error{
		"loss of " + lost.name(): func() error { lost.Kill(); return nil },
		"move":                   func() error { return moveReplica(c, s, rng) },
		"migration":              func() error { return migrateSlots(c, s, rng) },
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

// shrinkCache makes the clients delete bulk keys until every node has some room, and waits for the end of the evictions.
func (r *Run) shrinkCache(via *Node) error {
	isCrowded := func(n cluster.NodeReport) bool {
		return n.Space == nil || n.Space.Used.Disk > roomyDiskBytes || n.Space.Capacity.Memory > 0 && n.Space.Used.Memory > n.Space.Capacity.Memory*3/4
	}
	for keep := bulkKeys.perBlock / 2; keep >= 0; keep-- {
		r.cache.maxBulkKeys.Store(new(keep))
		time.Sleep(4 * cacheInterval)
		status, err := via.status()
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(status.Nodes, isCrowded) {
			time.Sleep(3*time.Second + r.cache.rewritePeriod())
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
