package session

import (
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/node"
)

// callRefusal is writeRefusal for a call, which is also refused if it adds data to a database that is full.
func (s *session) callRefusal(sh *node.Shard, row *command.Command, args [][]byte) string {
	if why := s.writeRefusal(sh, row); why != "" || !sh.HasDatabaseLimits() {
		return why
	}
	db := s.nextDB()
	if row.Has(command.CrossesDatabases) { // only the destination grows
		var buffer [2]rights.DatabaseUse
		uses := row.DatabaseAccess(args, db, s.host.Config.Load().Databases, buffer[:0])
		db = uses[len(uses)-1].DB
	} else if row.Flags&command.DenyOOM == 0 {
		return ""
	}
	if sh.DatabaseRefuses(db, row) {
		return command.DatabaseFull(db)
	}
	return ""
}

// Lookups counts the keys that reads have found and have not found.
type Lookups struct{ Hits, Misses uint64 }

func (n *Lookups) add(hits, misses int) {
	n.Hits += uint64(hits)
	n.Misses += uint64(misses)
}
