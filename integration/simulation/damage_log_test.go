package simulation

import (
	"math/rand/v2"
	"path/filepath"
	"testing"

	"github.com/larder-db/larder/internal/test/damage"
	"github.com/larder-db/larder/internal/test/long"
)

// The only intact store is on a node that cannot win an election. Its checkpoint is older than the logs of the others.
func TestRepairNeedsNoLeader(t *testing.T) {
	for _, dir := range long.Or([]string{"shard-1", "meta"}, []string{"shard-1"}) {
		t.Run(dir, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newFilledRegion(t, 3)
				lost, behind := r.Members[:2], r.Members[2]
				r.expect("OK", "SET", "after", "the checkpoint of one node")
				check(t, awaitSameData(r.Members))
				for _, n := range lost {
					r.on(n, "COMPACT")
					r.await("the compaction ends", func() bool { return n.info("larder_compact_in_progress") == "0" })
				}
				behind.Kill()
				r.eventuallyOn(lost[0], "SET", "late", "on two nodes")
				r.eventuallyOn(lost[0], "DB.CONFIG", "1", "POLICY", "allkeys-lfu") // a change of the metadata
				for _, n := range lost {
					n.Kill()
				}
				for _, n := range lost {
					for _, path := range damage.Files(n.disk.files, filepath.Join(n.dataDir(), dir), "MANIFEST*") {
						check(t, damage.File(n.disk.files, path, damage.Remove, rand.New(rand.NewPCG(1, 1))))
					}
				}
				r.start()
				r.awaitRepaired(0, lost...)
				r.expect("the checkpoint of one node", "GET", "after")
				r.expect("on two nodes", "GET", "late")
			})
		})
	}
}
