package engine

import (
	"fmt"
	"iter"
	"math"
	"slices"
	"sync/atomic"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// At startup, a replica reads the entries that follow its last checkpoint, and serves clients as soon as it has read them, even
// if some are not applied yet. Commands that read and change only their own key are deferred, and queued by slot. A slot's
// commands are applied in log order when the slot is first accessed, and the remaining slots in the background.
//
// Deferral does not change the resulting state (E6, E8):
//
//   - A deferred command sees the same inputs: its entry's clock, seed, index and term, and its slot after all earlier commands.
//   - It uses no random numbers, allocates no collection number, and does not change slot states, libraries, scripts or feeds.
//     For a write to a collection, that takes a hint (backlog_hints.go).
//   - Before any other command or read runs, the backlog of its keys' slots is applied, or the whole backlog if it does not name
//     its keys. Package keyspace does the same for its other operations (keyspace.Backlog).
//
// A checkpoint must contain every entry up to the applied index, so the backlog is drained before one begins.

// backlog holds the deferred commands. The keyspace's lock guards all fields except the atomics, hints, fullDrains and offsets.
type backlog struct {
	engine *Engine
	runner
	allowed         atomic.Pointer[deferralLimit]
	hints           ReplayHints     // of the previous process; not changed after the first entry
	fullDrains      int             // number of entries that forced the whole backlog to be applied; used only by the caller of Apply
	lastNotDeferred atomic.Bool     // the last entry passed to tryDefer could not be deferred
	offsets         []commandOffset // of the current entry's commands, reused; used only by the caller of Apply
	waiting         atomic.Bool     // the backlog is not empty

	entries []deferredEntry
	slots   [][]deferredCommand      // indexed by slot; nil if the backlog is empty
	left    int                      // number of slots with deferred commands
	used    [keyspace.Databases]bool // databases that the deferred commands use
	bytes   int64                    // memory charged for the entries
	window  []deferredEntry          // buffer of applyLocked
	fetched byte                     // keeps the compiler from eliminating the prefetching loads in apply
	err     error                    // a deferred command has failed, so the state does not match the log
}

// deferralLimit defines which entries may be deferred: those with an index <= until whose Origin.Node differs from opening.
type deferralLimit struct{ until, opening uint64 }

// deferredEntry is an entry that has deferred commands.
type deferredEntry struct {
	index, term, seed uint64
	now               int64
	level             uint8
	commands          []byte
}

// commandOffset holds a command's offset in its entry, its database and its slot.
type commandOffset struct {
	at       uint32
	db, slot uint16
}

// deferredCommand locates a command by its entry's index in backlog.entries, and its offset in that entry.
type deferredCommand struct{ entry, at uint32 }

const (
	maxBacklogBytes  = 1 << 30 // limit on the size of the deferred entries in memory
	backlogShare     = 8       // they are also limited to the front's budget divided by this
	settleBatchSlots = 64      // number of slots whose keys are fetched together
	settleStep       = 256     // number of commands applied per acquisition of the lock
	maxFullDrains    = 64      // deferral ends once this many entries have needed the whole backlog
	entryOverhead    = 96      // bytes charged per entry, in addition to its commands
	commandOverhead  = 16      // bytes charged per command
)

// PutOff allows Apply to defer entries up to index, which means that it retains their bytes and executes them after it has
// returned. Entries whose Origin.Node equals opening are not deferred: this instance of the replica proposed them, and reuses
// their buffers. The state must not be read until all entries up to index have been passed to Apply.
func (e *Engine) PutOff(index, opening uint64) {
	e.backlog.allowed.Store(&deferralLimit{index, opening})
}

// mayDefer reports whether index is within the limit that PutOff has set.
func (e *Engine) mayDefer(index uint64) bool {
	allowed := e.backlog.allowed.Load()
	return allowed != nil && index <= allowed.until
}

// Behind reports whether any deferred commands are not applied yet.
func (e *Engine) Behind() bool { return e.backlog.waiting.Load() }

// Settle applies all deferred commands.
func (e *Engine) Settle() error { return e.backlog.settleAll() }

// isDeferrable reports whether a command may be deferred. Such a command has one key, uses no random numbers, and allocates no
// collection number. keepsSmall is the result of ReplayHints.keepsSmall for its entry.
func isDeferrable(args [][]byte, keepsSmall bool) bool {
	cmd := command.Lookup(args[0])
	if cmd == nil || len(args) < 2 || !cmd.ArityOK(len(args)) {
		return false
	}
	if d := deferrabilityOf(cmd, args); d == notDeferrable || d == deferrableWithHint && !keepsSmall {
		return false
	}
	return !slices.ContainsFunc(args[1:], func(a []byte) bool { return len(a) > keyspace.MaxWholeString })
}

// backlogLimit returns the memory that the deferred entries may take. Further ones are applied at once. It needs no lock.
func (e *Engine) backlogLimit() int64 {
	if budget := e.keys.Budget(); budget > 0 {
		return min(maxBacklogBytes, budget/backlogShare)
	}
	return maxBacklogBytes
}

// tryDefer adds an entry to the backlog and advances the applied index, if all its commands are deferrable and the backlog has
// room. It reports whether it did so.
func (e *Engine) tryDefer(index, term uint64, h Header, commands []byte) bool {
	b := &e.backlog
	b.lastNotDeferred.Store(true)
	if allowed := b.allowed.Load(); allowed == nil || len(commands) > math.MaxUint32 || h.Origin.Node == allowed.opening {
		return false
	}
	b.offsets = b.offsets[:0]
	keepsSmall := b.hints.keepsSmall(index)
	feeds := e.keys.Feeds() // feed records must be written in log order
	for rest := commands; len(rest) > 0; {
		at := len(commands) - len(rest)
		var db int
		var err error
		if db, e.args, rest, err = NextCommand(rest, e.args[:0]); err != nil || db >= keyspace.Databases || !isDeferrable(e.args, keepsSmall) || feeds.Concerns(db, e.args[1]) {
			return false
		}
		b.offsets = append(b.offsets, commandOffset{uint32(at), uint16(db), keyspace.Slot(e.args[1])})
	}
	e.keys.Lock()
	defer e.keys.Unlock()
	size := int64(len(commands) + entryOverhead + commandOverhead*len(b.offsets))
	if !e.keys.MayWait() || b.err != nil || b.bytes+size > e.backlogLimit() {
		return false
	}
	b.lastNotDeferred.Store(false)
	e.hints.add(index, term, true)
	now := e.advance(h)
	if len(b.offsets) == 0 { // the entry has no commands, so there is nothing to apply
		e.applied.Store(index)
		return true
	}
	b.entries = append(b.entries, deferredEntry{index: index, term: term, seed: h.Seed, now: now, level: h.Level, commands: commands})
	b.bytes += size
	if b.slots == nil {
		b.slots = make([][]deferredCommand, front.Slots)
	}
	for _, c := range b.offsets {
		if !b.holdsSlot(c.slot) {
			b.left++
		}
		b.slots[c.slot] = append(b.slots[c.slot], deferredCommand{uint32(len(b.entries) - 1), c.at})
		b.used[c.db] = true
	}
	e.done.bytes.Add(int64(len(commands)))
	e.applied.Store(index)
	if !b.waiting.Swap(true) {
		e.keys.SetBacklog(b)
	}
	return true
}

// releaseIfEmptyLocked frees the entries and detaches the backlog from the keyspace, if no deferred commands remain.
func (b *backlog) releaseIfEmptyLocked() {
	if b.left > 0 {
		return
	}
	b.entries, b.slots, b.bytes, b.used = nil, nil, 0, [keyspace.Databases]bool{}
	b.window = nil
	b.waiting.Store(false)
	b.engine.keys.SetBacklog(nil)
}

// discardLocked forgets all deferred commands.
func (b *backlog) discardLocked() {
	b.left = 0
	b.releaseIfEmptyLocked()
}

// holdsSlot reports whether a slot has deferred commands.
func (b *backlog) holdsSlot(slot uint16) bool {
	return b.slots != nil && len(b.slots[slot]) > 0
}

// single returns the entry of a command, without the commands that precede it.
func (b *backlog) single(c deferredCommand) deferredEntry {
	x := b.entries[c.entry]
	x.commands = x.commands[c.at:]
	return x
}

// nextCommands returns the deferred commands of a slot in log order. Each is the first of its deferredEntry.
func (b *backlog) nextCommands(slot uint16) iter.Seq[deferredEntry] {
	return func(yield func(deferredEntry) bool) {
		if b.slots == nil {
			return
		}
		for _, c := range b.slots[slot] {
			if !yield(b.single(c)) {
				return
			}
		}
	}
}

// Holds implements keyspace.Backlog.
func (b *backlog) Holds(keys []keyspace.Key) bool {
	return slices.ContainsFunc(keys, func(k keyspace.Key) bool { return b.holdsSlot(keyspace.Slot(k.Key)) })
}

// SettleAll implements keyspace.Backlog.
func (b *backlog) SettleAll() {
	if err := b.settleAll(); err != nil {
		b.engine.fatal(fmt.Errorf("%s: %w", optionsOf(b.engine).Store.Dir, err))
	}
}

// settleAll applies all deferred commands.
func (b *backlog) settleAll() error {
	for {
		if more, err := b.engine.SettleSome(); err != nil || !more {
			return err
		}
	}
}

// Settle implements keyspace.Backlog.
func (b *backlog) Settle(keys []keyspace.Key) error {
	var slots []uint16
	b.engine.keys.RLock()
	for _, k := range keys {
		if slot := keyspace.Slot(k.Key); b.holdsSlot(slot) {
			slots = append(slots, slot)
		}
	}
	b.engine.keys.RUnlock()
	return b.settleSlots(slots)
}

// SettleSome applies the deferred commands of a limited number of slots, and reports whether more remain.
func (e *Engine) SettleSome() (more bool, err error) {
	b := &e.backlog
	if !b.waiting.Load() {
		return false, nil
	}
	e.keys.RLock()
	slots := make([]uint16, 0, 2*settleBatchSlots)
	for slot := 0; slot < front.Slots && len(slots) < cap(slots); slot++ {
		if b.holdsSlot(uint16(slot)) {
			slots = append(slots, uint16(slot))
		}
	}
	now := min(len(slots), settleBatchSlots)
	slots, then := slots[:now], slots[now:]
	ahead := b.firstKeys(then, e.keys.WouldDeferLookups())
	e.keys.RUnlock()
	e.keys.PrefetchForLog(ahead)
	return len(then) > 0, b.settleSlots(slots)
}

// settleSlots applies all deferred commands of the given slots. It releases the lock between steps.
func (b *backlog) settleSlots(slots []uint16) error {
	for chunk := range slices.Chunk(slots, settleBatchSlots) {
		if err := b.settleBatch(chunk); err != nil {
			return err
		}
	}
	return nil
}

// settleBatch is settleSlots for slots whose keys are fetched together.
func (b *backlog) settleBatch(slots []uint16) error {
	if err := b.fetch(slots); err != nil {
		return err
	}
	ks := b.engine.keys
	for _, slot := range slots {
		for more := true; more; {
			var err error
			ks.Lock()
			more, err = b.applyLocked(slot)
			ks.Unlock()
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// fetch loads the keys of the slots' next commands from the store. Slots that are small enough are loaded whole.
func (b *backlog) fetch(slots []uint16) error {
	ks := b.engine.keys
	defers := ks.DefersLookups()
	ks.RLock()
	keys := b.firstKeys(slots, defers)
	ks.RUnlock()
	if err := fetchAhead(ks.Fetch, keys); err != nil {
		return err
	}
	var values, heads []keyspace.Key
	ks.RLock()
	for _, slot := range slots {
		if ks.HasSlot(slot, &b.used) { // otherwise it has too many keys, or memory is short
			continue
		}
		b.visit(slot, defers, func(k keyspace.Key, isBlind bool) bool {
			if isBlind {
				heads = append(heads, k)
			} else {
				values = append(values, k)
			}
			return true
		})
	}
	ks.RUnlock()
	if err := fetchAhead(ks.Fetch, values); err != nil {
		return err
	}
	return fetchAhead(ks.FetchHeads, heads)
}

// firstKeys returns the key of each slot's next command. The caller holds the shared lock.
func (b *backlog) firstKeys(slots []uint16, defersLookups bool) (keys []keyspace.Key) {
	for _, slot := range slots {
		b.visit(slot, defersLookups, func(k keyspace.Key, _ bool) bool {
			keys = append(keys, k)
			return false
		})
	}
	return keys
}

// visit calls fn with the key of each of nextCommands, until fn returns false. With defersLookups, it omits the keys that need not be
// loaded. The caller holds the shared lock.
func (b *backlog) visit(slot uint16, defersLookups bool, fn func(k keyspace.Key, isBlind bool) bool) {
	var buf [8][]byte
	for x := range b.nextCommands(slot) {
		db, args, _, err := NextCommand(x.commands, buf[:0])
		if err != nil {
			return // not expected: tryDefer has decoded the command
		}
		cmd := command.Lookup(args[0])
		if defersLookups && cmd.OnlyStores(args) && !b.engine.keys.NeedsOldRecord(db, slot) {
			continue
		}
		if !fn(keyspace.Key{DB: db, Key: args[1]}, cmd.Blind(args)) {
			return
		}
	}
}

// applyLocked applies up to settleStep of nextCommands, and reports whether more remain.
func (b *backlog) applyLocked(slot uint16) (more bool, err error) {
	if !b.holdsSlot(slot) || b.err != nil {
		return false, b.err
	}
	b.window = b.window[:0]
	for x := range b.nextCommands(slot) {
		b.window = append(b.window, x)
		if len(b.window) == settleStep {
			break
		}
	}
	b.tx.Begin(b.keys, keyspace.Writing, 0, 0, 0)
	for chunk := range slices.Chunk(b.window, keyspace.Window) {
		if b.err = b.apply(chunk); b.err != nil {
			b.engine.broken.Store(true)
			return false, b.err
		}
	}
	b.slots[slot] = b.slots[slot][len(b.window):]
	if b.holdsSlot(slot) {
		return true, nil
	}
	b.slots[slot] = nil
	b.left--
	b.releaseIfEmptyLocked()
	return false, nil
}

// apply executes the first command of each of up to keyspace.Window entries.
func (b *backlog) apply(chunk []deferredEntry) error {
	b.next, b.args, b.fetched = b.next[:0], b.args[:0], 0
	for i := range chunk { // touch all commands first, so that their CPU cache misses overlap
		b.fetched += chunk[i].commands[0]
	}
	for i := range chunk {
		u := queuedCommand{mode: keyspace.Writing}
		if _, err := b.decode(&u, chunk[i].commands); err != nil {
			return err
		}
		b.enqueue(u)
	}
	b.tx.Approach()
	for i := range chunk {
		x := &chunk[i]
		b.tx.Begin(b.keys, keyspace.Writing, 0, x.now, mixSeed(x.seed, x.index))
		b.tx.SetTerm(x.term)
		b.tx.SetIndex(x.index)
		b.tx.SetLevel(x.level)
		b.tx.SetUnheard()
		if err := b.runCommand(&b.next[i], reply.Discard); err != nil {
			return fmt.Errorf("entry %d of term %d: %w", x.index, x.term, err)
		}
	}
	return nil
}

// settleFor applies the whole backlog if an entry's commands, or the batch's local reads, may depend on keys that they do not
// name. The slots of named keys are settled when warmFor loads them.
func (e *Engine) settleFor(commands []byte, b *Batch) error {
	if !e.Behind() {
		return nil
	}
	all := false
	for len(commands) > 0 && !all {
		var err error
		if _, e.args, commands, err = NextCommand(commands, e.args[:0]); err != nil {
			return nil // Apply reports it
		}
		cmd := command.Lookup(e.args[0])
		all = cmd != nil && (!cmd.Resolve(e.args).NamesAll(e.args) || mayDisplace(cmd, e.args) && e.keys.AnyDisplaced())
	}
	if b != nil {
		all = all || slices.ContainsFunc(b.calls, func(c Call) bool { return c.Local && !c.Descriptor.Resolve(c.Args).NamesAll(c.Args) })
	}
	if !all {
		return nil
	}
	if e.backlog.fullDrains++; e.backlog.fullDrains == maxFullDrains {
		e.backlog.allowed.Store(nil)
	}
	return e.backlog.settleAll()
}

// mayDisplace reports whether a command may displace a large collection. Whether it does depends on how many are displaced, which a
// postponed deletion in any slot may change.
func mayDisplace(cmd *command.Command, args [][]byte) (displaces bool) {
	if cmd != command.Exec() {
		return cmd.Has(command.Renames)
	}
	_ = command.EachNested(args, func(c command.Nested) error { // Apply reports the error
		displaces = displaces || c.Descriptor != nil && c.Descriptor != cmd && mayDisplace(c.Descriptor, c.Args)
		return nil
	})
	return displaces
}
