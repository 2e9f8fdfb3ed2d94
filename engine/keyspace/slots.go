package keyspace

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/larder-db/larder/engine/front"
)

// Slot ownership is part of a shard's replicated state, and changes only through log entries. During a migration, the
// source freezes a slot before the target owns it, so at most one shard serves the slot at any time.
//
//	owned      its keys can be read and written
//	frozen     another shard is about to own it; its keys do not change, and cannot be accessed by name
//	importing  another shard owns it, and its keys are being copied to this shard; they are hidden
//	foreign    another shard owns it; any remaining keys are garbage, and are hidden
//
// The source's leader drives a migration, and may be deposed without knowing it. Each step therefore carries the
// migration's ID and an attempt number, which increases with each leader that resumes the migration. Once a shard has
// seen an attempt, it rejects the requests of older ones.

// SlotState is a shard's ownership state for a slot.
type SlotState uint8

// The states of a slot.
const (
	Owned SlotState = iota
	Frozen
	Importing
	Foreign

	slotStates = 4
)

// String implements fmt.Stringer.
func (s SlotState) String() string {
	if s >= slotStates {
		return "unknown"
	}
	return [slotStates]string{"owned", "frozen", "importing", "foreign"}[s]
}

// SlotCount is the number of slots.
const SlotCount = front.Slots

// SlotRange is an inclusive range of slots.
type SlotRange struct {
	From uint16 `json:"from"`
	To   uint16 `json:"to"`
}

// SlotTable is an immutable snapshot of the states of all slots of a database. A nil table means that all slots are owned.
type SlotTable struct {
	state     [front.Slots]SlotState
	migration map[uint16]uint64 // for each frozen or importing slot, the ID of its migration
	count     [slotStates]int
}

// State returns the state of a slot.
func (t *SlotTable) State(slot uint16) SlotState {
	if t == nil {
		return Owned
	}
	return t.state[slot]
}

// SlotsPerBlock is the number of slots in a block. Consecutive slots are usually alike, so a walk can take a block at a time.
const SlotsPerBlock = 64

// IsUniform reports whether the slots of the block that begins at first have the same state.
func (t *SlotTable) IsUniform(first int) bool {
	type allButOne = [SlotsPerBlock - 1]SlotState
	return t == nil || *(*allButOne)(t.state[first:]) == *(*allButOne)(t.state[first+1:])
}

// Any reports whether at least one slot is in state s. For a nil table it always returns false.
func (t *SlotTable) Any(s SlotState) bool { return t != nil && t.count[s] > 0 }

// hidden reports whether a slot is importing or foreign, so that its keys are invisible to all commands.
func (t *SlotTable) hidden(slot uint16) bool { return t.State(slot) >= Importing }

// visible reports whether the keys of a slot are counted and listed.
func (t *SlotTable) visible(slot uint16) bool { return !t.hidden(slot) }

// NumbersUsedUp calls Keyspace.NumbersUsedUp.
func (tx *Tx) NumbersUsedUp() bool { return tx.ks.NumbersUsedUp() }

// migration is a shard's record of a migration that it takes part in.
type migration struct {
	id      uint64
	attempt uint64 // the highest attempt seen
	// The remaining fields are used only on the target.
	importAttempt   uint64 // the attempt that began the current import
	appliedEntries  uint64 // import entries applied so far
	numberOffset    uint64 // added to the numbers of imported collections
	spoiled         bool   // the imported data no longer matches what the source sent
	sealed          bool   // the source has sent all records
	pendingRemovals []deletedCollection
	catchesUp       bool // see ImportCatchesUp; not part of the replicated state
}

// deletedCollection identifies a large collection that was deleted during an export, and whose nodes the target must
// remove.
type deletedCollection struct {
	db     int
	slot   uint16
	number uint64
}

// RememberedMigrations is the minimum number of migrations that a shard remembers. Every running migration must be
// among them.
const RememberedMigrations = 1024

// Errors returned by the steps of a migration.
var (
	// ErrStale means that the shard has seen a newer attempt, so the caller has been deposed.
	ErrStale = errors.New("a newer attempt of the migration is known")
	// ErrSlotState means that a slot's state does not allow the step.
	ErrSlotState = errors.New("the slots are in another state")
	// ErrSlotsNotEmpty means that the step requires empty slots.
	ErrSlotsNotEmpty = errors.New("the slots have keys")
	// ErrSpoiled means that the imported data is incomplete, and the copy must be restarted.
	ErrSpoiled = errors.New("the import is not complete")
	// ErrUnremoved means that nodes of deleted collections remain to be removed.
	ErrUnremoved = errors.New("deletions are under way")
	// ErrSeed means that the source has a different hash seed, and thus a different key order.
	ErrSeed = errors.New("the shards have different hash seeds")
)

