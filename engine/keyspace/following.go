package keyspace

import (
	"errors"
	"fmt"
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
)

// A standby cluster applies the log of another cluster, its source. Each shard stores its position in the source's log,
// in the same log entry as the source's commands. The position is a note, like the progress of an import (progress.go),
// so it is part of checkpoints, snapshots and digests.
//
// While a shard has this note, only the source's entries change it: clients cannot write, and no key expires or is
// evicted.

// followName is the key of the position note. The note is removed while the source's entries are applied, because
// migration steps check that slots are empty.
const followName = "larder:follow"

// FollowSlot returns the slot of the note that holds a standby's position.
func FollowSlot() uint16 { return Slot([]byte(followName)) }

// Followed is a standby shard's position: the last entry of the source's log that it has applied.
type Followed struct {
	Cluster string // the source's ID
	Index   uint64
	Term    uint64
	Clock   int64 // the clock of the source's shard, Unix milliseconds
	Moment  int64 // the shard has all writes that the source had at this time, Unix milliseconds
	Beyond  bool  // it also has some later writes, and is between two restore points
}

// ErrFollowed is returned by ParseFollowed for malformed input.
var ErrFollowed = errors.New("malformed position in another cluster's log")

// String returns the text that ParseFollowed reads.
func (f *Followed) String() string {
	return fmt.Sprintf("%s %d %d %d %d %t", f.Cluster, f.Index, f.Term, f.Clock, f.Moment, f.Beyond)
}

// ParseFollowed parses the output of Followed.String.
func ParseFollowed(text []byte) (*Followed, error) {
	f := &Followed{}
	_, err := fmt.Sscanf(string(text), "%s %d %d %d %d %t", &f.Cluster, &f.Index, &f.Term, &f.Clock, &f.Moment, &f.Beyond)
	if err != nil || f.String() != string(text) {
		return nil, fmt.Errorf("%w: %.100q", ErrFollowed, text)
	}
	return f, nil
}

// Following returns the shard's position in its source's log, or nil if the shard is not a standby. It needs no lock.
func (ks *Keyspace) Following() *Followed { return ks.following.Load() }

// IsStandby reports whether the shard follows another cluster's log.
func (tx *Tx) IsStandby() bool { return tx.ks.Following() != nil }

// MayFollow reports whether a shard that is not a standby yet may start following at f. To start at the beginning of a
// log, it must have no keys.
func (tx *Tx) MayFollow(f *Followed) bool {
	if f == nil || f.Index > 0 {
		return f != nil
	}
	for db := range Databases {
		tx.resolveCounts(db)
	}
	return !slices.ContainsFunc(tx.ks.mu.dbs[:Databases], func(sp *front.Space) bool { return sp.Len() > 0 })
}

// SetFollowed stores the shard's position in the source's log. A nil position ends standby mode. The caller holds the
// exclusive lock.
func (tx *Tx) SetFollowed(f *Followed) {
	tx.beforeWrite()
	if f != nil && f.Index == 0 {
		tx.ks.clock.Store(0) // the source's entries set the clock from now on
		tx.ks.clockOffset.Store(0)
	}
	tx.ks.mu.followNoteLifted = false
	if f == nil {
		tx.removeFollowed()
	} else {
		l := tx.keyLoc([]byte(followName))
		tx.putNote(progressDB, &l, &Note{Kind: ImportedSoFar, Value: []byte(f.String())})
	}
	tx.ks.following.Store(f)
}

// LiftFollowed removes the position note until SetFollowed stores it again. No checkpoint or reload happens in between,
// and Following still returns the old position.
func (tx *Tx) LiftFollowed() {
	tx.beforeWrite()
	tx.ks.mu.followNoteLifted = true
	tx.removeFollowed()
}

// removeFollowed removes the position note, if there is one. It does not change the result of Following.
func (tx *Tx) removeFollowed() {
	l := tx.keyLoc([]byte(followName))
	if at, _, exists := tx.findNote(progressDB, &l); exists {
		tx.removeNote(progressDB, &at)
	}
}

// loadFollowed initializes the standby position from the store. The front must be empty.
func (ks *Keyspace) loadFollowed() error {
	ks.following.Store(nil)
	name, sp := []byte(followName), ks.mu.dbs[notesDB(progressDB)]
	if sp.SlotLen(Slot(name)) == 0 {
		return nil
	}
	record, found, err := ks.store.Get(store.Position{Namespace: sp.Number, Slot: Slot(name), Hash: ks.hash(name)}, name, nil)
	if err != nil || !found {
		return err
	}
	it, err := decodeRecord(record)
	if err != nil {
		return err
	}
	f, err := ParseFollowed(decodeNote(&front.Item{Value: it.Value}).Value)
	if err == nil {
		ks.following.Store(f)
	}
	return err
}
