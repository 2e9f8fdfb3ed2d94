package node

import (
	"context"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/config"
)

// While another server's data is brought here (import-mode), keys whose time has come stay: the next command of its importer may still
// be for them. Keys that expire at the source arrive as DEL. Nothing is evicted either, since the source would not know.
//
// CONFIG SET of import-mode holds on all nodes, but others hear of it up to two seconds later (shared_settings.go). By then a shard that one of them
// leads may have got an importer's commands. So each replica also goes by the log: for a while after such a command, nothing is removed.
//
// An importer that stores its progress (IMPORT.SET) may be away for long, and all nodes may have been restarted meanwhile, with other
// values in their files. Until it ends the import, nothing expires. CONFIG SET import-mode no ends the import for it. That deletes the
// progress before any key, so no importer continues with data that lacks some.

// importRest is that while, in milliseconds of the shard's clock.
const importRest = 3000

// watchImports notes what CONFIG SET says of imports, be it what held before.
func (n *Node) watchImports() {
	n.config.OnSet(func(v *config.Values) { n.importsEnd.Store(!v.ImportMode) }, "import-mode")
}

// ImportGivenUp reports whether CONFIG SET import-mode no has ended an import whose progress is not deleted yet.
func (n *Node) ImportGivenUp() (givenUp bool) {
	if n.importsEnd.Load() {
		n.Each(func(sh *Shard) { givenUp = givenUp || sh.Engine.Keys().ShownProgress() != "" })
	}
	return givenUp
}

// KeepsDue says whether the shard's keys are to stay though their time has come. For all but importers they count as absent. On a full disk
// the log has no room for deletions.
func (sh *Shard) KeepsDue() bool {
	keys := sh.Engine.Keys()
	return sh.Node.reserve.full.Load() || sh.Node.config.Load().ImportMode || keys.Importing() || sh.Group.Now()-keys.Imported() < importRest
}

// endImports removes what importers have noted.
func (sh *Shard) endImports(ctx context.Context) {
	row := command.Lookup([]byte("IMPORT.SET"))
	b := &engine.Batch{Replies: new(expiryReplies)}
	for _, name := range sh.Engine.Keys().ImportsUnderWay() {
		b.AddWrite(row, 0, [][]byte{[]byte(row.Name), name, {}})
	}
	if sh.Node.importsEnd.Load() { // another one may have begun
		_ = sh.ProposeAndWait(ctx, b) // the next look finds what is left
	}
}