// SlotStep is a step of a migration.
type SlotStep int

// The steps of a migration.
const (
	// Announce registers an attempt, and changes no slot.
	Announce SlotStep = iota
	// Freeze makes owned slots frozen.
	Freeze
	// Thaw makes frozen slots owned again.
	Thaw
	// BeginImport makes empty foreign slots importing. For slots that are importing already, a new attempt restarts the
	// import.
	BeginImport
	// Seal declares the import complete. Own fails without it, so the caller need not know how far the import got.
	Seal
	// Own makes importing slots owned.
	Own
	// Disown makes frozen slots foreign, even if they have keys, and importing slots foreign if they are empty.
	Disown
)

// nextState returns the state of a slot in state s after the step, and whether the step is allowed. sameMigration
// indicates that the slot is frozen or imported by the step's own migration.
func (step SlotStep) nextState(s SlotState, sameMigration bool) (SlotState, bool) {
	switch {
	case step == Freeze && (s == Owned || s == Frozen && sameMigration):
		return Frozen, true
	case step == Thaw && (s == Owned || s == Frozen && sameMigration):
		return Owned, true
	case step == BeginImport && (s == Foreign || s == Importing && sameMigration):
		return Importing, true
	case step == Seal && s == Importing && sameMigration:
		return Importing, true
	case step == Own && (s == Owned || s == Importing && sameMigration):
		return Owned, true
	case step == Disown && (s == Foreign || s == Frozen && sameMigration || s == Importing && sameMigration):
		return Foreign, true
	}
	return s, false
}

// StepSlotsIn applies a migration step to all of the slots, or to none. If named is not empty, it changes only those databases.
// Steps are idempotent. Migration 0 is used to
// bootstrap a shard: it is not fenced by attempts, and may own foreign slots and disown empty owned slots.
//
// The caller may not know the outcome of its previous request, which may still arrive late. So an attempt begins at
// most one import, and never removes that import's data; see EmptySlotsIn.
func (tx *Tx) StepSlotsIn(named DatabaseSet, step SlotStep, id, attempt uint64, ranges []SlotRange) error {
	tx.beforeWrite()
	tx.resolveNow(nil) // only owned slots may have deferred lookups
	databases := named.OrAll()
	m, err := tx.ks.registerAttemptLocked(id, attempt)
	if err == nil && id != 0 && tx.relocateSome() {
		err = ErrRelocating
	}
	if err == nil && step == Announce {
		m.catchesUp = m.importAttempt == attempt
	}
	if err != nil || step == Announce {
		return err
	}
	next, imports, err := tx.ks.ownershipAfterStep(named, step, id, ranges)
	switch {
	case err != nil:
		return err
	case step == BeginImport && imports && m.importAttempt == attempt:
		return nil
	case step == BeginImport:
		if databases.Has(IndexedDB) {
			tx.dropUnusedIndexes(id)
		}
		if tx.Level() >= sharedLibrariesLevel && !named.IsZero() && !tx.hasSlots() {
			tx.SetLibraries(nil)
		}
		m.catchesUp = false
		if id != 0 {
			tx.ks.hasImported.Store(true)
		}
		m.importAttempt, m.appliedEntries, m.numberOffset, m.spoiled, m.sealed, m.pendingRemovals = attempt, 0, tx.ks.mu.lastCollection, false, false, nil
	case (step == Own && imports || step == Seal) && m.spoiled, step == Own && imports && !m.sealed && id != 0:
		return ErrSpoiled
	case step == Seal && len(m.pendingRemovals) > 0:
		return ErrUnremoved
	case step == Seal:
		m.sealed = true
	}
	if step == Freeze || step == Disown {
		tx.notifyLeaving(databases, ranges)
	}
	switch l := tx.ks.indexListenerLocked(); {
	case l == nil || !databases.Has(IndexedDB):
	case step == Own && id != 0:
		l.SlotsChanged(tx.index, nil) // the import has reported its records
	case step == Own || step == Disown || step == BeginImport:
		l.SlotsChanged(tx.index, ranges)
	}
	before := tx.ks.Ownership()
	tx.ks.setOwnership(next)
	tx.ks.unconfirmed.RemoveIf(func(db int, slot uint16) bool { return next.Of(db).State(slot) == Foreign })
	tx.stepFeeds(databases, step, id, ranges, before)
	tx.ks.mu.emptyingCursor = emptyingCursor{}
	return nil
}

