package keyspace

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
)

// Each database has a hidden companion database that holds notes. A note is stored under the name of its key, and holds
// the metadata of CACHE.FILL and CACHE.LOCK:
//
//	filled  next to a string: how long the value may be served after it expires, and when to refresh it
//	locked  next to a string: the fencing token of the lock that the string represents
//	stale   instead of a key: its last value, and until when that may be served
//	absent  instead of a key: until when the key is known to have no value
//
// Imports use another kind of note, which belongs to no key (progress.go, claims.go). So does redelivery (unconfirmed.go).
//
// Any note may also protect its key from eviction, and a note may exist for that purpose alone (see Keep).
//
// Because notes are separate, an expired key is absent for all other commands, regardless of its note. Replacing or
// deleting a key removes its note, except that a replaced key keeps its eviction protection. Changing a value in place,
// or changing its TTL, leaves the note alone.
//
// Checkpoints, fills, exports and the search for expired keys treat notes as ordinary keys. Subscribers are not
// notified of notes.

// notesDB returns the number of the hidden database that holds the notes of db.
func notesDB(db int) int { return db + Databases }

// NoteKind is the type of a note.
type NoteKind uint8

// The kinds of notes. Their values are part of the stored format.
const (
	NoNote NoteKind = iota
	Filled
	Locked
	Stale
	Absent
	ImportedSoFar
)

// Note is metadata that is stored next to a key, or in its place. Times are in milliseconds.
type Note struct {
	Kind  NoteKind
	Grace int64  // Filled: how long the value may be served after it expires
	Early int64  // Filled: how long before its expiry the value should be refreshed
	Token uint64 // Locked: the fencing token
	Value []byte // Stale, ImportedSoFar: the contents; aliases the front's memory
	Until int64  // Stale, Absent: when the note expires, as Unix time
	Kept  bool   // the key is protected from eviction
}

// keptFlag is set in the kind byte of an encoded note if Kept is true.
const keptFlag = 0x80

// append encodes the note as the value of an entry. Until is not included; it is the entry's expiry time.
func (n *Note) append(b []byte) []byte {
	kind := byte(n.Kind)
	if n.Kept {
		kind |= keptFlag
	}
	b = append(b, kind)
	switch n.Kind {
	case Filled:
		return appendNumbers(b, uint64(n.Grace), uint64(n.Early))
	case Locked:
		return binary.AppendUvarint(b, n.Token)
	}
	return append(b, n.Value...)
}

// decodeNote decodes the note in an entry. It returns the zero Note if the entry is malformed.
func decodeNote(it *front.Item) (n Note) {
	if len(it.Value) == 0 {
		return n
	}
	r := stateReader{b: it.Value[1:], ok: true}
	n = Note{Kind: NoteKind(it.Value[0] &^ keptFlag), Until: it.Expire, Kept: it.Value[0]&keptFlag != 0}
	switch n.Kind {
	case Filled:
		n.Grace, n.Early = int64(r.uvarint()), int64(r.uvarint())
	case Locked:
		n.Token = r.uvarint()
	case Stale, ImportedSoFar:
		n.Value = r.b
	case Absent, NoNote:
	default:
		r.ok = false
	}
	if !r.ok {
		return Note{}
	}
	return n
}

// findNote looks up the note of the key at l, even if the note has expired. The key itself need not exist.
func (tx *Tx) findNote(db int, l *front.Loc) (at front.Loc, it front.Item, found bool) {
	tx.traceRead(notesDB(db), l.Key)
	sp := tx.ks.mu.dbs[notesDB(db)]
	if sp.SlotLen(l.Slot) == 0 {
		return at, it, false
	}
	tx.pin(l.Slot)
	if at = tx.ks.front.Find(sp, l.Slot, l.Hash, l.Key); !tx.fetchEntry(&at) {
		return at, it, false
	}
	it = tx.ks.front.Item(&at)
	return at, it, !it.Tombstone
}

// deleteNoteOf removes the note of the key at l, if there is one.
func (tx *Tx) deleteNoteOf(db int, l *front.Loc) {
	if at, _, exists := tx.findNote(db, l); exists {
		tx.removeNote(db, &at)
	}
}

// resetNote clears the note of a key whose value has been replaced, except for its eviction protection.
func (tx *Tx) resetNote(db int, l *front.Loc) {
	at, it, exists := tx.findNote(db, l)
	if !exists {
		return
	}
	switch n := decodeNote(&it); {
	case !n.Kept:
		tx.removeNote(db, &at)
	case n.Kind != NoNote:
		tx.putNote(db, l, &Note{Kept: true})
	}
}

