package node

import (
	"context"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// While data is imported from another server (import-mode), expired keys are not deleted, because the importer's next
// command may still refer to them. Keys that expire at the source arrive as DEL. Nothing is evicted either, since the
// source would not know about it.
//
// CONFIG SET import-mode applies to all nodes, but takes up to two seconds to reach them (package membership). A shard
// led by another node may receive the importer's commands before that. Each replica therefore also suspends expiry for
// a while after it applies such a command.
//
// An importer that stores its progress (IMPORT.SET) may be disconnected for a long time, during which all nodes may
// restart with other values in their configuration files. Nothing expires until that importer ends the import, or
// CONFIG SET import-mode no cancels it. Cancelling deletes the stored progress before any key expires, so that no
// importer resumes on incomplete data.
//
// An import that claims its databases (keyspace.Claimed) needs none of this, and import-mode does not affect it.

// importGraceMillis is how long expiry stays suspended after an importer's command, by the shard's clock.
const importGraceMillis = 3000

// watchImports records every CONFIG SET of import-mode, even one that does not change the value.
func (n *Node) watchImports() {
	n.config.OnSet(func(v *config.Values) {
		n.Expiry.importModeSetAt.Store(process.Uptime().Milliseconds())
		n.Expiry.importsCancelled.Store(!v.ImportMode)
	}, "import-mode")
}

// importCancelled reports whether the shard's import progress is to be deleted. If an importer has written since this node
// saw import-mode no, another node may have a newer value, which gets importGraceMillis to arrive.
func (sh *Shard) importCancelled() bool {
	e := &sh.Node.Expiry
	if !e.importsCancelled.Load() {
		return false
	}
	sinceCancel := process.Uptime().Milliseconds() - e.importModeSetAt.Load()
	return sh.Group.Now()-sh.Engine.Keys().Imported() >= min(sinceCancel-1, importGraceMillis) // the two clocks round differently
}

// ImportGivenUp reports whether CONFIG SET import-mode no has cancelled an import whose progress has not been deleted
// yet.
func (n *Node) ImportGivenUp() (givenUp bool) {
	if n.Expiry.importsCancelled.Load() {
		n.Each(func(sh *Shard) { givenUp = givenUp || sh.Engine.Keys().ShownProgress() != "" })
	}
	return givenUp
}

// Claimed returns the databases that imports have claimed in the node's shards.
func (n *Node) Claimed() (claimed keyspace.DatabaseSet) {
	n.Each(func(sh *Shard) { claimed = claimed.Union(sh.Engine.Keys().Claimed()) })
	return claimed
}

// KeepsDue reports whether the deletion of expired keys is suspended, for an import, because a full disk leaves no
// room in the log, or because of damage. Such keys are still invisible to all clients except importers.
func (sh *Shard) KeepsDue() bool {
	keys := sh.Engine.Keys()
	return sh.Node.space.Reserve.InUse() || sh.Node.config.Load().ImportMode || keys.Importing() || sh.Group.Now()-keys.Imported() < importGraceMillis ||
		sh.Group.DiscardedWithin(expiryPauseAfterDiscard)
}

// deleteImportProgress deletes the progress records of all importers from the shard.
func (sh *Shard) deleteImportProgress(ctx context.Context) {
	desc := command.Lookup([]byte("IMPORT.SET"))
	b := &engine.Batch{Replies: new(local.RemovedKeyCounter)}
	for _, name := range sh.Engine.Keys().ImportsUnderWay() {
		b.AddWrite(desc, 0, [][]byte{[]byte(desc.Name), name, {}})
	}
	if sh.importCancelled() { // a new import may have started
		_ = sh.core.ProposeInBackground(ctx, b) // the next poll retries
	}
}
