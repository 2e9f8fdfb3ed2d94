package node

import (
	"time"

	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/work"
)

// importEntryCost is about the CPU time of applying one entry of a migration.
const importEntryCost = time.Millisecond

// maxImportYield limits the wait of one entry, so that a migration advances even if clients alone keep the front dirty.
const maxImportYield = 100 * time.Millisecond

// yieldImport delays an entry of a migration into the shard while clients need the CPUs, and until a checkpoint has made room
// for its records. The source paces itself only by its own clients.
func (sh *Shard) yieldImport() {
	n, keys := sh.Node, sh.Engine.Keys()
	n.newTask(work.MigrationImport).Admit(importEntryCost)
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
