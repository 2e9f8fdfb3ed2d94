package simulation

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/server/recovery"
)

// A node is cloned before the finalization, and lacks later writes that its predecessor has archived. A shard of the clone must not
// get those from the predecessor's backup.
func TestCloneBeforeTheFinalizationRecordsItsOrigin(t *testing.T) {
	long.Costly(t, "takes a backup, and clones a node")
	simulate(t, func(t *testing.T) {
		location := t.TempDir()
		o := &outageTest{region: newRegion(t, 3, 1, "--backup-to", location, "--backup-log-interval", "1")}
		each(o.Members, func(n *Node) { n.featureLevel.Store(metadata.MinLevel) })
		o.start()
		o.takeBackup()
		o.fill("inherited", 3)
		clone := o.Members[2]
		o.lose(clone)
		o.fill("abandoned", 3)
		o.awaitRestorePoint(location)
		o.kill()

		_, err := clone.recoverOffline(recovery.RecoverOptions{Clone: true})
		check(t, err)
		clone.Start()
		var id string
		o.await("the clone names its predecessor", func() bool {
			found, _ := filepath.Glob(filepath.Join(location, "*", "predecessor"))
			for _, name := range found {
				id = filepath.Base(filepath.Dir(name))
			}
			return id != ""
		})
		time.Sleep(time.Second)
		clone.Kill()
		for _, dir := range []string{"backups", "log"} {
			check(t, os.RemoveAll(filepath.Join(location, id, dir)))
		}

		bucket, err := backup.At(location, func() uint64 { return 0 })
		check(t, err)
		loc, err := backup.Open(t.Context(), bucket)
		check(t, err)
		plan, err := loc.PlanShard(t.Context(), backup.ShardTarget{Cluster: id, Shard: 1})
		check(t, err)
		var log []byte
		for e, err := range plan.Entries(t.Context(), &plan.Shards[0], plan.Shards[0].State.Index) {
			check(t, err)
			log = append(log, e.Data...)
		}
		if !bytes.Contains(log, []byte("inherited2")) || bytes.Contains(log, []byte("abandoned")) {
			t.Errorf("the plan replays %q, want only the inherited keys", log)
		}
	})
}
