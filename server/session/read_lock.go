package session

import (
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/invariants"
)

// A loop holds the read lock of at most one shard, and keeps it from one read to the next, so that a pipeline takes it once. Apply
// waits for that lock. The loop therefore holds none while it proposes a batch, runs a server command or waits for input.
//
// Code that needs the lock takes it and leaves it held. The lock is released on the way to anything but another read: by
// session.takeAction, write, runServerCommand, admitBlocking, sendCall and block, and at the end of resumeCommands. Code that runs
// outside a session's commands releases the lock itself.

// beginRead takes the read lock of a shard, unless the loop holds it already. It first releases the lock of any other
// shard.
func (l *Loop) beginRead(ls *loopShard) {
	if l.reading == ls {
		return
	}
	l.endRead()
	l.reading = ls
	ls.reader.Begin(ls.shard.Group.ReadClock(), l.host.Node.Random())
	l.lap()
}

// endRead releases the shard read lock that the loop holds, if any.
func (l *Loop) endRead() {
	if l.reading != nil {
		l.reading.reader.End()
		l.reading = nil
	}
}

// lockedReader returns the reader for its methods that need the read lock.
func (ls *loopShard) lockedReader() *engine.Reader {
	ls.loop.beginRead(ls)
	return ls.reader
}

// unlockedReader returns the reader for its methods that take the lock themselves.
func (ls *loopShard) unlockedReader() *engine.Reader {
	ls.loop.endRead()
	return ls.reader
}

// assertUnlocked checks that the loop holds no read lock.
func (l *Loop) assertUnlocked() {
	invariants.Check(l.reading == nil, "a loop holds a read lock that Apply would wait for")
}

// assertLocked checks that the loop holds the shard's read lock.
func (ls *loopShard) assertLocked() {
	invariants.Check(ls.loop.reading == ls, "a loop reads a shard without its lock")
}
