package session

import (
	"fmt"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// imports says whether the client is an importer, for which no key is due (keyspace.Tx.SetImporter): it has said so by CLIENT IMPORT-SOURCE,
// and import-mode is on. Of another node's client, that node says it.
func (s *session) imports() bool {
	return s.client.ImportSource && (s.origin != nil || s.host.Config.Load().ImportMode)
}

// tryRead runs a read on the loop's reader. At a replica, and while data is imported, nobody deletes keys whose time has come: they count as absent,
// and nothing is Due.
func (s *session) tryRead(ls *loopShard, row *command.Command, args [][]byte) (w *resp.Writer, outcome engine.Outcome, err error) {
	ls.reader.SetNoTouch(s.client.NoTouch && row.Name != "TOUCH")
	ls.reader.SetImporter(s.imports())
	w = s.writer()
	if ls.shard.Leads() || !s.mayReadStale() {
		if outcome, err = ls.reader.Do(row, s.db, args, w); err != nil || outcome != engine.Due || !ls.shard.KeepsDue() {
			return w, outcome, err
		}
		w = s.writer()
	}
	outcome, err = ls.reader.DoPast(row, s.db, args, w)
	return w, outcome, err
}

// refusesWrite says why a write of the client cannot be taken by a shard now, or "". While a running server's data is imported, only the importer
// writes: its commands would meet what others have changed. FLUSHALL gives the import up, since its notes go with the keys.
func (s *session) refusesWrite(sh *node.Shard, row *command.Command) string {
	return refusesWrite(sh, row, s.imports())
}

func refusesWrite(sh *node.Shard, row *command.Command, importer bool) string {
	if at := sh.Engine.Keys().Following(); at != nil && row.Flags&command.Write != 0 {
		return fmt.Sprintf("%s It is a standby of cluster %.8s.", command.ReadOnlyReplica, at.Cluster)
	}
	if row.Flags&command.Write != 0 && sh.Engine.Keys().Importing() && !importer && row.Name != "FLUSHALL" && row.Name != "IMPORT.SET" {
		return command.ReadOnlyReplica
	}
	return sh.Refuse(row)
}