// IsKept reports whether a key is protected from eviction.
func (tx *Tx) IsKept(db int, key []byte) bool { return tx.Note(db, key).Kept }

// Keep sets whether an existing key is protected from eviction, and reports whether that changed the setting.
func (tx *Tx) Keep(db int, key []byte, kept bool) bool {
	l := tx.keyLoc(key)
	at, it, exists := tx.findNote(db, &l)
	n := Note{}
	if exists {
		n = decodeNote(&it)
	}
	if n.Kept == kept {
		return false
	}
	if n.Kept = kept; n.Kind == NoNote && !kept {
		tx.removeNote(db, &at)
	} else {
		tx.putNote(db, &l, &n)
	}
	tx.StoresLater()
	return true
}

// ScanNotes is like Scan, but visits the keys that have notes.
func (tx *Tx) ScanNotes(db int, cursor uint64, count int, visit func(key []byte)) (next uint64) {
	return tx.Scan(notesDB(db), cursor, count, func(key []byte, _ Entry) {
		if !isUnconfirmedNote(key) {
			visit(key)
		}
	})
}

// removeNote removes a note, given its location as returned by findNote.
func (tx *Tx) removeNote(db int, at *front.Loc) {
	tx.beforeWrite()
	tx.ks.claims.noteStored(db, at.Key, nil)
	tx.removeEntry(at)
	tx.ks.trackKeyChange(notesDB(db), at.Key)
}

// putNote stores n as the note of the key at l.
func (tx *Tx) putNote(db int, l *front.Loc, n *Note) {
	tx.beforeWrite()
	tx.noteBuf = n.append(tx.noteBuf[:0])
	at := tx.ks.front.Find(tx.ks.mu.dbs[notesDB(db)], l.Slot, l.Hash, l.Key)
	if tx.ensureLoaded(&at); tx.err != nil {
		return
	}
	it := front.Item{Kind: value.String, Expire: n.Until, Value: tx.noteBuf}
	tx.ks.claims.noteStored(db, l.Key, n)
	tx.putEntry(&at, it, tx.freshUse())
	tx.ks.trackKeyChange(notesDB(db), l.Key)
}

// keyLoc returns a Loc with only the slot, hash and name of a key, which is sufficient to look up its note.
func (tx *Tx) keyLoc(key []byte) front.Loc {
	return front.Loc{Slot: Slot(key), Hash: tx.ks.hash(key), Key: key}
}

// Note returns the note of a key, or the zero Note if there is none or it has expired.
func (tx *Tx) Note(db int, key []byte) Note {
	if tx.source == fromView {
		e := tx.findCopy(notesDB(db), key).entry
		return decodeNote(&front.Item{Value: e.Value, Expire: e.Expire})
	}
	l := tx.keyLoc(key)
	_, it, exists := tx.findNote(db, &l)
	if !exists || it.Expire != 0 && tx.now > it.Expire {
		return Note{}
	}
	return decodeNote(&it)
}

// SetNote replaces the note of a key. The key keeps its eviction protection, unless n stands in place of the key.
func (tx *Tx) SetNote(db int, key []byte, n Note) {
	l := tx.keyLoc(key)
	if _, it, exists := tx.findNote(db, &l); exists && n.Until == 0 {
		n.Kept = decodeNote(&it).Kept
	}
	tx.putNote(db, &l, &n)
}

// expireKey removes the key at l, which expired at expiredAt. If its note grants a grace period that has not ended, the
// value is kept in a Stale note.
func (tx *Tx) expireKey(db int, l *front.Loc, it *front.Item, expiredAt int64) {
	stale := Note{Kind: Stale}
	if it.Kind == value.String && it.Enc != value.Large {
		if _, note, exists := tx.findNote(db, l); exists {
			if n := decodeNote(&note); n.Grace > 0 {
				stale.Until = expiredAt + n.Grace
			}
		}
	}
	if tx.now > stale.Until {
		tx.remove(db, l)
		return
	}
	tx.beforeWrite()
	stale.Value = slices.Clone(it.Value)
	tx.remove(db, l)
	tx.putNote(db, l, &stale)
}

// Lapse expires a key immediately, which starts any grace period. It reports whether the key existed.
func (tx *Tx) Lapse(db int, key []byte) bool {
	tx.begin(db, key, takes)
	if tx.ks.mu.dbs[notesDB(db)].SlotLen(Slot(key)) == 0 { // only a grace period needs the value
		tx.skipValue(db, key)
	}
	l, it, live := tx.find(db, key)
	if !live {
		return false
	}
	tx.expireKey(db, &l, &it, tx.now)
	tx.end(db, key, removed)
	return true
}

