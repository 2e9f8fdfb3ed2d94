package session

import (
	"fmt"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// isImporter reports whether the client is an importer, for which keys never expire (keyspace.Tx.SetImporter). That
// requires CLIENT IMPORT-SOURCE and import-mode. For a forwarded client, the forwarding node has checked import-mode.
func (s *session) isImporter() bool {
	return s.client.ImportSource && (s.origin != nil || s.host.Config.Load().ImportMode)
}

// tryRead runs a read on the loop's reader and returns the writer with its reply. On a replica, and while the shard
// does not delete expired keys (as during an import), such keys count as absent and the outcome is never engine.Due.
func (s *session) tryRead(ls *loopShard, row *command.Command, args [][]byte) (w *resp.Writer, outcome engine.Outcome, err error) {
	ls.reader.SetNoTouch(s.client.NoTouch && !row.Has(command.AlwaysTouches))
	ls.reader.SetImporter(s.isImporter())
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

// writeRefusal returns the error text if sh cannot accept a write of the client now, or "". A standby accepts none.
// During an import from a running server only the importer may write, because its commands would conflict with other
// changes. FLUSHALL is allowed and abandons the import, whose state is deleted with the keys.
func (s *session) writeRefusal(sh *node.Shard, row *command.Command) string {
	return WriteRefusal(sh, row, s.isImporter())
}

// WriteRefusal is session.writeRefusal for a caller without a session. importer is set if the client is an importer.
func WriteRefusal(sh *node.Shard, row *command.Command, importer bool) string {
	if at := sh.Engine.Keys().Following(); at != nil && row.Flags&command.Write != 0 {
		return fmt.Sprintf("%s It is a standby of cluster %.8s.", command.ReadOnlyReplica, at.Cluster)
	}
	if row.Flags&command.Write != 0 && sh.Engine.Keys().Importing() && !importer && !row.Has(command.AllowedDuringImport) {
		return command.ReadOnlyReplica
	}
	return sh.Refuse(row)
}
