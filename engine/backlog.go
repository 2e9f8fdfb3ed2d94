package engine

import (
	"fmt"
	"math"
	"slices"
	"sync/atomic"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value/collection"
)

// A start reads the log that no checkpoint contains, and answers as soon as it has. It need not have applied all of it: what depends
// on nothing but its key, and changes nothing else, is sorted by slot. A slot's commands are applied, in their order, when somebody
// asks for the slot, and those of the others behind that.
//
// It makes no difference to the state (E6, E8):
//
//   - Each command sees what it would have seen: its entry's clock, seed, index and term, and its slot after all commands before it.
//   - It draws no random number, numbers no collection, and leaves slots, libraries, scripts and feeds alone.
//   - Whatever else is applied, or looks at the state, has the slots of its keys settled first, or all of them if it names no keys.
//     keyspace.stateLock applies the backlog for all other callers.
//
// A checkpoint holds all that was applied, so it begins with an empty backlog.

// backlog is what is not applied yet. The key space's lock guards all but the atomics, vain and places.
type backlog struct {
	engine *Engine
	runner
	allowed atomic.Pointer[putOffs]
	vain    int         // how often all had to be applied for one entry; only for the caller of Apply
	atOnce  atomic.Bool // the last such entry was not
	places  []place     // of an entry's commands, reused; only for the caller of Apply
	waiting atomic.Bool // there is something

	entries []entryPutOff
	slots   [][]putOff               // by slot; nil: nothing waits
	left    int                      // slots with commands
	used    [keyspace.Databases]bool // by the commands
	bytes   int64                    // of the entries
	fetched byte                     // keeps loads from being optimised away
	err     error                    // the state is not what the log says
}

// putOffs says which entries may be put off: up to an index, if they are not of an origin.
type putOffs struct{ until, opening uint64 }

// entryPutOff is an entry of whose commands some are still to be applied.
type entryPutOff struct {
	index, term, seed uint64
	now               int64
	level             uint8
	commands          []byte
}

// place is where a command of an entry begins, its database and its slot.
type place struct {
	at       uint32
	db, slot uint16
}

// putOff is a command: its entry, and where it begins there.
type putOff struct{ entry, at uint32 }

const (
	backlogMost  = 1 << 30 // bytes of entries that are put off at a time, at most,
	backlogShare = 8       // and this part of the front's budget
	settleSlots  = 64      // whose keys are fetched together
	settleStep   = 256     // commands that are applied before the lock is given back
	mostVain     = 64      // entries that need everything, after which nothing is put off any more
	entryRoom    = 96      // bytes that are kept for an entry beside its commands
	commandRoom  = 16      // and for a command
)

// PutOff allows entries up to index to be applied later than Apply returns, which keeps their bytes. Those that were proposed by this
// opening of the replica are left out: their bytes are used again. Nobody may read the state before all up to index has come.
func (e *Engine) PutOff(index, opening uint64) { e.backlog.allowed.Store(&putOffs{index, opening}) }

// mayPutOff says whether an entry may be put off, as far as its index tells.
func (e *Engine) mayPutOff(index uint64) bool {
	may := e.backlog.allowed.Load()
	return may != nil && index <= may.until
}

// Behind says whether something of the log is still to be applied.
func (e *Engine) Behind() bool { return e.backlog.waiting.Load() }

// Settle applies all that was put off.
func (e *Engine) Settle() error { return e.backlog.settleAll() }

// putsOff says whether a command may wait. Such a command draws nothing and numbers no collection.
func putsOff(args [][]byte) bool {
	if len(args) < 2 {
		return false
	}
	row := command.Lookup(args[0])
	if row == nil || !row.ArityOK(len(args)) {
		return false
	}
	switch row.Name {
	case "SET", "SETEX", "PSETEX", "SETNX", "GETSET", "GETDEL", "INCR", "INCRBY", "DECR", "DECRBY",
		"EXPIRE", "PEXPIRE", "EXPIREAT", "PEXPIREAT", "PERSIST":
		return !slices.ContainsFunc(args[1:], func(a []byte) bool { return len(a) > collection.LargeString })
	case "DEL", "UNLINK", "LARDER.EXPIRE":
		return len(args) == 2
	}
	return false
}

