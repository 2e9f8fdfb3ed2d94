package keyspace

import (
	"strconv"
	"sync"

	"github.com/larder-db/larder/engine/front"
)

// An import from a running server can last for days, and must be able to resume after any crash. It therefore stores
// its progress (IMPORT.SET) in the same log entry as the source's commands. The progress is a note (notes.go), so it is
// part of checkpoints, snapshots and digests. Each slot has exactly one valid name for such a note. This bounds their
// number, and lets a note migrate with its slot.
//
// While a progress note exists, the import counts as unfinished, even if the importer has died or the server has
// restarted. Expired keys are then not deleted in the background (see Keyspace.Importing).
//
// These notes concern the whole shard. An import into some of its databases uses claims instead (claims.go).

// progressDB is the database whose hidden database holds the progress notes. They survive a FLUSHDB of any other
// database, but not FLUSHALL.
const progressDB = Databases - 1

const progressPrefix = "larder:import"

// ProgressName returns the name of the import progress note in a slot.
func ProgressName(slot uint16) string { return progressNames()[slot] }

var progressNames = sync.OnceValue(func() []string {
	names := make([]string, front.Slots)
	for n, left := 0, len(names); left > 0; n++ {
		tag := strconv.Itoa(n)
		if slot := Slot([]byte(tag)); names[slot] == "" {
			names[slot] = progressPrefix + "{" + tag + "}"
			left--
		}
	}
	return names
})

// Progress returns the import progress stored under name, or nil if there is none.
func (tx *Tx) Progress(name []byte) []byte { return tx.Note(progressDB, name).Value }

// SetProgress stores an import's progress under name. An empty text removes the note, which ends the import. Clients
// that watch the name in database 0 are notified.
func (tx *Tx) SetProgress(name, text []byte) {
	tx.beforeWrite()
	l := tx.keyLoc(name)
	at, _, exists := tx.findNote(progressDB, &l)
	switch {
	case len(text) > 0:
		tx.putNote(progressDB, &l, &Note{Kind: ImportedSoFar, Value: text})
		if !exists {
			tx.ks.importCount.Add(1)
		}
	case exists:
		tx.removeNote(progressDB, &at)
		tx.ks.importCount.Add(-1)
		tx.ks.resetImportsIfEmptyLocked()
	}
	if string(name) == ProgressName(0) {
		tx.ks.setShownProgress(text)
	}
	tx.Touched(0, name)
}

// resetImportsIfEmptyLocked resets the import count if no progress note can exist any more. The count may be too high,
// because it is not decremented when notes migrate away with their slots.
func (ks *Keyspace) resetImportsIfEmptyLocked() {
	if ks.mu.dbs[notesDB(progressDB)].Len() == 0 {
		ks.importCount.Store(0)
		ks.setShownProgress(nil)
	}
}

// setShownProgress sets the text that ShownProgress returns.
func (ks *Keyspace) setShownProgress(text []byte) {
	if len(text) == 0 {
		ks.shownProgress.Store(nil)
		return
	}
	shown := string(text)
	ks.shownProgress.Store(&shown)
}

// ShownProgress returns the import progress stored in slot 0, for display, or "" if there is none. It needs no lock.
func (ks *Keyspace) ShownProgress() string {
	if shown := ks.shownProgress.Load(); shown != nil {
		return *shown
	}
	return ""
}

// flushProgress notifies watchers of the progress notes and resets the import count, before progressDB is flushed.
func (tx *Tx) flushProgress() {
	if tx.ks.importCount.Load() > 0 {
		for _, name := range tx.ks.progressNamesLocked() {
			tx.Touched(0, name)
		}
	}
	tx.ks.importCount.Store(0)
	tx.ks.setShownProgress(nil)
}

// Importing reports whether an import is unfinished or the shard is a standby. It needs no lock.
func (ks *Keyspace) Importing() bool { return ks.importCount.Load() > 0 || ks.Following() != nil }

// ImportsUnderWay returns the names under which import progress may be stored. It does not apply the backlog, which
// never contains progress.
func (ks *Keyspace) ImportsUnderWay() [][]byte {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	return ks.progressNamesLocked()
}

// progressNamesLocked returns the progress name of each slot that has notes in progressDB. Some may not exist, because
// the slot's notes may be cache notes.
func (ks *Keyspace) progressNamesLocked() (names [][]byte) {
	sp := ks.mu.dbs[notesDB(progressDB)]
	if sp.Len() == 0 {
		return nil
	}
	for slot := range uint16(front.Slots) {
		if sp.SlotLen(slot) > 0 {
			names = append(names, []byte(ProgressName(slot)))
		}
	}
	return names
}

// loadProgress initializes the import count and the shown progress from the store. The front must be empty.
func (ks *Keyspace) loadProgress() error {
	ks.importCount.Store(0)
	ks.setShownProgress(nil)
	sp := ks.mu.dbs[notesDB(progressDB)]
	for _, name := range ks.progressNamesLocked() {
		n, err := ks.storedNote(sp, name)
		if err != nil {
			return err
		}
		if n.Kind == ImportedSoFar {
			ks.importCount.Add(1)
			if string(name) == ProgressName(0) {
				ks.setShownProgress(n.Value)
			}
		}
	}
	return nil
}
