package session

import (
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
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
	if sh.Internal().DatabaseRefuses(db, row) {
		return command.DatabaseFull(db)
	}
	return ""
}

// admitsRenewal reports whether a call that callRefusal has refused is admitted as the renewal of a lock, which adds no
// data. If the holder cannot be read now, the call is admitted as far as draining is.
func (s *session) admitsRenewal(ls *loopShard, row *command.Command, args [][]byte) bool {
	if !row.TakesLock() {
		return false
	}
	outcome, lock, err := engine.Cold, &lockToken{Writer: reply.Discard}, error(nil)
	if s.loop.beginRead(ls); !ls.reader.Conflicts(row, s.db, args) {
		outcome, err = ls.reader.Do(row, s.db, command.AskLock(args), lock)
	}
	s.loop.endRead()
	renewal := *row
	switch {
	case err == nil && outcome == engine.Answered && lock.token != 0:
		renewal.Flags &^= command.DenyOOM
	case err == nil && outcome == engine.Cold:
		renewal.Traits |= command.Drains
	default:
		return false
	}
	return s.callRefusal(ls.shard, &renewal, args) == ""
}

// lockToken is a reply.Writer that keeps the token in a reply of CACHE.LOCK, which is its first integer.
type lockToken struct {
	reply.Writer
	token int64
	found bool
}

// Int implements reply.Writer.
func (l *lockToken) Int(n int64) {
	if !l.found {
		l.token, l.found = n, true
	}
}

// Lookups counts the keys that reads have found and have not found.
type Lookups struct{ Hits, Misses uint64 }

func (n *Lookups) add(hits, misses int) {
	n.Hits += uint64(hits)
	n.Misses += uint64(misses)
}
