package keyspace

import (
	"errors"
	"fmt"
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
)

// A standby cluster applies the log of another cluster, its source. Each shard stores how far it has come in the source's log, in the same
// entry as the source's commands. That is a note like that of an import (progress.go), so it is part of checkpoints, snapshots and digests.
//
// While a shard has this note, it changes by the source's entries alone: clients cannot write, nothing expires and nothing is evicted.

// followName is the key of the note. The note is removed while the source's entries are applied, since steps of migrations check whether
// a slot is empty.
const followName = "larder:follow"

// FollowSlot is the slot of the note.
func FollowSlot() uint16 { return Slot([]byte(followName)) }

// Followed is the last entry of the source's log that a shard has applied.
type Followed struct {
	Cluster string // the source's ID
	Index   uint64
	Term    uint64
	Clock   int64 // of the source's shard, Unix milliseconds
	Moment  int64 // the shard has all that the source had at this time, Unix milliseconds
	Beyond  bool  // and some later writes: it is on its way to the next mark
}

// ErrFollowed reports a text that is no Followed.
var ErrFollowed = errors.New("malformed position in another cluster's log")

// String returns the text that ParseFollowed reads.
func (f *Followed) String() string {
	return fmt.Sprintf("%s %d %d %d %d %t", f.Cluster, f.Index, f.Term, f.Clock, f.Moment, f.Beyond)
}

// ParseFollowed reads what String has written.
func ParseFollowed(text []byte) (*Followed, error) {
	f := &Followed{}
	_, err := fmt.Sscanf(string(text), "%s %d %d %d %d %t", &f.Cluster, &f.Index, &f.Term, &f.Clock, &f.Moment, &f.Beyond)
	if err != nil || f.String() != string(text) {
		return nil, fmt.Errorf("%w: %.100q", ErrFollowed, text)
	}
	return f, nil
}

// Following is how far the shard has come in the log of another cluster; nil: it follows none. It needs no lock.
func (ks *Keyspace) Following() *Followed { return ks.following.Load() }

// MayFollow says whether a shard that follows none can begin at a position. At the beginning of a log it must not have any keys.
func (tx *Tx) MayFollow(f *Followed) bool {
	return f != nil && (f.Index > 0 || !slices.ContainsFunc(tx.ks.mu.dbs[:Databases], func(sp *front.Space) bool { return sp.Len() > 0 }))
}

// SetFollowed stores how far the shard has come; nil ends the following. The exclusive lock is held.
func (tx *Tx) SetFollowed(f *Followed) {
	tx.changes()
	if f != nil && f.Index == 0 {
		tx.ks.clock.Store(0) // from here on it is the source's
	}
	tx.ks.mu.lifted = false
	if f == nil {
		tx.removeFollowed()
	} else {
		l := tx.place([]byte(followName))
		tx.putNote(progressDB, &l, &Note{Kind: ImportedSoFar, Value: []byte(f.String())})
	}
	tx.ks.following.Store(f)
}

// LiftFollowed removes the note until SetFollowed stores it again. No checkpoint or reload happens in between. Following goes on as it is.
func (tx *Tx) LiftFollowed() {
	tx.changes()
	tx.ks.mu.lifted = true
	tx.removeFollowed()
}

func (tx *Tx) removeFollowed() {
	l := tx.place([]byte(followName))
	if at, _, there := tx.noteAt(progressDB, &l); there {
		tx.removeNote(progressDB, &at)
	}
}

// findFollowed reads the note from the store, while the front is empty.
func (ks *Keyspace) findFollowed() error {
	ks.following.Store(nil)
	name, sp := []byte(followName), ks.mu.dbs[notesOf(progressDB)]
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
	f, err := ParseFollowed(noteOf(&front.Item{Value: it.Value}).Value)
	if err == nil {
		ks.following.Store(f)
	}
	return err
}
