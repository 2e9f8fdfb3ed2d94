package keyspace

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
)

// Beside each database is a hidden one. Under a key's own name it has the key's note, if there is one: what CACHE.FILL and CACHE.LOCK know
// of it besides its value.
//
//	filled  beside a string: for how long its value may be served once its time is over, and when it should be built anew
//	locked  beside a string: the token of the lock that the string is
//	stale   in place of a key: the value that it had, and until when that may be served
//	absent  in place of a key: until when it is known that there is nothing to store
//
// An import has notes of its own kind there, which are about no key (progress.go).
//
// Each of these, and a note of no other kind, may say that the key is never evicted (see Keep).
//
// So a key whose time is over is no key to all other commands, whatever its note says. A command that stores a key anew or removes it
// removes the note too, but for a key that is stored anew it leaves what Keep has said. Changes of a value in place, or of its time to live,
// leave the note.
//
// To checkpoints, fills, exports and the search for what is due a note is a key like others. No listener is told of notes.

// notesOf is the number of the hidden database beside one.
func notesOf(db int) int { return db + Databases }

// NoteKind says what a note is about.
type NoteKind uint8

// The kinds. Their numbers are stored.
const (
	NoNote NoteKind = iota
	Filled
	Locked
	Stale
	Absent
	ImportedSoFar
)

// Note is what is known of a key besides its value. Times are in milliseconds.
type Note struct {
	Kind  NoteKind
	Grace int64  // Filled: for how long the value may be served once its time is over
	Early int64  // Filled: how long before its end it should be built anew
	Token uint64 // Locked
	Value []byte // Stale, ImportedSoFar; it aliases memory of the front
	Until int64  // Stale, Absent: Unix time
	Kept  bool   // the key is never evicted
}

// keptNote is added to the kind of a note that says so.
const keptNote = 0x80

