package keyspace

import (
	"bytes"
	"slices"
	"sync/atomic"

	"github.com/larder-db/larder/engine/value"
)

// Class is a kind of event; several are or-ed. The letters are those of Redis's notify-keyspace-events.
type Class uint16

// The classes.
const (
	ClassGeneric     Class = 1 << iota // g: whatever the key holds, such as del and expire
	ClassString                        // $
	ClassList                          // l
	ClassSet                           // s
	ClassHash                          // h
	ClassZSet                          // z
	ClassExpired                       // x: a key was removed because its time had come
	ClassEvicted                       // e: a key was removed to make room
	ClassStream                        // t
	ClassMiss                          // m: a read found no key; what Apply does not run, it does not tell
	ClassNew                           // n: a key that was not there is about to hold something
	ClassModule                        // d: JSON documents, filters and sketches, which are of modules in Redis
	ClassOverwritten                   // o: the whole value of a key was replaced
	ClassTypeChanged                   // c: by a value of another type
	ClassSubkeys                       // S, T, I, V: no events of its own; see SubkeyListener
)

// Event is what became of a key, in Redis's words.
type Event struct {
	Class Class
	Name  string
}

// The events that the key space tells by itself, or with those of commands.
var (
	Deleted = Event{ClassGeneric, "del"}
	Expired = Event{ClassExpired, "expired"}
	Created = Event{ClassNew, "new"}
	Missed  = Event{ClassMiss, "keymiss"}

	ExpiredFields  = Event{ClassHash, "hexpired"}
	ExpiredMembers = Event{ClassSet, "sexpired"}
)

// Listener is told events by their names, in Redis's order. The rules for an Observer hold for it too.
type Listener interface {
	// Happened says what became of a key. The key's bytes are good until it returns.
	Happened(db int, key []byte, e Event)
}

// hub has the observers of changes.
type hub struct {
	audience      atomic.Pointer[audience]
	expiredFields atomic.Int64 // see ExpiredFieldCount
}

// audience is the list of observers. It is replaced, never changed; without members there is none.
type audience struct {
	members   []*member
	observers []Observer
	listeners []*member
	recorder  Recorder
	classes   Class // that a listener wants
}

// member is an observer or a listener.
type member struct {
	observer Observer
	listener Listener
	classes  Class
}

// Observe notifies o of changes until stop is called. If it is called under the lock, o misses nothing of later entries. The present
// entry may still notify o after stop. Without an o, all observers are removed, WATCH included, as programs written for earlier
// releases expect.
func (ks *Keyspace) Observe(o Observer) (stop func()) {
	if o == nil {
		ks.hub.change(func(members []*member) []*member {
			return slices.DeleteFunc(members, func(m *member) bool { return m.observer != nil })
		})
		return func() {}
	}
	return ks.hub.join(&member{observer: o})
}

// Listen has l told the events of some classes until stop is called, as Observe does. Entries that Reload applies again are
// not told again.
func (ks *Keyspace) Listen(classes Class, l Listener) (stop func()) {
	return ks.hub.join(&member{listener: l, classes: classes})
}

func (h *hub) join(m *member) (leave func()) {
	h.change(func(members []*member) []*member { return append(members, m) })
	return func() {
		h.change(func(members []*member) []*member {
			return slices.DeleteFunc(members, func(x *member) bool { return x == m })
		})
	}
}

// change replaces the audience. It takes no lock, so that it may be called under any.
func (h *hub) change(edit func(members []*member) []*member) {
	for {
		old := h.audience.Load()
		var members []*member
		if old != nil {
			members = slices.Clone(old.members)
		}
		if h.audience.CompareAndSwap(old, newAudience(edit(members))) {
			return
		}
	}
}

func newAudience(members []*member) *audience {
	if len(members) == 0 {
		return nil
	}
	a := &audience{members: members}
	for _, m := range members {
		if m.observer != nil {
			a.observers = append(a.observers, m.observer)
			if r, ok := m.observer.(Recorder); ok {
				a.recorder = r
			}
		} else {
			a.listeners = append(a.listeners, m)
			a.classes |= m.classes
		}
	}
	return a
}

