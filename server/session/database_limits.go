package session

import (
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/rights"
)

// growingDatabase returns the database to which a command may add data, if any. db is the selected one.
func growingDatabase(desc *command.Command, db int, args [][]byte) (_ int, grows bool) {
	if !desc.Has(command.CrossesDatabases) {
		return db, desc.Flags&command.DenyOOM != 0
	}
	var buffer [2]rights.DatabaseUse
	uses := desc.DatabaseAccess(args, db, keyspace.Databases, buffer[:0]) // start has applied the configured number
	return uses[len(uses)-1].DB, true
}

// asRenewal returns the descriptor by which the limits judge a command that takes a lock. The renewal of a lock adds no data. If
// the holder cannot be read now, the command is admitted as far as draining is.
func (ls *loopShard) asRenewal(c *caller, desc *command.Command, args [][]byte) *command.Command {
	outcome, lock, err := engine.Cold, &lockToken{Writer: reply.Discard}, error(nil)
	if ls.loop.beginRead(ls); !ls.reader.Conflicts(desc, c.db, args) {
		outcome, err = ls.read(new(c.engineCall(desc, command.AskLock(args))), false, lock)
	}
	ls.loop.endRead()
	renewal := *desc
	switch {
	case err == nil && outcome == engine.Answered && lock.token != 0:
		renewal.Flags &^= command.DenyOOM
	case err == nil && outcome == engine.Cold:
		renewal.Traits |= command.Drains
	}
	return &renewal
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
