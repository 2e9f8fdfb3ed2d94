package keyspace

import (
	"bytes"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/larder-db/larder/engine/front"
)

// An import claims each database that it writes, and leaves the others alone. A claim is a progress note (progress.go) among
// the notes of that database, so it moves with the database's slots. In a claimed database only importers write, and no key is
// expired or evicted in the background.
//
// An importer claims slot 0 first and releases it last. It claims all slots of a database that is spread over shards. The claim
// of slot 0 belongs to the database's number: SWAPDB does not move it, and an importer's FLUSHDB keeps it.

// ClaimLevel is the feature level from which databases can be claimed.
const ClaimLevel = 14

const claimPrefix = "larder:claim"

// ClaimName returns the name of the claim in a slot.
func ClaimName(slot uint16) string {
	return claimPrefix + strings.TrimPrefix(ProgressName(slot), progressPrefix)
}

// IsClaimName reports whether name is the ClaimName of its slot.
func IsClaimName(name []byte) bool {
	return bytes.HasPrefix(name, []byte(claimPrefix)) && string(name) == ClaimName(Slot(name))
}

// claimIndex lists a shard's claims. It is changed under the exclusive lock.
//
// A reload finds the claims of a database only if its lowest slot with notes has one. It may therefore miss those of a partly
// claimed database, but never that of slot 0. Apply may depend only on that one.
type claimIndex struct {
	slots     [Databases]map[uint16]bool
	databases atomic.Pointer[DatabaseSet]       // those with any claimed slot; nil for none
	first     [Databases]atomic.Pointer[string] // the text of the claim of slot 0, or nil
}

// set records the text of a claim. An empty text means that there is none.
func (x *claimIndex) set(db int, slot uint16, text []byte) {
	if slot == 0 && len(text) == 0 {
		x.first[db].Store(nil)
	} else if slot == 0 {
		x.first[db].Store(new(string(text)))
	}
	before := len(x.slots[db])
	switch {
	case len(text) == 0:
		delete(x.slots[db], slot)
	case before == 0:
		x.slots[db] = map[uint16]bool{slot: true}
	default:
		x.slots[db][slot] = true
	}
	if (before == 0) != (len(x.slots[db]) == 0) {
		x.publish()
	}
}

func (x *claimIndex) publish() {
	var claimed DatabaseSet
	for db, slots := range x.slots {
		if len(slots) > 0 {
			claimed = claimed.Union(DatabasesOf(db))
		}
	}
	x.databases.Store(&claimed)
}

// noteStored updates the index after a note of db has been stored. n is nil if the note was removed.
func (x *claimIndex) noteStored(db int, name []byte, n *Note) {
	if !IsClaimName(name) {
		return
	}
	var text []byte
	if n != nil && n.Kind == ImportedSoFar {
		text = n.Value
	}
	x.set(db, Slot(name), text)
}

// forget removes the claims in the slots of db for which gone returns true.
func (x *claimIndex) forget(db int, gone func(slot uint16) bool) {
	for slot := range x.slots[db] {
		if gone(slot) {
			x.set(db, slot, nil)
		}
	}
}

// Claimed returns the databases that imports have claimed in this shard. It needs no lock.
func (ks *Keyspace) Claimed() DatabaseSet {
	if claimed := ks.claims.databases.Load(); claimed != nil {
		return *claimed
	}
	return DatabaseSet{}
}

// ImportsInto reports whether db is claimed, or the whole shard is Importing. It needs no lock.
func (ks *Keyspace) ImportsInto(db int) bool { return ks.Importing() || ks.Claimed().Has(db) }

// Unclaimed removes the keys of claimed databases from a list, in place. It needs no lock.
func (ks *Keyspace) Unclaimed(keys []Key) []Key {
	claimed := ks.Claimed()
	return slices.DeleteFunc(keys, func(k Key) bool { return claimed.Has(k.DB) })
}

// ShownClaim returns the text of the claim in slot 0 of db, or "" if there is none. It needs no lock.
func (ks *Keyspace) ShownClaim(db int) string {
	if text := ks.claims.first[db].Load(); text != nil {
		return *text
	}
	return ""
}

// IsClaimed reports whether the shard owns slot 0 of db, and that is claimed. All replicas agree on that.
func (tx *Tx) IsClaimed(db int) bool {
	state := tx.ks.SlotsOf(db).State(0)
	return (state == Owned || state == Frozen) && tx.ks.claims.first[db].Load() != nil
}

// SetOnlyReads marks the current command as a read of a script, until the next call of Again.
func (tx *Tx) SetOnlyReads() { tx.onlyReads = true }