// expireNote removes the note of the key at l if the note has expired.
func (tx *Tx) expireNote(db int, l *front.Loc) {
	if at, it, exists := tx.findNote(db, l); exists && it.Expire != 0 && tx.now > it.Expire {
		tx.removeNote(db, &at)
	}
}

// EvictNote removes the Stale or Absent note of a key, and reports whether there was one.
func (tx *Tx) EvictNote(db int, key []byte) bool {
	l := tx.keyLoc(key)
	at, it, exists := tx.findNote(db, &l)
	if exists = exists && it.Expire != 0; exists {
		tx.removeNote(db, &at)
	}
	return exists
}

// databasesWithTTL returns one more than the number of the highest database, including hidden ones, that has keys or
// fields with a TTL.
func (ks *Keyspace) databasesWithTTL() int {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	n := totalDatabases
	for n > 0 && ks.mu.dbs[n-1].Timed()+ks.mu.dbs[n-1].TimedFields() == 0 {
		n--
	}
	return n
}

// EachNote calls visit for every note, as Each does for keys. The value's first byte is the note's kind.
func (ks *Keyspace) EachNote(visit func(db int, key []byte, e Entry) error) error {
	return ks.each(Databases, AllDatabases(), nil, func(_ *Tx, db int, key []byte, e Entry) error { return visit(db, key, e) })
}

// KeptKeys returns the names of the keys in some databases that are protected from eviction, by database.
func (ks *Keyspace) KeptKeys(databases DatabaseSet) (map[int]map[string]bool, error) {
	kept := map[int]map[string]bool{}
	err := ks.each(Databases, databases, nil, func(_ *Tx, db int, key []byte, e Entry) error {
		if !decodeNote(&front.Item{Value: e.Value}).Kept {
			return nil
		}
		if kept[db] == nil {
			kept[db] = map[string]bool{}
		}
		kept[db][string(key)] = true
		return nil
	})
	return kept, err
}

// tokenEpoch is the origin of fencing tokens: the start of 2025, in Unix milliseconds.
const tokenEpoch = 1735689600000

// tokensPerMilli is the number of tokens reserved for each millisecond. With this value, tokens fit into 53 bits until
// 2094.
const tokensPerMilli = 4096

// NewToken returns a fencing token that is greater than all previous ones. It is derived from the clock, so it also
// exceeds the tokens of a shard that owned the slot earlier, and those in data that was lost.
func (tx *Tx) NewToken() uint64 {
	tx.beforeWrite()
	tx.traceDraw()
	now := max(tx.now+tx.ks.mu.tokenShift-tokenEpoch, 0) * tokensPerMilli
	tx.ks.mu.lastToken = max(tx.ks.mu.lastToken+1, uint64(now))
	return tx.ks.mu.lastToken
}

// TokenLead returns by how many milliseconds the time in new fencing tokens is ahead of the date.
func (ks *Keyspace) TokenLead() int64 {
	ks.mu.rLockDuringEntry() // without a quorum, a long script never ends
	defer ks.mu.RUnlock()
	return ks.mu.tokenShift - ks.ClockOffset()
}

// RaiseTokenLead makes TokenLead at least lead, so that new tokens exceed those that a lost part of the log has issued.
func (tx *Tx) RaiseTokenLead(lead int64) {
	tx.beforeWrite()
	tx.ks.mu.tokenShift = max(tx.ks.mu.tokenShift, tx.ClockOffset()+lead)
}

// CacheState is the result of a cache lookup.
type CacheState uint8

// The cache states.
const (
	Missing     CacheState = iota // nothing is cached
	IsFresh                       // the key has an unexpired value
	IsStale                       // the value has expired, but may still be served
	KnownAbsent                   // the absence of a value is cached
)

// Cached is the cached value of a key, with its state.
type Cached struct {
	State CacheState
	Value []byte
	Left  int64 // milliseconds until the state ends; -1 if it never does
	Ends  int64 // IsFresh: the expiry time in Unix milliseconds; 0 for none
	Early bool  // the value is within its early refresh window
	Long  bool  // the value is stored in pieces and is not in Value; only CachedInPieces sets it
}

