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
