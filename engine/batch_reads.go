package engine

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/lock"
)

// A local read of a batch sees the state at its position between the writes. Apply runs it there as an event loop would: on resident
// data, and with a limited effort. If that does not answer it, Apply captures a view and continues with the next call. The batch's
// owner finishes the read on another goroutine.
//
// Later writes save old versions for each open view, so the views are limited. An owner that expects a read to need one reserves it
// before it adds the read, and otherwise holds the read back. Only a read that was misjudged while all views are in use runs to
// its end in Apply.

const (
	maxReservedViews = 64
	maxViews         = 2 * maxReservedViews // including those of reads without a reservation
)

// ViewUse states whether a local read has reserved a view.
type ViewUse uint8

const (
	NoView     ViewUse = iota
	ViewIfCold         // the read uses the view unless its data has been loaded in time
	ViewAlways         // the read is known to be long, so Apply does not try it
)

// ReadTaker is an optional interface of Replies. Without it, all local reads run to their end in Apply.
type ReadTaker interface {
	// RestartRead discards the reply that call i has begun, and returns the writer for another attempt.
	RestartRead(i int) reply.Writer
	// TryScripts calls try, which attempts a call with scripts. If try returns false, the commands that they have called do not count.
	TryScripts(try func() (answered bool))
	// TakeRead passes on call i, which gets no reply in the batch. The read takes over the call's reservation.
	TakeRead(i int, read *CapturedRead)
}

// CapturedRead is a local read with a view of its position. Its owner calls Run and then Close, on a goroutine that may block.
// Engine.Close closes the reads that are still open.
type CapturedRead struct {
	engine *Engine
	call   Call
	now    int64
	view   *keyspace.Capture
}

// capturedReads limits the views of a shard's local reads.
type capturedReads struct {
	lock.Leaf
	views int // reserved or open
	open  map[*CapturedRead]struct{}
}

// reserve counts another view, and reports whether that was within the limit.
func (x *capturedReads) reserve(limit int) bool {
	x.Lock()
	defer x.Unlock()
	if x.views >= limit {
		return false
	}
	x.views++
	return true
}

func (x *capturedReads) add(r *CapturedRead) {
	x.Lock()
	defer x.Unlock()
	if x.open == nil {
		x.open = map[*CapturedRead]struct{}{}
	}
	x.open[r] = struct{}{}
}

// release frees a reservation, or the view of r if that is not nil.
func (x *capturedReads) release(r *CapturedRead) {
	x.Lock()
	defer x.Unlock()
	x.views--
	delete(x.open, r)
}

func (x *capturedReads) closeAll() (err error) {
	x.Lock()
	open := slices.Collect(maps.Keys(x.open))
	x.Unlock()
	for _, r := range open {
		err = errors.Join(err, r.Close())
	}
	return err
}

// ReserveView reserves a view for a local read, and reports whether one was free. Unless a ReadTaker gets that read, the caller
// must call ReleaseView.
func (e *Engine) ReserveView() bool {
	return !e.keys.ViewBudget().IsFull() && e.captured.reserve(maxReservedViews)
}

// ReleaseView ends a reservation that has not been used.
func (e *Engine) ReleaseView() { e.captured.release(nil) }

// listsKeys reports whether a read iterates over all key names of a database.
func listsKeys(cmd *command.Command) bool {
	return cmd.Flags&command.LongRead != 0 && len(cmd.Keys) == 0
}

// Args returns the arguments of the read. They stay valid.
func (r *CapturedRead) Args() [][]byte { return r.call.Args }

// IsLong reports whether the read is known to be long.
func (r *CapturedRead) IsLong() bool {
	return r.call.View == ViewAlways || r.call.Descriptor.Flags&command.LongRead != 0
}

// CaptureOptions are the parameters of CapturedRead.Run.
type CaptureOptions struct {
	// Brief ends the read with keyspace.ErrLongRead if it needs more effort than an event loop allows. The caller must then discard
	// the reply.
	Brief bool
	Args  [][]byte // if set, they replace the arguments of a script, to give it another budget
	// Stop, OnDiskWait and Pace are those of ReadOptions.
	Stop       func() error
	OnDiskWait func(time.Duration)
	Pace       func()
}

// Run writes the reply. It may be repeated, unless the command has the flag LongRead.
func (r *CapturedRead) Run(w reply.Writer, o CaptureOptions) error {
	c := r.call
	if o.Args != nil {
		c.Args = o.Args
	}
	r.view.SetPace(o.Pace)
	return r.view.Run(o.Brief, o.Stop, o.OnDiskWait, func(tx *keyspace.Tx) { c.Descriptor.Run(tx, c.Args, w) })
}

// Close releases the view.
func (r *CapturedRead) Close() error {
	defer r.engine.captured.release(r)
	return r.view.Close()
}

// runRead is runCommand for call i of a batch, which is a local read.
func (e *Engine) runRead(b *Batch, i int, c *queuedCommand, w reply.Writer) error {
	cmd, use := c.cmd.Resolve(c.args), b.calls[i].View
	taker, takesReads := b.Replies.(ReadTaker)
	switch {
	case !e.isRunnable(cmd, c):
		return e.runCommand(c, w)
	case b.shadow && cmd.Flags&command.Fast != 0 && !cmd.Builds: // a view would cost more than a single element
		return e.runCommand(c, w)
	case !takesReads:
		return e.runCommand(c, w)
	}
	e.prepareRead(cmd, c)
	if use != ViewAlways && cmd.Flags&command.LongRead == 0 {
		var answered bool
		var err error
		if command.RunsScripts(cmd, c.args) {
			answered, err = e.tryScripts(taker, cmd, c, w)
		} else {
			answered, err = e.tryRead(cmd, c, w)
		}
		if answered {
			return nil
		}
		w = taker.RestartRead(i)
		if err != nil { // runCommand confines the failure to one command of a transaction
			return e.runCommand(c, w)
		}
	}
	if read := e.capture(cmd, c, use); read != nil {
		taker.TakeRead(i, read)
		return nil
	}
	return e.runCommand(c, w)
}