// putOff has an entry wait, if all of its commands may.
func (e *Engine) putOff(index, term uint64, h Header, commands []byte) bool {
	b := &e.backlog
	b.atOnce.Store(true)
	if may := b.allowed.Load(); may == nil || len(commands) > math.MaxUint32 || h.Origin.Node == may.opening {
		return false
	}
	b.places = b.places[:0]
	feeds := e.keys.Feeds() // their records are in log order
	for rest := commands; len(rest) > 0; {
		at := len(commands) - len(rest)
		var db int
		var err error
		if db, e.args, rest, err = NextCommand(rest, e.args[:0]); err != nil || db >= keyspace.Databases || !putsOff(e.args) || feeds.Concerns(db, e.args[1]) {
			return false
		}
		b.places = append(b.places, place{uint32(at), uint16(db), keyspace.Slot(e.args[1])})
	}
	e.keys.Lock()
	defer e.keys.Unlock()
	most := int64(backlogMost)
	if budget := e.keys.Budget(); budget > 0 {
		most = min(most, budget/backlogShare)
	}
	size := int64(len(commands) + entryRoom + commandRoom*len(b.places))
	if !e.keys.MayWait() || b.err != nil || b.bytes+size > most {
		return false
	}
	b.atOnce.Store(false)
	now := e.advance(h.Clock)
	if len(b.places) == 0 { // reads alone, or a mark: there is nothing to apply
		e.applied.Store(index)
		return true
	}
	b.entries = append(b.entries, entryPutOff{index: index, term: term, seed: h.Seed, now: now, level: h.Level, commands: commands})
	b.bytes += size
	if b.slots == nil {
		b.slots = make([][]putOff, front.Slots)
	}
	for _, c := range b.places {
		s := &b.slots[c.slot]
		if len(*s) == 0 {
			b.left++
		}
		*s = append(*s, putOff{uint32(len(b.entries) - 1), c.at})
		b.used[c.db] = true
	}
	e.done.bytes.Add(int64(len(commands)))
	e.applied.Store(index)
	if !b.waiting.Swap(true) {
		e.keys.SetBacklog(b)
	}
	return true
}

// emptyLocked forgets everything if nothing waits.
func (b *backlog) emptyLocked() {
	if b.left > 0 {
		return
	}
	b.entries, b.slots, b.bytes, b.used = nil, nil, 0, [keyspace.Databases]bool{}
	b.waiting.Store(false)
	b.engine.keys.SetBacklog(nil)
}

// of is what waits on a slot.
func (b *backlog) of(slot uint16) []putOff {
	if b.slots == nil {
		return nil
	}
	return b.slots[slot]
}

// Holds implements keyspace.Backlog.
func (b *backlog) Holds(keys []keyspace.Key) bool {
	return slices.ContainsFunc(keys, func(k keyspace.Key) bool { return len(b.of(keyspace.Slot(k.Key))) > 0 })
}

// SettleAll implements keyspace.Backlog.
func (b *backlog) SettleAll() {
	if err := b.settleAll(); err != nil {
		b.engine.fatal(err)
	}
}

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
		if slot := keyspace.Slot(k.Key); len(b.of(slot)) > 0 {
			slots = append(slots, slot)
		}
	}
	b.engine.keys.RUnlock()
	return b.settle(slots)
}

// SettleSome applies what waits on some slots, and says whether there is more.
func (e *Engine) SettleSome() (more bool, err error) {
	b := &e.backlog
	if !b.waiting.Load() {
		return false, nil
	}
	e.keys.RLock()
	slots := make([]uint16, 0, 2*settleSlots)
	for slot := 0; slot < front.Slots && len(slots) < cap(slots); slot++ {
		if len(b.of(uint16(slot))) > 0 {
			slots = append(slots, uint16(slot))
		}
	}
	now := min(len(slots), settleSlots)
	slots, then := slots[:now], slots[now:]
	ahead := b.firstKeys(then)
	e.keys.RUnlock()
	e.keys.Prefetch(ahead)
	return len(then) > 0, b.settle(slots)
}

