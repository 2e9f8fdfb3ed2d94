package keyspace

// This file has the accessors and shorthands that only tests use.

// ViewReads returns the number of keys that a detached transaction has read from a snapshot of the store.
func (tx *Tx) ViewReads() int {
	if tx.view.full == nil {
		return 0
	}
	return tx.view.full.cold.reads
}

// StepSlots is StepSlotsIn for all databases.
func (tx *Tx) StepSlots(step SlotStep, id, attempt uint64, ranges []SlotRange) error {
	return tx.StepSlotsIn(DatabaseSet{}, step, id, attempt, ranges)
}

// SlotWeights is SlotWeightsIn for all databases.
func (ks *Keyspace) SlotWeights() []int64 { return ks.SlotWeightsIn(AllDatabases()) }

// Detach is DetachWith for the given keys or, if all is set, for the key names of database db.
func (ks *Keyspace) Detach(keys []Key, all bool, db int, now int64, seed uint64, run func(tx *Tx)) (due bool, err error) {
	return ks.DetachWith(DetachOptions{Keys: keys, ListsKeys: all, DB: db, Now: now, Seed: seed}, run)
}

// Due is FindExpired without pacing.
func (ks *Keyspace) Due(now int64, limit, segments int) (keys []Key, err error) {
	keys, _, err = ks.FindExpired(now, limit, segments, func() {})
	return keys, err
}

// ExportSlots is ExportSlotsIn for all databases.
func (ks *Keyspace) ExportSlots(ranges []SlotRange) *SlotExport {
	return ks.ExportSlotsIn(AllDatabases(), ranges)
}

// DetachWhole is DetachWith with DetachOptions.Whole.
func (ks *Keyspace) DetachWhole(db int, now int64, seed uint64, stop func() error, run func(tx *Tx)) (err error) {
	_, err = ks.DetachWith(DetachOptions{Whole: true, DB: db, Now: now, Seed: seed, Stop: stop}, run)
	return err
}

// LoadSome is LoadEvery for all slots.
func (ks *Keyspace) LoadSome(db, from int, pace func()) (next int, ok bool, err error) {
	return ks.LoadEvery(db, from, 1, pace)
}