// isRunnable reports whether runCommand would call the handler of a local read.
func (e *Engine) isRunnable(cmd *command.Command, c *queuedCommand) bool {
	if c.db >= keyspace.Databases || !cmd.ArityOK(len(c.args)) || cmd.Do == nil {
		return false
	}
	_, refused := e.finder.refused(e.keys.Ownership(), cmd, c.db, c.args)
	return !refused
}

// prepareRead takes the latch, and makes the entry's earlier changes visible to another transaction.
func (e *Engine) prepareRead(cmd *command.Command, c *queuedCommand) {
	e.tx.Again(keyspace.Riding, c.db)
	feeds := e.keys.Feeds()
	if feeds == nil {
		return
	}
	isStream := func(k keyspace.Key) bool { return feeds.IsStream(k.DB, k.Key) }
	if !cmd.NamesAll(c.args) || slices.ContainsFunc(e.finder.add(nil, cmd, c.db, c.args), isStream) {
		e.tx.CommitRecords()
	}
}

// seedOf returns the seed of a local read.
func (e *Engine) seedOf(c *queuedCommand) uint64 { return cmp.Or(c.readSeed, e.tx.Rand()) }

// tryRead runs a local read as an event loop would, and reports whether its reply is complete.
func (e *Engine) tryRead(cmd *command.Command, c *queuedCommand, w reply.Writer) (answered bool, err error) {
	tx := &e.readTx
	tx.Begin(e.keys, keyspace.Reading, c.db, keyspace.Moment(e.tx.Now(), c.importer), e.seedOf(c))
	tx.ShareLookahead(&e.tx)
	tx.SetNoTouch(c.noTouch)
	tx.Guard(func() { cmd.Answer(tx, c.args, w) })
	// The entry's clock has passed the deadline of an expired key, so the key is absent for all later commands. Only
	// transactions and scripts stop there.
	stopped := tx.Due() && (cmd == command.Exec() || cmd.Flags&command.RunsScript != 0)
	return !tx.Cold() && !stopped && tx.Err() == nil, tx.Err()
}

// tryScripts is tryRead for a call with scripts.
func (e *Engine) tryScripts(taker ReadTaker, cmd *command.Command, c *queuedCommand, w reply.Writer) (answered bool, err error) {
	taker.TryScripts(func() bool {
		answered, err = e.tryRead(cmd, c, w)
		return answered
	})
	return answered, err
}

// capture returns a local read with a view of the current state, or nil if no view is available.
func (e *Engine) capture(cmd *command.Command, c *queuedCommand, use ViewUse) *CapturedRead {
	if use == NoView && !e.captured.reserve(maxViews) {
		return nil
	}
	args := make([][]byte, len(c.args)) // the batch is reused
	for i, a := range c.args {
		args[i] = slices.Clone(a)
	}
	view, err := e.keys.CaptureLocked(keyspace.DetachOptions{
		Keys: e.finder.add(nil, cmd, c.db, args), ListsKeys: listsKeys(cmd), Whole: !cmd.NamesAll(args),
		DB: c.db, Now: e.tx.Now(), Seed: e.seedOf(c), Importer: c.importer, NoTouch: c.noTouch,
	})
	if err != nil { // the store refuses views, for example during a repair
		if use == NoView {
			e.captured.release(nil)
		}
		return nil
	}
	call := Call{Descriptor: cmd, DB: c.db, Args: args, View: use, Importer: c.importer}
	read := &CapturedRead{engine: e, call: call, now: e.tx.Now(), view: view}
	e.captured.add(read)
	return read
}

// TotalBytes is Bytes including the nodes of large values. For most reads, that is an upper bound on their work.
func (r *Reader) TotalBytes(cmd *command.Command, db int, args [][]byte) int64 {
	r.finder.keys = r.finder.add(r.finder.keys[:0], cmd, db, args)
	return r.engine.keys.InMemory(r.finder.keys)
}

// Len returns an upper bound on the number of keys in a database. It is called between Begin and End.
func (r *Reader) Len(db int) int64 { return r.tx.MaxLen(db) }

// Rehearsal is the result of Reader.Rehearse.
type Rehearsal struct {
	Answered bool // the read has needed neither cold data nor more effort than an event loop allows
	Effort   int  // in bytes read
	Missing  bool // it is a CACHE.FETCH that has found no value
}

// Rehearse runs a read without a reply or any effect, to judge its cost. It is called between Begin and End, and does not wait for
// a long entry.
func (r *Reader) Rehearse(cmd *command.Command, db int, args [][]byte) Rehearsal {
	if r.Conflicts(cmd, db, args) {
		return Rehearsal{}
	}
	r.rehearsal = rehearsalWriter{Writer: reply.Discard}
	r.tx.SetNoTouch(true) // each read sets it
	r.tx.Effort()
	outcome, err := r.DoPast(cmd, db, args, &r.rehearsal)
	r.tx.ClearErr() // the read itself reports it
	return Rehearsal{Answered: outcome != Cold && err == nil, Effort: r.tx.Effort(), Missing: r.rehearsal.missing}
}

// rehearsalWriter discards a reply. Handlers would skip some of their work for reply.Discard itself.
type rehearsalWriter struct {
	reply.Writer
	missing bool
}

// MayBuild implements reply.Builder.
func (w *rehearsalWriter) MayBuild(missing bool, _, _ int64) { w.missing = missing }