// telling is what a transaction knows of its audience, and of the change that its command makes.
type telling struct {
	audience *audience // as of the entry's beginning; nil: nobody is told
	recorder Recorder  // nil: there is none
	classes  Class     // of events that are wanted
	change   change    // of the key that the command changed last
	groups   part      // what the command changes of a stream
	replaces bool      // the key that is stored next was there before
	misses   bool      // keys that the command does not find are told
	notes    bool      // by the runner of the read: it is no part of an entry
	missed   []Key

	subkeys       [][]byte                 // see AddSubkey
	expiredFields [][]byte                 // see fieldExpired
	oldKinds      map[storedKey]value.Kind // see MayOverwrite
}

// part is what a command changes of a stream.
type part uint8

const (
	anyPart part = iota
	groups
	groupGoes
)

type change uint8

const (
	untouched change = iota
	altered
	removed
)

// begin loads the observers, once for each entry. Only Apply notifies them.
func (t *telling) begin(ks *Keyspace, mode Mode) {
	a := ks.hub.audience.Load()
	if mode != Writing {
		t.notes = a != nil && a.classes&ClassMiss != 0
		return
	}
	if a != nil {
		t.audience = a
		if !ks.mu.repeating {
			t.classes, t.recorder = a.classes, a.recorder
		}
	}
}

// Tell tells an event of a key.
func (tx *Tx) Tell(db int, key []byte, e Event) {
	if tx.telling.classes != 0 {
		tx.tellWithDetail(db, key, e)
	}
}

func (tx *Tx) tellWithDetail(db int, key []byte, e Event) {
	if tx.WantsOverwrites() {
		tx.tellReplacing(db, key, e)
	} else {
		tx.tell(db, key, e)
	}
	switch {
	case e == ExpiredFields:
		tx.flushExpiredFields(db, key)
	case e.Class == ClassHash:
		tx.tellSubkeys(db, key, e, tx.telling.subkeys)
		tx.telling.subkeys = nil
	}
}

func (tx *Tx) tell(db int, key []byte, e Event) {
	for _, m := range tx.telling.audience.listeners {
		if m.classes&e.Class != 0 {
			m.listener.Happened(db, key, e)
		}
	}
}

// TellMisses says whether the command looks keys up as reads do from here on: those that it does not find are told.
func (tx *Tx) TellMisses(on bool) {
	tx.telling.misses = on
	tx.lookups.last = ^uint64(0) // the next look counts by itself
}

// missed tells that a key was not found, once for several looks in a row.
func (tx *Tx) missed(db int, key []byte) {
	switch t := &tx.telling; {
	case !t.misses:
	case t.notes:
		t.missed = append(t.missed, Key{db, bytes.Clone(key)})
	default:
		tx.Tell(db, key, Missed)
	}
}

// Missed are the keys that a read which is no part of an entry has not found, if a listener wants to be told of such.
func (tx *Tx) Missed() []Key { return tx.telling.missed }

// TellChange tells e of a key of the selected database if the command has changed it since the last call, and that it was
// deleted if it is gone.
func (tx *Tx) TellChange(key []byte, e Event) {
	if tx.telling.classes != 0 {
		tx.tellChange(key, e)
	}
}

func (tx *Tx) tellChange(key []byte, e Event) {
	c := tx.telling.change
	tx.telling.change = untouched
	if c == untouched {
		return
	}
	tx.Tell(tx.db, key, e)
	if c == removed {
		tx.Tell(tx.db, key, Deleted)
	}
}

// created tells that a key is about to hold something, unless Clear has removed what it held.
func (tx *Tx) created(db int, key []byte) {
	if !tx.telling.replaces {
		tx.Tell(db, key, Created)
	}
	tx.telling.replaces = false
}

// Clear is Delete for a key that the command is about to store anew: it is changed then, not created.
func (tx *Tx) Clear(db int, key []byte) bool {
	there := tx.Delete(db, key)
	tx.telling.replaces = there
	return there
}
