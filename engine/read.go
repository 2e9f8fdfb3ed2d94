package engine

import (
	"errors"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// Reader answers reads at once, on an event loop: it takes the shared lock once for a run of commands. It belongs to
// one loop.
type Reader struct {
	engine  *Engine
	tx      keyspace.Tx
	declare declared
	needs   needs
	refusal Refusal
}

// NewReader makes a reader.
func (e *Engine) NewReader() *Reader { return &Reader{engine: e} }

// Begin takes the shared lock. now is the time by which keys are judged, Unix milliseconds; seed is what RANDOMKEY and
// its kin draw from.
func (r *Reader) Begin(now int64, seed uint64) {
	r.engine.keys.RLock()
	r.tx.Begin(r.engine.keys, keyspace.Reading, 0, now, seed)
}

// Expect notes, between Begin and End, that a command will run soon.
func (r *Reader) Expect(row *command.Command, db int, args [][]byte) {
	if at := row.FirstKey(); at > 0 && at < len(args) {
		r.tx.Expect(db, args[at], args[at+1:])
	}
}

// Approach finds the expected commands' keys, for all of them together.
func (r *Reader) Approach() { r.tx.Approach() }

// SetNoTouch says whether the reads that follow do not count as uses of their keys.
func (r *Reader) SetNoTouch(on bool) { r.tx.SetNoTouch(on) }

// SetImporter says whether the reads that follow are an importer's: nothing is Due for them.
func (r *Reader) SetImporter(on bool) { r.tx.SetImporter(on) }

// Outcome says what became of a read.
type Outcome int

const (
	// Answered: the reply is complete.
	Answered Outcome = iota
	// Cold: the store has to be asked; the reply is not to be used. Engine.Detached answers.
	Cold
	// Due: a key has to be deleted first because its time has come; the reply is not to be used.
	Due
	// NotOwned: the shard does not own the slot of one of the keys; nothing was written. Reader.Refusal says which.
	NotOwned
	// Changes: the command is a script that would change something. It has to go to the log; the reply is not to be used.
	Changes
)

// Do runs one read between Begin and End.
func (r *Reader) Do(row *command.Command, db int, args [][]byte, w reply.Writer) (Outcome, error) {
	return r.do(row, db, args, false, w)
}

// DoPast is Do for a replica, which cannot delete a key whose time has come: it counts as absent, and nothing is Due.
func (r *Reader) DoPast(row *command.Command, db int, args [][]byte, w reply.Writer) (Outcome, error) {
	return r.do(row, db, args, true, w)
}

func (r *Reader) do(row *command.Command, db int, args [][]byte, past bool, w reply.Writer) (Outcome, error) {
	r.tx.Again(keyspace.Reading, db)
	row = row.Resolve(args)
	var refused bool
	if r.refusal, refused = r.declare.refused(r.engine.keys.Slots(), row, args); refused {
		return NotOwned, nil
	}
	if r.engine.Behind() && r.behind(row, db, args) || r.engine.broken.Load() {
		return Cold, nil
	}
	row.Answer(&r.tx, args, w)
	switch {
	case r.tx.Err() != nil:
		return Answered, r.tx.Err()
	case r.tx.WouldChange():
		return Changes, nil
	case r.tx.Due() && !past:
		return Due, nil
	case r.tx.Cold(), r.tx.Due() && (row.Flags&command.RunsScript != 0 || row == command.Exec()): // these end where they meet a key that is due
		return Cold, nil
	}
	return Answered, nil
}

// behind says whether something that the read may look at is not applied yet.
func (r *Reader) behind(row *command.Command, db int, args [][]byte) bool {
	if !row.NamesAll(args) {
		return true
	}
	r.declare.keys = r.declare.add(r.declare.keys[:0], row, db, args)
	return r.engine.keys.Behind(r.declare.keys)
}

// CollectCold adds the cold keys that a read names to a set. If there are none, it adds the first cold nodes that a read of a few elements
// needs. It is called between Begin and End.
func (r *Reader) CollectCold(set *keyspace.ColdSet, row *command.Command, db int, args [][]byte) {
	before := set.Len()
	r.needs.reset()
	r.needs.add(row, db, args)
	r.engine.keys.CollectCold(set, r.needs.values)
	r.engine.keys.CollectColdHeads(set, r.needs.heads)
	row = row.Resolve(args)
	if set.Len() > before || row.Flags&(command.Fast|command.Write) != command.Fast || !r.engine.keys.HasColdNodes(r.needs.values) {
		return
	}
	r.tx.Again(keyspace.Reading, db)
	r.tx.CollectMisses(set, func() { row.Do(&r.tx, args, reply.Discard) })
}

// Refusal says why the read that was NotOwned was not run.
func (r *Reader) Refusal() Refusal { return r.refusal }

// Lookups is how many keys the last read has looked up that were there, and that were not.
func (r *Reader) Lookups() (hits, misses int) { return r.tx.Lookups() }

// Missed are the keys that the last read has not found, if a listener wants to know of such.
func (r *Reader) Missed() []keyspace.Key { return r.tx.Missed() }

// Bulky says whether a read's keys hold a large collection: then the read may take long, and should not ride in an entry,
// under the exclusive lock.
func (r *Reader) Bulky(row *command.Command, db int, args [][]byte) bool {
	r.declare.keys = r.declare.add(r.declare.keys[:0], row, db, args)
	return r.engine.keys.AnyLarge(r.declare.keys)
}

// Bytes is how many bytes a read's keys hold, as far as they are in memory. It is not for a reader that has begun.
func (r *Reader) Bytes(row *command.Command, db int, args [][]byte) int {
	r.declare.keys = r.declare.add(r.declare.keys[:0], row, db, args)
	return r.engine.keys.Bytes(r.declare.keys)
}

// leastOffset is up to which position in a string nobody looks how long the string is, bytes.
const leastOffset = 4 << 10

// Growth is how many bytes a write may add to memory beside its arguments. It takes the lock, so it is not called between Begin and End.
func (r *Reader) Growth(row *command.Command, db int, args [][]byte) int64 {
	n := row.Growth(args)
	switch {
	case n == command.UnknownGrowth:
	case row.Copies(args):
		r.declare.keys = r.declare.add(r.declare.keys[:0], row, db, args)
		n += r.engine.keys.Weigh(r.declare.keys)
	case row.Grows == command.GrowsToOffset && n > leastOffset:
		r.declare.keys = r.declare.add(r.declare.keys[:0], row, db, args)
		if r.engine.keys.InMemory(r.declare.keys) >= row.Offset(args) { // the string is as long already
			n = 0
		}
	}
	return n
}

// End gives the lock back.
func (r *Reader) End() { r.engine.keys.RUnlock() }

// Detached answers a read without holding the lock while it runs: one that may take long, or whose keys are cold. It
// may wait for the disk, so it is not called on an event loop. due: a key, or a field of a hash, has to be deleted first, and what
// was written to w is not to be used. Where the shard does not own a key's slot, nothing is written either, and the error is a Refusal.
func (e *Engine) Detached(row *command.Command, db int, args [][]byte, now int64, seed uint64, w reply.Writer) (due bool, err error) {
	if command.RunsScripts(row, args) {
		_, err = e.DetachedScript(row, db, args, now, seed, nil, w)
		return false, err
	}
	d, keys, all := detachable(&row, db, args)
	before := e.keys.Slots()
	var refusal error
	due, err = e.keys.Detach(keys, all, db, now, seed, func(tx *keyspace.Tx) { refusal = e.runDetached(tx, d, before, row, args, w) })
	return due, errors.Join(err, refusal, e.CheckIntact())
}

// DetachedPast is Detached for a replica, which cannot delete a key whose time has come: it counts as absent.
func (e *Engine) DetachedPast(row *command.Command, db int, args [][]byte, now int64, seed uint64, w reply.Writer) error {
	if command.RunsScripts(row, args) {
		_, err := e.DetachedScript(row, db, args, now, seed, nil, w)
		return err
	}
	d, keys, all := detachable(&row, db, args)
	before := e.keys.Slots()
	var refusal error
	err := e.keys.DetachPast(keys, all, db, now, seed, func(tx *keyspace.Tx) { refusal = e.runDetached(tx, d, before, row, args, w) })
	return errors.Join(err, refusal, e.CheckIntact())
}

// DetachedScript is Detached for scripts, and transactions with scripts, which see all keys as of one moment; those whose time has come
// are absent. changes: a script has come to a change, and the reply is not to be used. stop is asked now and then whether to go on.
func (e *Engine) DetachedScript(row *command.Command, db int, args [][]byte, now int64, seed uint64, stop func() error, w reply.Writer) (changes bool, err error) {
	var refusal error
	err = e.keys.DetachWhole(db, now, seed, stop, func(tx *keyspace.Tx) {
		if r, refused := new(declared).refused(tx.Slots(), row, args); refused {
			refusal = r
			return
		}
		row.Run(tx, args, w)
		changes = tx.WouldChange()
	})
	return changes, errors.Join(err, refusal, e.CheckIntact())
}

// KeepsScript says whether a later entry may name a script by its hash: the state has it, and so has the log that is left.
func (e *Engine) KeepsScript(hash string) bool {
	durable, _, _, _, _ := e.Durable()
	return e.keys.KeepsScript(hash, durable)
}

// FunctionReads says whether there is a function of that name that says of itself that it changes nothing.
func (e *Engine) FunctionReads(name []byte) bool {
	return command.FunctionReads(e.keys.Libraries(), name)
}

// detachable resolves the row, and says what has to be at hand for it.
func detachable(row **command.Command, db int, args [][]byte) (d *declared, keys []keyspace.Key, all bool) {
	d = &declared{}
	*row = (*row).Resolve(args)
	return d, d.add(nil, *row, db, args), (*row).Flags&command.LongRead != 0 && len((*row).Keys) == 0
}

// runDetached runs the read over its copies. They are younger than the table of slots before. A slot that this table and
// the present one count as owned was owned when they were made.
func (e *Engine) runDetached(tx *keyspace.Tx, d *declared, before *keyspace.SlotTable, row *command.Command, args [][]byte, w reply.Writer) error {
	t := e.keys.Slots()
	r, refused := d.refused(t, row, args)
	if !refused && t != before {
		r, refused = d.refused(before, row, args)
	}
	if refused {
		return r
	}
	row.Run(tx, args, w)
	return nil
}
