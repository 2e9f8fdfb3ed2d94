// Package multi holds the commands that a client has queued since MULTI, and accounts for their memory. It neither checks nor runs
// them.
//
// # Invariants
//
//   - A queue owns the arguments of its commands. They stay valid after Close, until Reset.
//   - The logged form of a queue's commands fits into the Limits with which they were added, unless Grow has enlarged it.
//   - An Account has the memory of its open queues, with each script counted once. Without open queues, it is empty.
//
// A queue and its account belong to one event loop.
package multi

import (
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/internal/invariants"
)

// ServerSteps classifies the server commands of a transaction. A higher class includes the lower ones.
type ServerSteps uint8

const (
	NoServerSteps   ServerSteps = iota
	PublishingSteps             // they only publish messages, which leave with the commit, so the connection moves on
	BlockingSteps               // they may change the session or wait, so the transaction runs alone
)

// Summary has the properties of one command, or of several, that determine how EXEC runs.
type Summary struct {
	Flags       command.Flags
	HasData     bool // there is a data command, or the transaction is logged without one
	Publishes   bool // there is a PUBLISH or SPUBLISH
	NeedsLeader bool // a command must run on the leader
	ServerSteps ServerSteps
}

// Include adds the properties of further commands.
func (s *Summary) Include(other Summary) {
	s.Flags |= other.Flags
	s.HasData = s.HasData || other.HasData
	s.Publishes = s.Publishes || other.Publishes
	s.NeedsLeader = s.NeedsLeader || other.NeedsLeader
	s.ServerSteps = max(s.ServerSteps, other.ServerSteps)
}

// Command is a queued command. E identifies it in the caller's command table.
type Command[E any] struct {
	Entry    E
	Original E // the command as queued; Entry differs from it while permission is denied
	Args     [][]byte
	Program  *script.Program // the script that it runs, or nil
}

// Description is what a queue must know about a command.
type Description struct {
	Summary
	Logged     [][]byte // its arguments in the log
	UsesPubSub bool     // it is a script to which EXEC adds the subscribers
	// DataAccess is its descriptor if it is a server command that accesses data, and otherwise nil.
	DataAccess *command.Command
}

// Limits limits the size of a transaction, in bytes.
type Limits struct {
	Entry     int   // in a log entry
	Arguments int64 // 0 means unlimited
}

const (
	// maxArgs limits the arguments of a transaction. It is logged as one command, with one header of its own and one for each
	// queued command.
	maxArgs = engine.MaxArgs - 2
	// headerBytes is an upper bound on the logged header of a transaction, and on that of each of its commands.
	headerBytes = 64
)

// loggedSize is the size of some commands in the log.
type loggedSize struct {
	commands      int
	args          int // including one header for each command
	bytes         int // of the arguments
	audienceBytes int // room for the subscribers that EXEC adds to scripts
}

// entrySize returns an upper bound on the size in a log entry, with room for the header of one more command.
func (s loggedSize) entrySize() int {
	return engine.WriteBound(s.args+2, s.bytes+s.audienceBytes+(s.commands+2)*headerBytes)
}

// Queue holds the commands of a transaction. The zero value is closed and empty.
type Queue[E any] struct {
	Summary               // of Commands
	Commands []Command[E] // only Add appends to it
	DB       int          // the selected database after Commands
	Failed   bool         // a command was rejected, so EXEC aborts

	size       loggedSize
	dataAccess *command.Command // a queued server command that accesses data, or nil; a write takes precedence over a read
	storage    argStorage
	share      share
}

// Open begins a transaction in the database db. The queue must be new or reset.
func (q *Queue[E]) Open(a *Account, db int) {
	invariants.Check(q.share.account == nil && len(q.Commands) == 0, "a transaction begins in a used queue")
	q.DB = db
	q.share.open(a)
}

// Conflict returns a queued server command whose outcome would change if the given data command ran before it, or nil.
func (q *Queue[E]) Conflict(desc *command.Command) *command.Command {
	if q.dataAccess != nil && (q.dataAccess.Flags&command.Write != 0 || !desc.IsRead()) {
		return q.dataAccess
	}
	return nil
}

// Add appends a command with a copy of its arguments. It returns nil, and changes nothing, if the transaction would exceed a limit.
func (q *Queue[E]) Add(entry E, args [][]byte, program *script.Program, d *Description, limits Limits) *Command[E] {
	invariants.Check(q.share.account != nil, "a command is added to a closed transaction")
	size := q.size
	size.args += len(d.Logged) + 1
	size.bytes += textSize(d.Logged)
	if d.UsesPubSub {
		size.audienceBytes += command.MaxAudienceBytes
	}
	if size.args > maxArgs || size.entrySize() > limits.Entry || limits.Arguments > 0 && int64(size.bytes) > limits.Arguments {
		return nil
	}
	size.commands++
	q.size = size
	q.Include(d.Summary)
	if d.DataAccess != nil && (q.dataAccess == nil || d.DataAccess.Flags&command.Write != 0) {
		q.dataAccess = d.DataAccess
	}
	q.Commands = append(q.Commands, Command[E]{Entry: entry, Original: entry, Args: q.storage.clone(args), Program: program})
	q.share.add(slotBytes[E]()+argsBytes(args), program)
	return &q.Commands[len(q.Commands)-1]
}

// Grow records that the logged form of a queued command has grown.
func (q *Queue[E]) Grow(bytes int) { q.size.bytes += bytes }

// Bytes returns the size of the logged arguments.
func (q *Queue[E]) Bytes() int { return q.size.bytes }

// EntrySize returns an upper bound on the transaction's size in a log entry.
func (q *Queue[E]) EntrySize() int { return q.size.entrySize() }

// Close removes the queue from its account. The commands remain readable.
func (q *Queue[E]) Close() {
	invariants.Check(len(q.Commands) == q.size.commands, "a command has bypassed Add")
	q.share.close()
}

// maxReusedArgs limits the arguments of a queue whose memory is reused.
const maxReusedArgs = 256

// IsReusable reports whether the queue is small enough to be kept for another transaction.
func (q *Queue[E]) IsReusable() bool { return q.size.args <= maxReusedArgs }

// Reset empties a closed queue for another transaction, which will overwrite the arguments.
func (q *Queue[E]) Reset() {
	invariants.Check(q.share.account == nil, "an open transaction is recycled")
	clear(q.Commands)
	*q = Queue[E]{Commands: q.Commands[:0]}
}

func textSize(args [][]byte) (bytes int) {
	for _, a := range args {
		bytes += len(a)
	}
	return bytes
}
