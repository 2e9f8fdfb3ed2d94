package node

import (
	"time"

	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/waits"
)

// newMigrationPace is newPace for the driver of a migration, most of whose work is done by the replicas of two shards. It is
// not safe for concurrent use.
func (n *Node) newMigrationPace() func() {
	yield, woken := n.newPace(governor.Redundancy), Monotonic()
	return func() {
		n.waits.NoteTask(waits.Migration)
		now := Monotonic()
		if share := n.pacer.share(now, true); share.Unlimited() {
			yield()
		} else {
			time.Sleep(share.MigrationSleep(now - woken))
		}
		woken = Monotonic()
	}
}

// maxImportYield limits the wait of one entry, so that a migration advances even if clients alone keep the front dirty.
const maxImportYield = 100 * time.Millisecond

// yieldImport delays an entry of a migration into the shard while clients need the CPUs, and until a checkpoint has made room
// for its records. The source paces itself only by its own clients.
func (sh *Shard) yieldImport() {
	n, keys := sh.Node, sh.Engine.Keys()
	if share := n.pacer.share(Monotonic(), true); !share.Unlimited() {
		n.pauseTask(n.pacer.charge(share, governor.Redundancy, Monotonic(), time.Millisecond))
	}
	for range maxImportYield / applyYieldStep {
		s := keys.Stats()
		limit := governor.ImportDirtyLimit(s.Budget)
		if limit > 0 && s.DirtyBytes > limit/2 && !keys.Checkpointing() {
			n.wakeCheckpointer()
		}
		if limit == 0 || s.DirtyBytes <= limit || sh.Ctx.Err() != nil {
			return
		}
		time.Sleep(applyYieldStep)
	}
}