// ownershipAfterStep returns the slot tables that result from a step, without installing them. imports reports whether any of
// the slots was importing.
func (ks *Keyspace) ownershipAfterStep(named DatabaseSet, step SlotStep, id uint64, ranges []SlotRange) (_ *Ownership, imports bool, err error) {
	o, databases := ks.Ownership(), named.OrAll()
	groups := o.Groups(AllDatabases().Minus(databases))
	for _, g := range o.Groups(databases) {
		next, groupImports, err := ks.tableAfterStep(g, step, id, ranges)
		if err != nil {
			return nil, false, err
		}
		groups, imports = append(groups, SlotGroup{g.Databases, next}), imports || groupImports
	}
	return newOwnership(groups, o.ByDatabase() || !named.IsZero()), imports, nil
}

// tableAfterStep implements ownershipAfterStep for one table.
func (ks *Keyspace) tableAfterStep(g SlotGroup, step SlotStep, id uint64, ranges []SlotRange) (next *SlotTable, imports bool, err error) {
	t := g.Table
	next = &SlotTable{}
	if t != nil {
		*next = *t
	}
	next.migration = maps.Clone(next.migration)
	isEmpty := ks.slotEmptyFunc(g.Databases)
	for slot := range slotsOf(ranges) {
		s := t.State(slot)
		became, ok := step.nextState(s, next.migration[slot] == id)
		if id == 0 && (step == Own && s == Foreign || step == Disown && s == Owned) {
			became, ok = Foreign-s, true
		}
		if !ok {
			return nil, false, fmt.Errorf("%w: slot %d is %v", ErrSlotState, slot, s)
		}
		if (step == BeginImport && s == Foreign || step == Disown && s != Frozen && s != Foreign) && !isEmpty(slot) {
			return nil, false, fmt.Errorf("%w: slot %d", ErrSlotsNotEmpty, slot)
		}
		imports = imports || s == Importing
		next.state[slot] = became
		next.setMigration(slot, became, id)
	}
	return next.counted(), imports, nil
}

// setMigration records id as the migration of a frozen or importing slot, and clears the record for other states.
func (t *SlotTable) setMigration(slot uint16, s SlotState, id uint64) {
	switch {
	case id == 0 || s != Frozen && s != Importing:
		delete(t.migration, slot)
	case t.migration == nil:
		t.migration = map[uint16]uint64{slot: id}
	default:
		t.migration[slot] = id
	}
}

// registerAttemptLocked records an attempt and returns the migration's record, creating it if necessary. It returns
// ErrStale if a newer attempt is known, or if the migration is too old to be remembered.
func (ks *Keyspace) registerAttemptLocked(id, attempt uint64) (*migration, error) {
	if id == 0 {
		return &migration{}, nil
	}
	list := ks.mu.migrations
	i, known := slices.BinarySearchFunc(list, id, func(m migration, id uint64) int { return compareNumbers(m.id, id) })
	switch {
	case known && attempt < list[i].attempt || !known && id <= ks.mu.lastForgotten:
		return nil, ErrStale
	case !known:
		ks.mu.migrations = slices.Insert(list, i, migration{id: id})
		i -= ks.forgetMigrations(id)
	}
	m := &ks.mu.migrations[i]
	m.attempt = attempt
	return m, nil
}

func compareNumbers(a, b uint64) int {
	switch {
	case a < b:
		return -1
	case a > b:
		return 1
	}
	return 0
}

// forgetMigrations removes the oldest inactive migration other than keep, if there are more than RememberedMigrations.
// It returns 1 if the removed record preceded that of keep, and otherwise 0.
func (ks *Keyspace) forgetMigrations(keep uint64) (before int) {
	if len(ks.mu.migrations) <= RememberedMigrations {
		return 0
	}
	active := map[uint64]bool{keep: true}
	for _, g := range ks.Ownership().Groups(AllDatabases()) {
		for _, id := range g.Table.Migrations() {
			active[id] = true
		}
	}
	i := slices.IndexFunc(ks.mu.migrations, func(m migration) bool { return !active[m.id] })
	if i < 0 {
		return 0
	}
	gone := ks.mu.migrations[i].id
	ks.mu.lastForgotten = max(ks.mu.lastForgotten, gone)
	ks.hasImported.Store(true) // as decodeSlots must assume
	ks.mu.migrations = slices.Delete(ks.mu.migrations, i, i+1)
	if gone < keep {
		return 1
	}
	return 0
}