// deletesExpired reports whether looking up an expired key of db deletes it. A script may read a claimed database, whose keys
// the importer's next commands may still need.
func (tx *Tx) deletesExpired(db int) bool {
	return tx.mode == Writing && !(tx.onlyReads && tx.IsClaimed(db))
}

// hasClaimsInFirstSlot reports whether IsClaimed holds for any database.
func (tx *Tx) hasClaimsInFirstSlot() bool {
	for db := range tx.ks.Claimed().All() {
		if tx.IsClaimed(db) {
			return true
		}
	}
	return false
}

// Claim returns the text of the claim of db with the given name, or nil if there is none.
func (tx *Tx) Claim(db int, name []byte) []byte {
	if n := tx.Note(db, name); n.Kind == ImportedSoFar {
		return n.Value
	}
	return nil
}

// SetClaim stores a claim of db. An empty text removes it. Clients that watch the name in db are notified.
func (tx *Tx) SetClaim(db int, name, text []byte) {
	tx.beforeWrite()
	tx.storeClaim(db, name, text)
	tx.Touched(db, name)
}

func (tx *Tx) storeClaim(db int, name, text []byte) {
	l := tx.keyLoc(name)
	if len(text) > 0 {
		tx.putNote(db, &l, &Note{Kind: ImportedSoFar, Value: text})
	} else if tx.Claim(db, name) != nil {
		tx.deleteNoteOf(db, &l)
	}
}

// flushClaims completes a flush, which has dropped the notes of db.
func (tx *Tx) flushClaims(db int) {
	keepsFirst := tx.importer && tx.IsClaimed(db)
	if keepsFirst {
		tx.storeClaim(db, []byte(ClaimName(0)), []byte(tx.ks.ShownClaim(db)))
	}
	if !keepsFirst && tx.IsClaimed(db) {
		tx.Touched(db, []byte(ClaimName(0)))
	}
	tx.ks.claims.forget(db, func(slot uint16) bool { return slot != 0 || !keepsFirst })
}

// swapClaims completes a swap, which has exchanged the notes of two databases.
func (tx *Tx) swapClaims(a, b int) {
	x := &tx.ks.claims
	if len(x.slots[a])+len(x.slots[b]) == 0 {
		return
	}
	textA, textB := tx.ks.ShownClaim(a), tx.ks.ShownClaim(b)
	x.slots[a], x.slots[b] = x.slots[b], x.slots[a]
	if textA != textB {
		tx.storeClaim(a, []byte(ClaimName(0)), []byte(textA))
		tx.storeClaim(b, []byte(ClaimName(0)), []byte(textB))
	}
	x.publish()
}

// forgetClaims is called while slots that the shard does not own are emptied.
func (ks *Keyspace) forgetClaims(databases DatabaseSet, ranges []SlotRange) {
	for db := range ks.Claimed().Intersect(databases).All() {
		for slot := range slotsOf(ranges) {
			ks.claims.set(db, slot, nil)
		}
	}
}

// loadClaims initializes the index from the store. The front must be empty.
func (ks *Keyspace) loadClaims() error {
	for db := range Databases {
		found, err := ks.storedClaims(db)
		if err != nil {
			return err
		}
		for slot, text := range found {
			ks.claims.set(db, slot, text)
		}
		ks.claims.forget(db, func(slot uint16) bool { return found[slot] == nil })
	}
	return nil
}

// storedClaims returns the texts of the claims of db by slot. It takes at most one read for a database without any.
func (ks *Keyspace) storedClaims(db int) (map[uint16][]byte, error) {
	sp := ks.mu.dbs[notesDB(db)]
	if sp.Len() == 0 {
		return nil, nil
	}
	found := map[uint16][]byte{}
	for slot := range uint16(front.Slots) {
		if sp.SlotLen(slot) == 0 {
			continue
		}
		n, err := ks.storedNote(sp, []byte(ClaimName(slot)))
		switch {
		case err != nil:
			return nil, err
		case n.Kind == ImportedSoFar:
			found[slot] = n.Value
		case len(found) == 0:
			return nil, nil
		}
	}
	return found, nil
}

// storedNote reads a note from the store. It returns the zero Note if there is none.
func (ks *Keyspace) storedNote(sp *front.Space, name []byte) (Note, error) {
	record, found, err := ks.store.Get(ks.position(sp, name), name, nil)
	if err != nil || !found {
		return Note{}, err
	}
	it, err := decodeRecord(record)
	return decodeNote(&it), err
}
