package engine

import (
	"sync/atomic"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/lock"
)

// running publishes the entry that is being applied, so that another goroutine can identify a slow command. It costs Apply two
// uncontended lock acquisitions per entry, and one atomic store per command.
type running struct {
	call atomic.Int32 // index of the command, among the batch's calls if there is a batch
	mu   struct {
		lock.Leaf
		sequence uint64 // counts the entries
		index    uint64
		commands []byte // nil: no entry is being applied
		batch    *Batch
	}
}

func (r *running) begin(index uint64, commands []byte, b *Batch) {
	r.mu.Lock()
	r.mu.sequence++
	r.mu.index, r.mu.commands, r.mu.batch = index, commands, b
	r.call.Store(0)
	r.mu.Unlock()
}

// end has to be called before the entry's bytes and its batch are reused.
func (r *running) end() {
	r.mu.Lock()
	r.mu.commands, r.mu.batch = nil, nil
	r.mu.Unlock()
}

// RunningEntry describes the entry that is being applied, and its current command.
type RunningEntry struct {
	Sequence uint64 // differs from entry to entry
	Index    uint64
	Command  string // of a transaction: EXEC, and its first command
	DB       int
	Key      string // the beginning of the command's first key; empty if there is none
}

const maxReportedKey = 128

// Running returns the entry that is being applied; ok is false if there is none. It does not wait for the entry. The command is looked up only if the
// entry's Sequence equals known, which is the Sequence that an earlier call has returned.
func (e *Engine) Running(known uint64) (entry RunningEntry, ok bool) {
	r := &e.running
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.commands == nil {
		return entry, false
	}
	entry.Sequence, entry.Index = r.mu.sequence, r.mu.index
	if entry.Sequence == known {
		entry.describe(currentCall(r.mu.commands, r.mu.batch, int(r.call.Load())))
	}
	return entry, true
}

// currentCall returns the n-th command of an entry, counting the reads of its batch. args is nil if there is no such command.
func currentCall(commands []byte, b *Batch, n int) (db int, args [][]byte) {
	if b != nil && n < len(b.calls) {
		if c := &b.calls[n]; c.Local {
			return c.DB, c.Args
		}
		for _, c := range b.calls[:n] {
			if c.Local {
				n--
			}
		}
	}
	for ; n >= 0; n-- {
		var err error
		if db, args, commands, err = NextCommand(commands, args[:0]); err != nil {
			return 0, nil
		}
	}
	return db, args
}

func (r *RunningEntry) describe(db int, args [][]byte) {
	if len(args) == 0 {
		return
	}
	cmd := command.Lookup(args[0])
	if cmd == nil || !cmd.ArityOK(len(args)) {
		return
	}
	r.Command, r.DB = cmd.PlainName(), db
	if cmd == command.Exec() {
		r.Command = "EXEC"
		if _, _, rest, err := command.OpenExec(args); err == nil {
			if first, _, err := command.NextNested(cloneArgs(rest)); err == nil && first.Descriptor != nil {
				r.Command += " " + first.Descriptor.PlainName()
			}
		}
	}
	if keys := new(keyFinder).add(nil, cmd, db, cloneArgs(args)); len(keys) > 0 {
		r.DB, r.Key = keys[0].DB, string(keys[0].Key[:min(len(keys[0].Key), maxReportedKey)])
	}
}

// cloneArgs copies a list of arguments that Apply is using: decoding a transaction replaces the names of renamed commands in the list.
func cloneArgs(args [][]byte) [][]byte { return append([][]byte(nil), args...) }
