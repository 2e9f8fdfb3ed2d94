package engine

import (
	"errors"
	"fmt"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// A logged command that needs a node of a hollow key (keyspace/hollow.go) is undone as a stopped script is, and replaced by the removal
// of that key. It counts as refused, so the client's node sends it again. Earlier releases stopped at such a command, so this changes no
// result at any feature level.

// replaceByMending handles a command that has failed with cause. It returns cause if the node is missing because of damage.
func (e *Engine) replaceByMending(c *queuedCommand, missing keyspace.Key, cause error) error {
	e.tx.UndoCommand()
	e.backlog.discardLocked() // the redo includes it
	if failure := e.returnToCommand(); failure != nil {
		e.keys.CancelRedo()
		return fmt.Errorf("%w; the command cannot be undone: %w", cause, failure)
	}
	e.tx.EndRedo()
	keys := []keyspace.Key{missing}
	mended, err := e.mend(keys)
	if !mended && err == nil { // the command may have renamed the key
		keys = new(keyFinder).add(nil, c.cmd, c.db, c.args)
		mended, err = e.mend(keys)
	}
	if !mended || err != nil {
		return errors.Join(cause, err)
	}
	e.tx.RememberMending(keys)
	e.refusal = &Refusal{Slot: keyspace.Slot(missing.Key), DB: missing.DB}
	e.isUndone = true
	return nil
}

// replaceReply replaces the reply that call i has begun in w by the error of its refusal.
func (e *Engine) replaceReply(b *Batch, i int, w reply.Writer) {
	if taker, ok := b.Replies.(ReadTaker); ok { // the others have no clients
		w = taker.RestartRead(i)
	}
	w.Error(e.refusal.String())
}

// mend removes those of the keys that are hollow, and reports whether it has corrected anything.
func (e *Engine) mend(keys []keyspace.Key) (mended bool, err error) {
	corrections := correctionCount{Writer: reply.Discard}
	for _, k := range keys {
		args := command.MendArgs(keyspace.Suspects{Slot: keyspace.Slot(k.Key), Keys: [][]byte{k.Key}})
		c := queuedCommand{cmd: command.Lookup(args[0]), db: k.DB, args: args, mode: keyspace.Writing}
		if err := e.runCommand(&c, &corrections); err != nil {
			return false, err
		}
	}
	return corrections.sum > 0, nil
}

// correctionCount adds up the replies of command.MendArgs.
type correctionCount struct {
	reply.Writer
	sum int64
}

func (c *correctionCount) Int(n int64) { c.sum += n }
