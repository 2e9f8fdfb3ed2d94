package session

import (
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/node"
)

// A full database or disk has headroom for the commands that empty a queue (server/node/write_draining.go). Most workers also
// need ordinary writes for their bookkeeping, on connections that never pop. The headroom is therefore open to
//
//   - all writes of a user with the flag worker, and
//   - while jobs are being taken from the database's lists, all commands except those that add to a list.
//
// The second case needs no setup, and keeps a running worker from failing after it has taken a job. It cannot replace the first:
// a worker writes before its first pop, and retries a job with the same commands as a producer.

// drainingPeriod is how long after the last pop a queue counts as being drained. A worker records a job's result at its end.
const drainingPeriod = 5 * time.Minute

// mayUseHeadroom reports whether a command that a limit has refused should be judged as one that drains a queue.
func mayUseHeadroom(sh *node.Shard, c *caller, desc *command.Command) bool {
	switch {
	case desc.Flags&command.DenyOOM == 0 || desc.Has(command.Drains):
		return false
	case c.worker:
		return true
	case desc.Group == "list" || desc.Has(command.CrossesDatabases) || c.importer:
		return false
	}
	dequeuedAt := sh.Engine.Keys().DequeuedAt(c.db)
	return dequeuedAt != 0 && sh.Group.Now()-dequeuedAt < drainingPeriod.Milliseconds()
}

// asDraining returns the descriptor by which the limits judge a command that may use the headroom.
func asDraining(desc *command.Command) *command.Command {
	draining := *desc
	draining.Traits |= command.Drains
	return &draining
}

// withHeadroom lifts the limits in the options of a worker's script, while there is headroom.
func withHeadroom(o command.ScriptOptions, isWorker bool) command.ScriptOptions {
	if o&command.MayDrain == 0 || !isWorker {
		return o
	}
	return o &^ (command.NoRoom | command.NoDisk | command.NoDatabaseRoom | command.MayDrain)
}