// spoilImports forces the running imports of a database to restart. It is called when the database is flushed or swapped,
// which may affect imported keys. Sparing those keys would require dropping the database slot by slot.
func (ks *Keyspace) spoilImports(db int) {
	t := ks.SlotsOf(db)
	if !t.Any(Importing) {
		return
	}
	for slot, s := range t.state {
		if s != Importing {
			continue
		}
		for i := range ks.mu.migrations {
			if m := &ks.mu.migrations[i]; m.id == t.migration[uint16(slot)] {
				m.spoiled = true
			}
		}
	}
}

// notifyLeaving notifies observers that the shard is about to give up slots, since they will not see further changes to
// those keys.
func (tx *Tx) notifyLeaving(databases DatabaseSet, ranges []SlotRange) {
	a := tx.notify.subscribers
	if a == nil || len(a.observers) == 0 {
		return
	}
	left := new([SlotCount]bool)
	for slot := range slotsOf(ranges) {
		left[slot] = true
	}
	for _, o := range a.observers {
		switch s := o.(type) {
		case DatabaseSlotObserver:
			s.LeavingIn(databases, func(slot uint16) bool { return left[slot] })
		case SlotObserver:
			s.Leaving(func(slot uint16) bool { return left[slot] })
		default:
			for db := range databases.All() {
				o.Flushing(db, func(_ int, key []byte) (exists, due bool) { return left[Slot(key)], false })
			}
		}
	}
}

// slotEmptyFunc returns a function that reports whether a slot has no keys or nodes in some databases. The function is
// valid until keys are added. It skips empty databases, because a new shard checks nearly all slots.
func (ks *Keyspace) slotEmptyFunc(databases DatabaseSet) func(slot uint16) bool {
	var used []*front.Space
	for db, sp := range ks.mu.dbs {
		if databases.Has(db) && sp.Len()+sp.Nodes.Len() > 0 {
			used = append(used, sp, sp.Nodes)
		}
	}
	return func(slot uint16) bool {
		return !slices.ContainsFunc(used, func(sp *front.Space) bool { return sp.SlotLen(slot) > 0 })
	}
}

// slotsOf returns an iterator over all slots of the ranges.
func slotsOf(ranges []SlotRange) func(yield func(uint16) bool) {
	return func(yield func(uint16) bool) {
		for _, r := range ranges {
			for slot := int(r.From); slot <= int(r.To) && slot < front.Slots; slot++ {
				if !yield(uint16(slot)) {
					return
				}
			}
		}
	}
}

// CountInSlot returns the number of keys of db in a slot, or 0 if the slot is importing or foreign.
func (tx *Tx) CountInSlot(db int, slot uint16) int64 { return tx.count(db, int(slot)) }

// KeysInSlot returns up to limit unexpired keys of db in a slot, in position order.
func (tx *Tx) KeysInSlot(db int, slot uint16, limit int) (keys [][]byte) {
	limit = min(limit, int(tx.CountInSlot(db, slot)))
	list, err := tx.readLiveKeys(db, slot, 0, limit)
	if err != nil {
		tx.fail(err)
		return nil
	}
	for _, s := range list {
		if s.entry.Expire == 0 || tx.expiryClock <= s.entry.Expire {
			keys = append(keys, s.key)
		}
	}
	return keys
}

// CountStatesIn counts the given slots of a database by state. Slots that a migration other than id has frozen or is importing are
// counted in the last element instead.
func (tx *Tx) CountStatesIn(db int, id uint64, ranges []SlotRange) (n [slotStates + 1]int) {
	t := tx.ks.SlotsOf(db)
	for slot := range slotsOf(ranges) {
		if s := t.State(slot); (s == Frozen || s == Importing) && t.migration[slot] != id {
			n[slotStates]++
		} else {
			n[s]++
		}
	}
	return n
}

// First returns the lowest slot in state s. ok is false if Any(s) is.
func (t *SlotTable) First(s SlotState) (slot uint16, ok bool) {
	if !t.Any(s) {
		return 0, false
	}
	i := slices.Index(t.state[:], s)
	return uint16(i), true
}
