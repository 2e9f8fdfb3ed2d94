package engine

import (
	"cmp"
	"errors"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// Reader serves reads from memory on an event loop. It takes the shared lock once for a series of commands. It is owned by one
// loop.
//
// A Reader does not wait for a long log entry, such as a slow script, unless a read Conflicts with that entry.
type Reader struct {
	engine  *Engine
	tx      keyspace.Tx
	finder  keyFinder
	needs   needs
	refusal Refusal

	rehearsal rehearsalWriter
}

// NewReader returns a new Reader.
func (e *Engine) NewReader() *Reader { return &Reader{engine: e} }

// Begin takes the shared lock. now is the time against which deadlines are checked, in Unix milliseconds. seed seeds commands
// such as RANDOMKEY.
func (r *Reader) Begin(now int64, seed uint64) {
	r.engine.keys.RLockDuringEntry()
	r.tx.Begin(r.engine.keys, keyspace.Reading, 0, now, seed)
}

// Expect announces a command that will run soon, so that Approach can prefetch its key. It is called between Begin and End.
func (r *Reader) Expect(cmd *command.Command, db int, args [][]byte) {
	if at := cmd.FirstKey(); at > 0 && at < len(args) {
		r.tx.Expect(db, args[at])
	}
}

// Approach looks up the keys of all announced commands together.
func (r *Reader) Approach() { r.tx.Approach() }

// SetNoTouch sets whether subsequent reads leave the access statistics of their keys unchanged.
func (r *Reader) SetNoTouch(on bool) { r.tx.SetNoTouch(on) }

// SetSeed applies Call.Seed to the next read.
func (r *Reader) SetSeed(seed uint64) {
	if seed != 0 {
		r.tx.SeedReads(seed)
	}
}

// SetImporter sets whether subsequent reads come from an importer, for which no key is Due.
func (r *Reader) SetImporter(on bool) { r.tx.SetImporter(on) }

// Outcome is the result of an attempt to serve a read from memory.
type Outcome int

const (
	// Answered means that the reply is complete.
	Answered Outcome = iota
	// Cold means that the read needs data that is not in memory. The caller must discard the reply, and use Engine.Read.
	Cold
	// Due means that an expired key must be deleted first. The caller must discard the reply.
	Due
	// NotOwned means that the shard does not own the slot of one of the keys. No reply was written. Reader.Refusal returns the slot.
	NotOwned
	// Changes means that the command has tried to change data, and must go through the log. The caller must discard the reply.
	Changes
)

// Conflicts reports whether a read may depend on the changes of a long log entry that has not ended yet. It is called
// between Begin and End.
func (r *Reader) Conflicts(cmd *command.Command, db int, args [][]byte) bool {
	return r.engine.keys.InLongEntry() && r.mayReadChanges(cmd.Resolve(args), db, args)
}

func (r *Reader) mayReadChanges(cmd *command.Command, db int, args [][]byte) bool {
	if !cmd.NamesAll(args) {
		return true
	}
	r.finder.keys = r.finder.add(r.finder.keys[:0], cmd, db, args)
	return !r.engine.keys.Unchanged(r.finder.keys)
}

// AwaitEntry waits for the end of a long log entry. No read conflicts from then until End.
func (r *Reader) AwaitEntry() { r.tx.AwaitEntry() }

// Do runs one read between Begin and End. If the read Conflicts, Do first calls AwaitEntry.
func (r *Reader) Do(cmd *command.Command, db int, args [][]byte, w reply.Writer) (Outcome, error) {
	return r.do(cmd, db, args, false, w)
}

// DoPast is like Do for a replica, which cannot delete expired keys. It treats them as absent, and never returns Due.
func (r *Reader) DoPast(cmd *command.Command, db int, args [][]byte, w reply.Writer) (Outcome, error) {
	return r.do(cmd, db, args, true, w)
}

// Try is Do for a write, a script or a transaction. If the outcome is Answered, the command changes nothing, and the reply is the
// one that a log entry would produce.
func (r *Reader) Try(cmd *command.Command, db int, args [][]byte, w reply.Writer) (Outcome, error) {
	r.tx.SetTriesWrites(true)
	defer r.tx.SetTriesWrites(false)
	return r.do(cmd, db, args, false, w)
}

func (r *Reader) do(cmd *command.Command, db int, args [][]byte, past bool, w reply.Writer) (Outcome, error) {
	if r.Conflicts(cmd, db, args) {
		r.AwaitEntry()
	}
	r.tx.Again(keyspace.Reading, db)
	cmd = cmd.Resolve(args)
	var refused bool
	if r.refusal, refused = r.finder.refused(r.engine.keys.Ownership(), cmd, db, args); refused {
		return NotOwned, nil
	}
	if r.engine.Behind() && r.behind(cmd, db, args) || r.engine.broken.Load() || r.engine.keys.IsExposed() {
		return Cold, nil
	}
	r.tx.Guard(func() { cmd.Answer(&r.tx, args, w) })
	switch {
	case r.tx.Err() != nil:
		return Answered, r.tx.Err()
	case r.tx.WouldChange():
		return Changes, nil
	case r.tx.Due() && !past:
		return Due, nil
	case r.tx.Cold(), r.tx.Due() && (cmd.Flags&command.RunsScript != 0 || cmd == command.Exec()): // scripts and transactions stop at an expired key
		return Cold, nil
	}
	return Answered, nil
}

// behind reports whether the read may depend on deferred commands that are not applied yet.
func (r *Reader) behind(cmd *command.Command, db int, args [][]byte) bool {
	if !cmd.NamesAll(args) {
		return true
	}
	r.finder.keys = r.finder.add(r.finder.keys[:0], cmd, db, args)
	return r.engine.keys.Behind(r.finder.keys)
}

// CollectCold adds the cold keys that a read names to a set. If there are none, it adds the next cold nodes that the read
// needs. It is called between Begin and End.
func (r *Reader) CollectCold(set *keyspace.ColdSet, cmd *command.Command, db int, args [][]byte) {
	before := set.Len()
	r.needs.reset(r.engine.keys.WouldDeferLookups())
	r.needs.add(cmd, db, args)
	r.needs.heads = r.engine.keys.KeysNeedingRecords(r.needs.heads, r.needs.overwritten)
	r.engine.keys.CollectCold(set, r.needs.values)
	r.engine.keys.CollectColdHeads(set, r.needs.heads)
	cmd = cmd.Resolve(args)
	if set.Len() > before || cmd.Flags&(command.Write|command.LongRead|command.RunsScript) != 0 || cmd.Do == nil || cmd == command.Exec() ||
		!r.engine.keys.HasColdNodes(r.needs.values) {
		return
	}
	r.tx.Again(keyspace.Reading, db)
	r.tx.CollectMisses(set, func() { cmd.Do(&r.tx, args, reply.Discard) })
}

// CollectColdAhead is CollectCold for a read that has no seed yet. It omits the nodes that the read chooses at random.
func (r *Reader) CollectColdAhead(set *keyspace.ColdSet, cmd *command.Command, db int, args [][]byte) {
	r.tx.SetEndsAtDraw(true)
	defer r.tx.SetEndsAtDraw(false)
	r.CollectCold(set, cmd, db, args)
}

// Refusal returns the reason for the last NotOwned outcome.
func (r *Reader) Refusal() Refusal { return r.refusal }

// Bytes returns the size of those of a read's keys that are in memory. It must not be called between Begin and End.
func (r *Reader) Bytes(cmd *command.Command, db int, args [][]byte) int {
	r.finder.keys = r.finder.add(r.finder.keys[:0], cmd, db, args)
	return r.engine.keys.Bytes(r.finder.keys)
}

// Weigh returns the size of the values of a command's keys: of those in memory, and with keyspace.Keyspace.Weigh's guess for the
// others. It must not be called between Begin and End.
func (r *Reader) Weigh(cmd *command.Command, db int, args [][]byte) (resident, withCold int64) {
	r.finder.keys = r.finder.add(r.finder.keys[:0], cmd, db, args)
	return r.engine.keys.InMemory(r.finder.keys), r.engine.keys.Weigh(r.finder.keys)
}

// minCheckedOffset is the offset into a string, in bytes, up to which Growth does not check the string's current length.
const minCheckedOffset = 4 << 10

// Growth returns the number of bytes that a write may add to memory, in addition to its arguments. It takes the lock, so it must
// not be called between Begin and End.
func (r *Reader) Growth(cmd *command.Command, db int, args [][]byte) int64 {
	n := cmd.Growth(args)
	switch {
	case n == command.UnknownGrowth:
	case cmd.Copies(args):
		r.finder.keys = r.finder.add(r.finder.keys[:0], cmd, db, args)
		n += r.engine.keys.Weigh(r.finder.keys)
	case cmd.Grows == command.GrowsToOffset && n > minCheckedOffset:
		r.finder.keys = r.finder.add(r.finder.keys[:0], cmd, db, args)
		if r.engine.keys.InMemory(r.finder.keys) >= cmd.Offset(args) { // the string is already long enough
			n = 0
		}
	}
	return n
}

// End releases the shared lock.
func (r *Reader) End() { r.engine.keys.RUnlock() }

// ReadOptions are the parameters of Engine.Read.
type ReadOptions struct {
	Now  int64  // the time against which deadlines are checked, in Unix milliseconds
	Seed uint64 // applies if the call has none
	Past bool   // expired keys count as absent, as on a replica, which cannot delete them
	// Whole shows the command all keys at one point in time, and implies Past. It always applies to scripts.
	Whole bool
	// Strict cancels the Past that Whole implies. A script then stops at an expired key, with the outcome Due.
	Strict bool
	Stop   func() error // if set, it is polled periodically, and aborts a script by returning an error
	// OnDiskWait, if set, receives the duration of each slow wait for cold keys or nodes.
	OnDiskWait func(time.Duration)
	// Pace, if set, is called between the steps of a long read, and may sleep.
	Pace func()
}

// Read serves a slow read, or one with cold keys, without holding the lock while the command runs. It may block on disk I/O,
// so it must not be called on an event loop. The outcome is Answered, Due or Changes. If the shard does not own a key's slot,
// no reply is written, and the error wraps a Refusal.
func (e *Engine) Read(c Call, o ReadOptions, w reply.Writer) (outcome Outcome, err error) {
	cmd, finder := c.Descriptor.Resolve(c.Args), &keyFinder{}
	view := keyspace.DetachOptions{
		Whole: o.Whole || command.RunsScripts(cmd, c.Args), Past: o.Past, ListsKeys: listsKeys(cmd),
		DB: c.DB, Now: o.Now, Seed: cmp.Or(c.Seed, o.Seed), Importer: c.Importer, NoTouch: c.NoTouch, Stop: o.Stop, OnDiskWait: o.OnDiskWait, Pace: o.Pace,
	}
	if view.Whole {
		view.Strict = o.Strict
	} else {
		view.Keys = finder.add(nil, cmd, c.DB, c.Args)
	}
	var refusal error
	before := e.keys.Ownership()
	due, err := e.keys.DetachWith(view, func(tx *keyspace.Tx) {
		// A slot that is owned both before and after the keys are copied was owned in between.
		r, refused := finder.refused(tx.Ownership(), cmd, c.DB, c.Args)
		if !refused && !view.Whole && tx.Ownership() != before {
			r, refused = finder.refused(before, cmd, c.DB, c.Args)
		}
		if refused {
			refusal = r
		} else if cmd.Run(tx, c.Args, w); tx.WouldChange() {
			outcome = Changes
		}
	})
	if due {
		outcome = Due
	}
	if errors.Is(err, keyspace.ErrViewInterrupted) {
		return Answered, err
	}
	return outcome, errors.Join(err, refusal, e.CheckIntact())
}

// Detached is Read with the default options. due reports the outcome Due.
func (e *Engine) Detached(cmd *command.Command, db int, args [][]byte, now int64, seed uint64, w reply.Writer) (due bool, err error) {
	outcome, err := e.Read(Call{Descriptor: cmd, DB: db, Args: args}, ReadOptions{Now: now, Seed: seed}, w)
	return outcome == Due, err
}

// KeepsScript reports whether a later entry may refer to a script by its hash: the state has the script, and its source is in an
// entry after the last checkpoint.
func (e *Engine) KeepsScript(hash string) bool {
	durable, _, _, _, _ := e.Durable()
	return e.keys.KeepsScript(hash, durable)
}

// FunctionReads reports whether a function with this name exists and is declared read-only.
func (e *Engine) FunctionReads(name []byte) bool {
	return command.FunctionReads(e.keys.Libraries(), name)
}