// append writes the note as its record has it, without Until.
func (n *Note) append(b []byte) []byte {
	kind := byte(n.Kind)
	if n.Kept {
		kind |= keptNote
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

// noteOf reads what append has written. Anything else counts as no note.
func noteOf(it *front.Item) (n Note) {
	if len(it.Value) == 0 {
		return n
	}
	r := stateReader{b: it.Value[1:], ok: true}
	n = Note{Kind: NoteKind(it.Value[0] &^ keptNote), Until: it.Expire, Kept: it.Value[0]&keptNote != 0}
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

// reach makes sure that the front has the key at l, if the store has it, and says whether there is an entry.
func (tx *Tx) reach(l *front.Loc) bool {
	switch {
	case l.Known():
		return true
	case l.Final():
		return false
	case !tx.mayWait():
		tx.miss(l.Space, l.Key)
		return false
	}
	if err := tx.ks.loadLocked(l); err != nil {
		tx.fail(err)
		return false
	}
	return l.Known()
}

// noteAt finds the note of the key at l, which need not be there.
func (tx *Tx) noteAt(db int, l *front.Loc) (at front.Loc, it front.Item, there bool) {
	sp := tx.ks.mu.dbs[notesOf(db)]
	if sp.SlotLen(l.Slot) == 0 {
		return at, it, false
	}
	if at = tx.ks.front.Find(sp, l.Slot, l.Hash, l.Key); !tx.reach(&at) {
		return at, it, false
	}
	it = tx.ks.front.Item(&at)
	return at, it, !it.Tombstone
}

// forget removes the note of the key at l, if there is one.
func (tx *Tx) forget(db int, l *front.Loc) {
	if at, _, there := tx.noteAt(db, l); there {
		tx.removeNote(db, &at)
	}
}

// overwrite is forget for a key that was there, and has another value now: what Keep has said stays.
func (tx *Tx) overwrite(db int, l *front.Loc) {
	at, it, there := tx.noteAt(db, l)
	if !there {
		return
	}
	switch n := noteOf(&it); {
	case !n.Kept:
		tx.removeNote(db, &at)
	case n.Kind != NoNote:
		tx.putNote(db, l, &Note{Kept: true})
	}
}

// IsKept says whether a key is never evicted.
func (tx *Tx) IsKept(db int, key []byte) bool { return tx.Note(db, key).Kept }

// Keep says whether a key that is there is never evicted, and returns false if that was so before.
func (tx *Tx) Keep(db int, key []byte, kept bool) bool {
	l := tx.place(key)
	at, it, there := tx.noteAt(db, &l)
	n := Note{}
	if there {
		n = noteOf(&it)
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

// ScanNotes is Scan for the keys that have notes.
func (tx *Tx) ScanNotes(db int, cursor uint64, count int, visit func(key []byte)) (next uint64) {
	return tx.Scan(notesOf(db), cursor, count, func(key []byte, _ Entry) { visit(key) })
}

func (tx *Tx) removeNote(db int, at *front.Loc) {
	tx.changes()
	if err := tx.ks.front.Remove(at, tx.fresh()); err != nil {
		tx.fail(err)
	}
	tx.ks.exportTouched(notesOf(db), at.Key)
}

func (tx *Tx) putNote(db int, l *front.Loc, n *Note) {
	tx.changes()
	tx.note = n.append(tx.note[:0])
	at := tx.ks.front.Find(tx.ks.mu.dbs[notesOf(db)], l.Slot, l.Hash, l.Key)
	if tx.known(&at); tx.err != nil {
		return
	}
	it := front.Item{Kind: value.String, Expire: n.Until, Value: tx.note}
	if err := tx.ks.front.Put(&at, it, tx.fresh()); err != nil {
		tx.fail(err)
	}
	tx.ks.exportTouched(notesOf(db), l.Key)
}

// place is where a key stands, for its note.
func (tx *Tx) place(key []byte) front.Loc {
	return front.Loc{Slot: Slot(key), Hash: tx.ks.hash(key), Key: key}
}

// Note is the note of a key, if its time is not over.
func (tx *Tx) Note(db int, key []byte) Note {
	if tx.mode == Detached {
		e, _ := tx.copyOf(notesOf(db), key)
		return noteOf(&front.Item{Value: e.Value, Expire: e.Expire})
	}
	l := tx.place(key)
	_, it, there := tx.noteAt(db, &l)
	if !there || it.Expire != 0 && tx.now > it.Expire {
		return Note{}
	}
	return noteOf(&it)
}

// SetNote replaces the note of a key, but for what Keep has said of it.
func (tx *Tx) SetNote(db int, key []byte, n Note) {
	l := tx.place(key)
	if _, it, there := tx.noteAt(db, &l); there && n.Until == 0 {
		n.Kept = noteOf(&it).Kept
	}
	tx.putNote(db, &l, &n)
}

// lapse removes the key at l, whose time was over at a moment. If its note allows the value to be served longer, the key becomes stale
// instead.
func (tx *Tx) lapse(db int, l *front.Loc, it *front.Item, over int64) {
	stale := Note{Kind: Stale}
	if it.Kind == value.String && it.Enc != value.Large {
		if _, note, there := tx.noteAt(db, l); there {
			if n := noteOf(&note); n.Grace > 0 {
				stale.Until = over + n.Grace
			}
		}
	}
	if tx.now > stale.Until {
		tx.remove(db, l)
		return
	}
	tx.changes()
	stale.Value = slices.Clone(it.Value)
	tx.remove(db, l)
	tx.putNote(db, l, &stale)
}

// Lapse ends a key's time now, and says whether it was there.
func (tx *Tx) Lapse(db int, key []byte) bool {
	tx.changes()
	l, it, live := tx.find(db, key)
	if !live {
		return false
	}
	tx.lapse(db, &l, &it, tx.now)
	tx.Touched(db, key)
	tx.telling.change = removed
	return true
}

// expireNote removes the note of the key at l if its time is over.
func (tx *Tx) expireNote(db int, l *front.Loc) {
	if at, it, there := tx.noteAt(db, l); there && it.Expire != 0 && tx.now > it.Expire {
		tx.removeNote(db, &at)
	}
}

// EvictNote removes a note that stands in place of a key, and says whether there was one.
func (tx *Tx) EvictNote(db int, key []byte) bool {
	l := tx.place(key)
	at, it, there := tx.noteAt(db, &l)
	if there = there && it.Expire != 0; there {
		tx.removeNote(db, &at)
	}
	return there
}

// searched is how many databases there are, the hidden ones included, up to the last one that has deadlines.
func (ks *Keyspace) searched() int {
	ks.mu.RWMutex.RLock()
	defer ks.mu.RUnlock()
	n := spaces
	for n > 0 && ks.mu.dbs[n-1].Timed()+ks.mu.dbs[n-1].TimedFields() == 0 {
		n--
	}
	return n
}

// EachNote calls visit for every note, as Each does for keys. The value's first byte is the note's kind.
func (ks *Keyspace) EachNote(visit func(db int, key []byte, e Entry) error) error {
	return ks.each(Databases, nil, func(_ *Tx, db int, key []byte, e Entry) error { return visit(db, key, e) })
}

// epochOfTokens is when tokens began, the year 2025, in Unix milliseconds.
const epochOfTokens = 1735689600000

// tokensEach is how many tokens a millisecond has room for. So they fit into 53 bits until 2094.
const tokensEach = 4096

// NewToken is a number that is greater than all before it. It goes by the clock, so that it is greater than those of another shard that had
// the slot before, and of data that was lost, too.
func (tx *Tx) NewToken() uint64 {
	tx.changes()
	now := max(tx.now-epochOfTokens, 0) * tokensEach
	tx.ks.mu.token = max(tx.ks.mu.token+1, uint64(now))
	return tx.ks.mu.token
}

// CacheState is what a cache has to say of a key.
type CacheState uint8

// The states.
const (
	Missing     CacheState = iota // nothing is known
	IsFresh                       // its value is there
	IsStale                       // the value that it had may still be served
	KnownAbsent                   // there is nothing to store
)

// Cached is what a cache has of a key.
type Cached struct {
	State CacheState
	Value []byte
	Left  int64 // milliseconds for which it is so; -1: for ever
	Ends  int64 // IsFresh: when the key's time is over, Unix milliseconds; 0: never
	Early bool  // somebody should build the value anew by now
	Long  bool  // the value is stored in pieces and is not in Value; only CachedInPieces sets it
}

// Cached is what a cache has of a key. ok is false where the key holds something else than a string. The past is told of a key whose time is
// over as well; where that is no answer, such a key is due, as it is for all reads: else a DEL that was on its way would still count it.
func (tx *Tx) Cached(db int, key []byte) (c Cached, ok bool) { return tx.cached(db, key, true) }

// CachedInPieces is Cached for a caller that reads a long value with LongString.
func (tx *Tx) CachedInPieces(db int, key []byte) (c Cached, ok bool) {
	return tx.cached(db, key, false)
}

func (tx *Tx) cached(db int, key []byte, join bool) (c Cached, ok bool) {
	if tx.mode == Detached {
		e, found := tx.copyOf(db, key)
		if found {
			return tx.freshCached(db, key, e, join)
		}
		return tx.notCached(tx.Note(db, key)), true
	}
	l := tx.lookUp(tx.ks.mu.dbs[db], key)
	if tx.ks.Slots().hidden(l.Slot) {
		return c, true
	}
	it := front.Item{Tombstone: true}
	if tx.reach(&l) {
		it = tx.ks.front.Item(&l)
	}
	over := it.Expire != 0 && tx.by > it.Expire
	tx.lookups.count(l.Hash, !it.Tombstone && !over)
	switch {
	case it.Tombstone:
		return tx.notCached(tx.Note(db, key)), true
	case !over:
		if !tx.noTouch {
			tx.touch(&l)
		}
		return tx.freshCached(db, key, entryOf(it), join)
	}
	tx.due = tx.due || tx.mode == Reading
	if it.Kind != value.String || it.Enc == value.Large {
		return c, true
	}
	if n := tx.Note(db, key); n.Grace > 0 && tx.now <= it.Expire+n.Grace { // it would be stale if it had been removed
		return Cached{State: IsStale, Value: it.Value, Left: it.Expire + n.Grace - tx.now}, true
	}
	return c, true
}

func (tx *Tx) freshCached(db int, key []byte, e Entry, join bool) (c Cached, ok bool) {
	if e.Kind != value.String {
		return c, false
	}
	c = Cached{State: IsFresh, Left: -1, Ends: e.Expire}
	if e.Expire != 0 {
		c.Left = max(e.Expire-tx.now, 0) // for an importer it may be over
		c.Early = c.Left < tx.Note(db, key).Early
	}
	if c.Long = e.Long() && !join; !c.Long {
		c.Value = tx.Whole(db, key, e)
	}
	tx.effort += len(e.Value)
	return c, true
}

func (tx *Tx) notCached(n Note) Cached {
	switch n.Kind {
	case Stale:
		return Cached{State: IsStale, Value: n.Value, Left: n.Until - tx.now}
	case Absent:
		return Cached{State: KnownAbsent, Left: n.Until - tx.now}
	}
	return Cached{}
}

// Lock is a lock that somebody has.
type Lock struct {
	Key
	Owner []byte
	Token uint64
	Left  int64 // milliseconds; -1: it has no end
}

var errEnough = errors.New("there are enough")

// Locks lists locks at a time, up to most of them. It goes through all notes.
func (ks *Keyspace) Locks(now int64, most int) (list []Lock, err error) {
	var keys []Key
	err = ks.EachNote(func(db int, key []byte, e Entry) error {
		if len(keys) >= most {
			return errEnough
		}
		if n := noteOf(&front.Item{Value: e.Value}); n.Kind == Locked {
			k := Key{db, bytes.Clone(key)}
			keys, list = append(keys, k), append(list, Lock{Key: k, Token: n.Token})
		}
		return nil
	})
	if err != nil && !errors.Is(err, errEnough) {
		return nil, err
	}
	held := list[:0]
	err = ks.DetachPast(keys, false, 0, now, 0, func(tx *Tx) {
		for _, l := range list {
			if e, there := tx.Peek(l.DB, l.Key.Key); there {
				if l.Owner, l.Left = bytes.Clone(e.Value), -1; e.Expire != 0 {
					l.Left = e.Expire - now
				}
				held = append(held, l)
			}
		}
	})
	return held, err
}
