package engine

import (
	"bytes"
	"errors"
	"slices"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

const (
	// maxPendingTrials is the number of commands whose cold nodes are fetched together.
	maxPendingTrials = 256
	// maxTrialRounds bounds the fetches for one command. Each descends one level of a tree, unless fetched nodes are evicted again.
	maxTrialRounds = 8
)

// nodeWarmer fetches the cold nodes of large collections that an entry's commands will need. It tries many commands before it fetches
// their misses, so that the reads are concurrent.
type nodeWarmer struct {
	keyspace *keyspace.Keyspace
	stamp    int64
	scripts  *coldScripts // has tried the scripts that have credit
	trials   keyspace.Trials
	finder   keyFinder
	args     [][]byte
	pending  []queuedCommand // commands whose last trial missed nodes
	listEnds []listEnd       // that the entry has probed; at most maxListEnds
	added    addedElements
}

// addedElements counts the elements that the commands of an entry add to the keys that they have named most recently. A trim
// closely follows the insertions that call for it.
type addedElements struct {
	keys [8]addedToKey
	next int // the index that the next key takes
}

type addedToKey struct {
	keyspace.Key
	count int
}

// note adds the elements of a command, and returns those of the earlier commands on its first key.
func (a *addedElements) note(c *queuedCommand) (before int) {
	if c.cmd.FirstKey() != 1 || c.cmd.Group == "string" {
		return 0
	}
	n := c.cmd.AddedElements(c.args)
	for i := range a.keys {
		if k := &a.keys[i]; k.count > 0 && k.DB == c.db && bytes.Equal(k.Key.Key, c.args[1]) {
			k.count += n
			return k.count - n
		}
	}
	if n > 0 {
		a.keys[a.next] = addedToKey{keyspace.Key{DB: c.db, Key: c.args[1]}, n}
		a.next = (a.next + 1) % len(a.keys)
	}
	return 0
}

// listEnd identifies a push or pop. All trials of an entry see the same state, so one trial serves a pipeline of them.
type listEnd struct {
	cmd *command.Command
	db  int
	key []byte
}

const maxListEnds = 8

// repeats reports whether an earlier command of the entry had the same trial as c.
func (w *nodeWarmer) repeats(c *queuedCommand) bool {
	if !c.cmd.ProbesListEnd(c.args) {
		return false
	}
	for _, end := range w.listEnds {
		if end.cmd == c.cmd && end.db == c.db && bytes.Equal(end.key, c.args[1]) {
			return true
		}
	}
	if len(w.listEnds) < maxListEnds {
		w.listEnds = append(w.listEnds, listEnd{c.cmd, c.db, c.args[1]})
	}
	return false
}

// warm fetches the nodes for the encoded commands of an entry with the given timestamp.
func (w *nodeWarmer) warm(ks *keyspace.Keyspace, stamp int64, commands []byte) error {
	w.keyspace, w.stamp, w.pending, w.listEnds = ks, stamp, nil, w.listEnds[:0]
	defer func() { w.added = addedElements{} }() // its keys alias the entry
	if err := eachCommand(commands, &w.args, w.add); err != nil {
		return err
	}
	return w.finishPending()
}

// eachCommand calls eachStep for the encoded commands of an entry, which it decodes into buffer. It stops at a malformed
// command, which Apply reports.
func eachCommand(commands []byte, buffer *[][]byte, visit func(queuedCommand) error) (err error) {
	for len(commands) > 0 {
		c := queuedCommand{importer: isImporterCommand(commands)}
		if c.db, *buffer, commands, err = NextCommand(commands, (*buffer)[:0]); err != nil {
			break
		}
		c.args = *buffer
		if c.cmd = command.Lookup(c.args[0]); c.cmd == nil || c.db >= keyspace.Databases {
			break
		}
		if c.cmd = c.cmd.Resolve(c.args); !c.cmd.ArityOK(len(c.args)) {
			continue
		}
		if err := eachStep(c, visit); err != nil {
			return err
		}
	}
	return nil
}

// eachStep calls visit for a command or, if it is a transaction, for each of its valid commands.
func eachStep(c queuedCommand, visit func(queuedCommand) error) error {
	if c.cmd != command.Exec() {
		return visit(c)
	}
	err := command.EachNested(c.args, func(n command.Nested) error {
		if n.Descriptor == nil || n.Descriptor == c.cmd || !n.Descriptor.ArityOK(len(n.Args)) {
			return nil
		}
		return visit(queuedCommand{cmd: n.Descriptor, db: n.DB, args: n.Args, importer: c.importer})
	})
	if errors.Is(err, command.ErrExec) {
		return nil
	}
	return err
}

// add runs the first trial of a command.
func (w *nodeWarmer) add(c queuedCommand) error {
	c.pendingElements = w.added.note(&c)
	if w.repeats(&c) || w.scripts.hasCredit(&c) {
		return nil
	}
	if missed, err := w.try(&c); err != nil || !missed {
		return err
	}
	c.args = slices.Clone(c.args)
	if w.pending = append(w.pending, c); len(w.pending) < maxPendingTrials {
		return nil
	}
	return w.finishPending()
}

func (w *nodeWarmer) try(c *queuedCommand) (missed bool, err error) {
	w.finder.keys = w.finder.add(w.finder.keys[:0], c.cmd, c.db, c.args)
	if c.cmd.Do == nil || !c.cmd.HasKeyPatterns() && !w.keyspace.AnyCold(w.finder.keys) {
		return false, nil
	}
	return w.keyspace.Try(&w.trials, c.db, w.stamp, func(tx *keyspace.Tx) {
		tx.SetImporter(c.importer)
		tx.SetPendingElements(c.pendingElements)
		c.cmd.Try(tx, c.args)
	})
}

// finishPending alternately fetches the misses of the pending commands and tries those again. Apply loads the nodes that are still
// cold after the last round.
func (w *nodeWarmer) finishPending() error {
	pending := w.pending
	w.pending = nil
	for round := 1; len(pending) > 0; round++ {
		err := w.keyspace.FetchMisses(&w.trials)
		if w.trials.WaitedForDisk() {
			for _, c := range pending {
				w.scripts.noteWait(c) // their trials also reach the nodes after a script's first write
			}
		}
		if err != nil || round == maxTrialRounds {
			return err
		}
		stillCold := pending[:0]
		for i := range pending {
			missed, err := w.try(&pending[i])
			if err != nil {
				return err
			}
			if missed {
				stillCold = append(stillCold, pending[i])
			}
		}
		pending = stillCold
	}
	return nil
}
