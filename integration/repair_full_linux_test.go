package integration

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/test/damage"
	"github.com/larder-db/larder/internal/test/long"
)

// releaseWithoutPatches is 0.5.0, which sends only whole stores.
const releaseWithoutPatches = "2e226dab"

// infoNumber returns a numeric field of INFO.
func infoNumber(t *testing.T, conn *wire, field string) int {
	_, rest, _ := strings.Cut(conn.do(t, "INFO", "everything"), "\n"+field+":")
	text, _, _ := strings.Cut(rest, "\r\n")
	n, err := strconv.Atoi(text)
	if err != nil {
		t.Fatalf("INFO %s: %v", field, err)
	}
	return n
}

// startFullCache starts three nodes whose disks have no room for a second store, and writes until they evict. The first
// leads.
func startFullCache(t *testing.T, program string) (members []*server) {
	for i := range 3 {
		var first *server
		if i > 0 {
			first = members[0]
		}
		dir := filepath.Join(smallDisk(t, "120m"), "data")
		m := newMember(t, first, "--dir", dir, "--maxmemory", "32mb", "--maxdisk", "96mb", "--maxmemory-policy", "allkeys-lru")
		m.dir, m.program = dir, program
		m.start()
		members = append(members, m)
	}
	settle(t, members[0], 3)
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
		name       string
		damage     func(t *testing.T, dir string)
		oldSources bool
		whole      bool
	}{
		{name: "a value file", damage: flipLargest("*.val")},
		{name: "a store that cannot be opened", damage: removeManifests, whole: true},
		{name: "sources of an earlier release", damage: flipLargest("*.val"), oldSources: true, whole: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			program := larderProgram
			if c.oldSources {
				program = releasedProgram(t, releaseWithoutPatches)
			}
			members := startFullCache(t, program)
			damaged := members[2]
			damaged.terminate()
			c.damage(t, filepath.Join(damaged.dir, "shard-1"))
			damaged.program = larderProgram
			damaged.restart()
			conn := connect(t, damaged)
			eventually(t, "the replica is repaired", func() bool {
				conn.do(t, "DEBUG", "DIGEST") // reads all records
				return infoNumber(t, conn, "larder_repairs") > 0 && infoNumber(t, conn, "larder_damaged_replicas") == 0
			})
			transferred, size := infoNumber(t, conn, "larder_repair_bytes"), infoNumber(t, conn, "store_live_bytes")
			if c.whole {
				damaged.awaitLog(t, "deleting the damaged store")
			} else if transferred > size/20 {
				t.Errorf("%d bytes were transferred for a store of %d", transferred, size)
			}
			leader := connect(t, members[0])
			eventually(t, "the replicas are equal", func() bool {
				digest := conn.do(t, "DEBUG", "DIGEST")
				return digest[0] != '-' && digest == leader.do(t, "DEBUG", "DIGEST")
			})
		})
	}
}
