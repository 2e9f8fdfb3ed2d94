package keyspace

import (
	"errors"

	"github.com/larder-db/larder/engine/front"
)

// StateVersion is the highest version of a stored state that this build reads.
const StateVersion = stateVersion

// StateSummary describes a shard, based on its encoded state.
type StateSummary struct {
	Version int
	Seed    uint64
	Clock   int64         // date of the last applied entry, Unix milliseconds
	Keys    map[int]int64 // key counts of the non-empty databases, excluding importing and foreign slots
	Indexes []IndexDefinition
	slots   *Ownership
	scripts *keptScripts
}

// Ownership returns the slot tables of all databases.
func (s *StateSummary) Ownership() *Ownership { return s.slots }

// OnTheMove reports whether any slot is being migrated from or to the shard.
func (s *StateSummary) OnTheMove() bool { return s.slots.Any(Frozen) || s.slots.Any(Importing) }

// Script returns the script that log entries after the state may name by this hash, or nil.
func (s *StateSummary) Script(hash string) *KeptScript { return s.scripts.orEmpty().byHash[hash] }

// SummarizeState decodes an encoded state. It fails if a store with that state could not be opened.
func SummarizeState(state []byte) (s StateSummary, err error) {
	err = inspectState(state, func(ks *Keyspace) {
		s = StateSummary{Version: int(state[0]), Seed: ks.mu.seed, Clock: ks.Clock() + ks.ClockOffset(), Keys: map[int]int64{}, Indexes: ks.catalog().indexes, slots: ks.Ownership(), scripts: ks.catalog().scripts}
		for db := range Databases {
			if n := ks.visibleLen(db); n > 0 {
				s.Keys[db] = n
			}
		}
	})
	return s, err
}

// inspectState calls inspect with a keyspace that has an encoded state, and no store.
func inspectState(state []byte, inspect func(ks *Keyspace)) (err error) {
	ks := &Keyspace{}
	ks.currentCatalog.Store(&catalog{})
	if ks.front, err = front.New(front.Options{Reserve: checkReserve, Hash: ks.hash, Slot: Slot}); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, ks.front.Close()) }()
	if err := ks.decodeState(state); err != nil {
		return err
	}
	inspect(ks)
	return nil
}