// settle applies what waits on slots.
func (b *backlog) settle(slots []uint16) error {
	if len(slots) == 0 {
		return nil
	}
	ks := b.engine.keys
	for some := range slices.Chunk(slots, settleSlots) {
		if err := b.fetch(some); err != nil {
			return err
		}
		for _, slot := range some {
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
	}
	return nil
}

// fetch has the store bring the keys of the slots' commands: the whole slots, where they are small enough.
func (b *backlog) fetch(slots []uint16) error {
	ks := b.engine.keys
	ks.RLock()
	keys := b.firstKeys(slots)
	ks.RUnlock()
	if err := fetchAhead(ks.Fetch, keys); err != nil {
		return err
	}
	keys = keys[:0]
	ks.RLock()
	for _, slot := range slots {
		if !ks.HasSlot(slot, &b.used) { // it has too many keys, or memory is short
			b.visit(slot, func(k keyspace.Key) bool {
				keys = append(keys, k)
				return true
			})
		}
	}
	ks.RUnlock()
	return fetchAhead(ks.FetchHeads, keys) // most commands overwrite; the others load a large value in place
}

// firstKeys names a key of each slot's commands. The shared lock is held.
func (b *backlog) firstKeys(slots []uint16) (keys []keyspace.Key) {
	for _, slot := range slots {
		b.visit(slot, func(k keyspace.Key) bool {
			keys = append(keys, k)
			return false
		})
	}
	return keys
}

// visit names the keys of a slot's commands until fn returns false. The shared lock is held.
func (b *backlog) visit(slot uint16, fn func(k keyspace.Key) bool) {
	var room [8][]byte
	for _, c := range b.of(slot) {
		db, args, _, err := NextCommand(b.entries[c.entry].commands[c.at:], room[:0])
		if err != nil || !fn(keyspace.Key{DB: db, Key: args[1]}) {
			return // putOff has decoded it
		}
	}
}

// applyLocked applies the next commands of a slot, and says whether there are more.
func (b *backlog) applyLocked(slot uint16) (more bool, err error) {
	if len(b.of(slot)) == 0 || b.err != nil {
		return false, b.err
	}
	s := &b.slots[slot]
	b.tx.Begin(b.keys, keyspace.Writing, 0, 0, 0)
	for left := settleStep; len(*s) > 0 && left > 0; {
		some := (*s)[:min(len(*s), keyspace.Window)]
		if b.err = b.apply(some); b.err != nil {
			b.engine.broken.Store(true)
			return false, b.err
		}
		*s, left = (*s)[len(some):], left-len(some)
	}
	if len(*s) > 0 {
		return true, nil
	}
	*s = nil
	b.left--
	b.emptyLocked()
	return false, nil
}

// apply applies commands of one slot, no more than a transaction expects.
func (b *backlog) apply(some []putOff) error {
	b.next, b.args, b.fetched = b.next[:0], b.args[:0], 0
	for _, c := range some { // each stands elsewhere in memory: their waits pass together
		b.fetched += b.entries[c.entry].commands[c.at]
	}
	for _, c := range some {
		u := upcoming{mode: keyspace.Writing}
		if _, err := b.decode(&u, b.entries[c.entry].commands[c.at:]); err != nil {
			return err
		}
		u.row = command.Lookup(u.args[0])
		b.comes(u)
	}
	b.tx.Approach()
	for i, c := range some {
		x := &b.entries[c.entry]
		b.tx.Begin(b.keys, keyspace.Writing, 0, x.now, mixSeed(x.seed, x.index))
		b.tx.SetTerm(x.term)
		b.tx.SetIndex(x.index)
		b.tx.SetLevel(x.level)
		b.tx.SetUnheard()
		if err := b.do(&b.next[i], reply.Discard); err != nil {
			return fmt.Errorf("entry %d of term %d: %w", x.index, x.term, err)
		}
	}
	return nil
}

// settleFor has the state hold all that an entry's commands look at, and those of the reads that ride along: what they name is
// settled with what is cold (warmFor).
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
		row := command.Lookup(e.args[0])
		all = row != nil && (!row.Resolve(e.args).NamesAll(e.args) || mayDisplace(row, e.args) && e.keys.AnyDisplaced())
	}
	if b != nil {
		all = all || slices.ContainsFunc(b.calls, func(c Call) bool { return c.Local && !c.Row.Resolve(c.Args).NamesAll(c.Args) })
	}
	if !all {
		return nil
	}
	if e.backlog.vain++; e.backlog.vain == mostVain {
		e.backlog.allowed.Store(nil)
	}
	return e.backlog.settleAll()
}

// mayDisplace reports whether a command may displace a large collection. Whether it does depends on how many are displaced, which a
// postponed deletion in any slot may change.
func mayDisplace(row *command.Command, args [][]byte) (may bool) {
	if row != command.Exec() {
		return slices.Contains([]string{"RENAME", "RENAMENX", "MOVE", "LARDER.MOVE"}, row.Name)
	}
	_ = command.EachNested(args, func(c command.Nested) error { // Apply reports the error
		may = may || c.Row != nil && c.Row != row && mayDisplace(c.Row, c.Args)
		return nil
	})
	return may
}
