package simulation

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/test/long"
)

// Half of the nodes of a full cache are drained. The others must evict half of the keys, and the entries that they retain for
// twice as many shards keep their logs far above their share of maxdisk.
func TestFullCacheAcceptsWritesWhileItShrinks(t *testing.T) {
	long.Test(t, "fills a cluster")
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 6, 6, "--maxdisk", "4mb", "--maxmemory-policy", "allkeys-lru", "--evict-for-replicas", "yes",
			"--auto-balance", "yes", "--auto-balance-after", "5")
		r.start()
		r.expectEvenShares(6)
		r.writeValues("old:", 8<<20)
		for _, n := range r.Members[3:] {
			r.call(http.MethodPost, admin.NodePath(n.addr(clientPort), "/drain"), nil, nil)
		}
		c := r.client()
		defer c.close()
		c.timeout = time.Minute // writes may wait
		kind := keyKind{valueBytes: 8 << 10}
		for i := range 200 {
			k := cachedKey{name: fmt.Sprint("new:", i), kind: &kind}
			if _, err := c.do("SET", k.name, k.value(1)); err != nil {
				t.Fatalf("write %d: %v", i, err)
			}
			time.Sleep(100 * time.Millisecond)
		}
		for _, n := range r.awaitBalance().Nodes {
			if n.State == metadata.NodeDraining && n.Replicas > 0 {
				t.Errorf("node %s still has %d replicas", n.Client, n.Replicas)
			}
		}
	})
}
