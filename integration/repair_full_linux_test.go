package integration

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/damage"
	"github.com/larder-db/larder/internal/test/long"
)

// startFullCache starts three nodes whose disks have no room for a second store, and writes until they evict. The first
// leads.
func startFullCache(t *testing.T) []*nodes.Server {
	members := newMembers(t, larderProgram, 3, "--maxmemory", "32mb", "--maxdisk", "96mb", "--maxmemory-policy", "allkeys-lru")
	for _, m := range members {
		m.Dir = filepath.Join(smallDisk(t, "120m"), "data")
	}
	formCluster(t, members)
	conn := connect(t, members[0])
	for i := 0; infoNumber(t, conn, "evicted_keys") == 0; i++ {
		conn.want(t, "+OK\r\n", "SET", fmt.Sprint("key:", i), randomValue(50_000))
	}
	conn.want(t, "+OK\r\n", "SET", "filled", "yes")
	awaitKey(t, members[2], "filled")
	return members
}

func TestFullCacheIsRepaired(t *testing.T) {
	long.Test(t, "fills three disks")
	flipLargest := func(pattern string) func(t *testing.T, dir string) {
		return func(t *testing.T, dir string) {
			largest, size := "", int64(0)
			for _, path := range damage.Files(vfs.Default, dir, pattern) {
				if info, err := os.Stat(path); err == nil && info.Size() > size && filepath.Dir(path) == dir {
					largest, size = path, info.Size()
				}
			}
			rng := rand.New(rand.NewPCG(1, 1))
			for range 3 { // one bit may be in a dead record
				if err := damage.File(vfs.Default, largest, damage.Flip, rng); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	removeManifests := func(t *testing.T, dir string) {
		for _, path := range damage.Files(vfs.Default, dir, "MANIFEST-*", "*.manifest*") {
			if err := os.Remove(path); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, c := range []struct {
		name        string
		damage      func(t *testing.T, dir string)
		copiesStore bool
	}{
		{name: "a value file", damage: flipLargest("*.val")},
		{name: "a store that cannot be opened", damage: removeManifests, copiesStore: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			members := startFullCache(t)
			damaged := members[2]
			damaged.Terminate()
			c.damage(t, filepath.Join(damaged.Dir, "shard-1"))
			damaged.Start()
			conn := connect(t, damaged)
			eventually(t, "the replica is repaired", func() bool {
				conn.do(t, "DEBUG", "DIGEST") // reads all records
				return infoNumber(t, conn, "larder_repairs") > 0 && infoNumber(t, conn, "larder_damaged_replicas") == 0
			})
			transferred, size := infoNumber(t, conn, "larder_repair_bytes"), infoNumber(t, conn, "store_live_bytes")
			if c.copiesStore {
				damaged.AwaitOutput(t, "deleting the damaged store")
			} else if transferred > size/20 {
				t.Errorf("%d bytes were transferred, want at most 5%% of the store's %d", transferred, size)
			}
			leader := connect(t, members[0])
			eventually(t, "the replicas are equal", func() bool {
				digest := conn.do(t, "DEBUG", "DIGEST")
				return digest[0] != '-' && digest == leader.do(t, "DEBUG", "DIGEST")
			})
		})
	}
}