// Cached looks up a key and its note. ok is false if the key holds a value other than a string.
//
// For a key that has expired but has not been deleted yet, it returns the state that the deletion will produce. A
// Reading transaction also becomes Due, as for any read: otherwise an in-flight DEL could still count the key.
func (tx *Tx) Cached(db int, key []byte) (c Cached, ok bool) { return tx.cached(db, key, true) }

// CachedInPieces is like Cached, but does not join a value that is stored in pieces. The caller reads such a value with
// LongString.
func (tx *Tx) CachedInPieces(db int, key []byte) (c Cached, ok bool) {
	return tx.cached(db, key, false)
}

// cached implements Cached and, if join is false, CachedInPieces.
func (tx *Tx) cached(db int, key []byte, join bool) (c Cached, ok bool) {
	if tx.source == fromView {
		found := tx.findCopy(db, key).exists
		tx.lookups.count(tx.ks.hash(key), found)
		if found {
			e, _ := tx.getDetached(db, key)
			return tx.freshCached(db, key, e, join)
		}
		return tx.cachedFromNote(tx.Note(db, key)), true
	}
	tx.traceRead(db, key)
	l := tx.locateKey(tx.ks.mu.dbs[db], key)
	if tx.ks.SlotsOf(db).hidden(l.Slot) {
		return c, true
	}
	it := front.Item{Tombstone: true}
	if tx.fetchEntry(&l) {
		it = tx.ks.front.Item(&l)
	}
	expired := it.Expire != 0 && tx.expiryClock > it.Expire
	tx.lookups.count(l.Hash, !it.Tombstone && !expired)
	switch {
	case it.Tombstone:
		tx.predictMiss(db, key)
		return tx.cachedFromNote(tx.Note(db, key)), true
	case !expired:
		if !tx.noTouch {
			tx.touch(&l)
		}
		return tx.freshCached(db, key, entryOf(it), join)
	}
	tx.due = tx.due || tx.mode == Reading
	if it.Kind != value.String || it.Enc == value.Large {
		return c, true
	}
	if n := tx.Note(db, key); n.Grace > 0 && tx.now <= it.Expire+n.Grace { // its deletion would leave a Stale note
		return Cached{State: IsStale, Value: it.Value, Left: it.Expire + n.Grace - tx.now}, true
	}
	return c, true
}

// freshCached returns the result for an unexpired key. ok is false if e is not a string.
func (tx *Tx) freshCached(db int, key []byte, e Entry, join bool) (c Cached, ok bool) {
	if e.Kind != value.String {
		return c, false
	}
	c = Cached{State: IsFresh, Left: -1, Ends: e.Expire}
	if e.Expire != 0 {
		c.Left = max(e.Expire-tx.now, 0) // an importer can see a key past its expiry time
		c.Early = c.Left < tx.Note(db, key).Early
	}
	if c.Long = e.Long() && !join; !c.Long {
		c.Value = tx.Whole(db, key, e)
	}
	tx.effort += len(e.Value)
	return c, true
}

// cachedFromNote returns the result for an absent key with the note n.
func (tx *Tx) cachedFromNote(n Note) Cached {
	switch n.Kind {
	case Stale:
		return Cached{State: IsStale, Value: n.Value, Left: n.Until - tx.now}
	case Absent:
		return Cached{State: KnownAbsent, Left: n.Until - tx.now}
	}
	return Cached{}
}

// Lock describes a lock that a client holds.
type Lock struct {
	Key
	Owner []byte
	Token uint64
	Left  int64 // remaining TTL in milliseconds; -1 for none
}

var errLimitReached = errors.New("the limit has been reached")

// Locks returns up to limit locks that are held at time now. It may scan all notes.
func (ks *Keyspace) Locks(now int64, limit int) (list []Lock, err error) {
	var keys []Key
	err = ks.EachNote(func(db int, key []byte, e Entry) error {
		if len(keys) >= limit {
			return errLimitReached
		}
		if n := decodeNote(&front.Item{Value: e.Value}); n.Kind == Locked {
			k := Key{db, bytes.Clone(key)}
			keys, list = append(keys, k), append(list, Lock{Key: k, Token: n.Token})
		}
		return nil
	})
	if err != nil && !errors.Is(err, errLimitReached) {
		return nil, err
	}
	held := list[:0]
	err = ks.DetachPast(keys, false, 0, now, 0, func(tx *Tx) {
		for _, l := range list {
			if e, exists := tx.Peek(l.DB, l.Key.Key); exists {
				if l.Owner, l.Left = bytes.Clone(e.Value), -1; e.Expire != 0 {
					l.Left = e.Expire - now
				}
				held = append(held, l)
			}
		}
	})
	return held, err
}
