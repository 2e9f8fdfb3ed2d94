package keyspace

import (
	"bytes"
	"slices"
	"sync/atomic"

	"github.com/larder-db/larder/engine/value"
)

// Class is a bit set of event classes. The letters are those of Redis's notify-keyspace-events.
type Class uint16

// The event classes.
const (
	ClassGeneric     Class = 1 << iota // g: events for any type, such as del and expire
	ClassString                        // $
	ClassList                          // l
	ClassSet                           // s
	ClassHash                          // h
	ClassZSet                          // z
	ClassExpired                       // x: a key expired
	ClassEvicted                       // e: a key was evicted
	ClassStream                        // t
	ClassMiss                          // m: a read found no key; emitted only for reads inside Apply (see Tx.Missed)
	ClassNew                           // n: a key is about to be created
	ClassModule                        // d: JSON documents, filters and sketches, which are modules in Redis
	ClassOverwritten                   // o: the whole value of a key was replaced
	ClassTypeChanged                   // c: a value was replaced by one of another type
	ClassSubkeys                       // S, T, I, V: no events of its own; see Listener.SubkeysChanged
)

// Event is a keyspace event, with the name that Redis uses.
type Event struct {
	Class Class
	Name  string
}

// The events that this package emits itself, in addition to those of commands.
var (
	Deleted = Event{ClassGeneric, "del"}
	Expired = Event{ClassExpired, "expired"}
	Created = Event{ClassNew, "new"}
	Missed  = Event{ClassMiss, "keymiss"}

	ExpiredFields  = Event{ClassHash, "hexpired"}
	ExpiredMembers = Event{ClassSet, "sexpired"}
)

// Listener receives keyspace events in the same order as in Redis. The rules for an Observer apply to it too.
type Listener interface {
	// Happened reports an event of a key. The key's bytes are valid until it returns.
	Happened(db int, key []byte, e Event)
	// SubkeysChanged follows the event e of a hash with the affected fields, if the listener has subscribed to
	// ClassSubkeys. The bytes are valid until it returns.
	SubkeysChanged(db int, key []byte, e Event, subkeys [][]byte)
}

// hub holds the observers and listeners of a keyspace.
type hub struct {
	subscribers   atomic.Pointer[subscriberSet]
	expiredFields atomic.Int64 // see ExpiredFieldCount
	countExpiry   func(db int) // see CountExpiries; guarded by Keyspace.mu
}

// subscriberSet is an immutable set of observers and listeners. The empty set is nil.
type subscriberSet struct {
	all       []*subscriber
	observers []Observer
	listeners []*subscriber
	recorder  Recorder
	classes   Class // union of the listeners' classes
}

// subscriber is either an observer or a listener.
type subscriber struct {
	observer Observer
	listener Listener
	classes  Class
}

// Observe notifies o of changes until stop is called. If Observe is called under the lock, o misses no change of later
// entries. The current entry may still notify o after stop. If o is nil, all observers are removed, including those of
// WATCH, as applications written for earlier releases expect.
func (ks *Keyspace) Observe(o Observer) (stop func()) {
	if o == nil {
		ks.hub.updateSubscribers(func(members []*subscriber) []*subscriber {
			return slices.DeleteFunc(members, func(m *subscriber) bool { return m.observer != nil })
		})
		return func() {}
	}
	return ks.hub.subscribe(&subscriber{observer: o})
}

// Listen sends events of the given classes to l until stop is called, with the same guarantees as Observe. Entries that
// Reload replays do not emit their events again.
func (ks *Keyspace) Listen(classes Class, l Listener) (stop func()) {
	return ks.hub.subscribe(&subscriber{listener: l, classes: classes})
}

// subscribe adds a subscriber, and returns the function that removes it.
func (h *hub) subscribe(m *subscriber) (leave func()) {
	h.updateSubscribers(func(members []*subscriber) []*subscriber { return append(members, m) })
	return func() {
		h.updateSubscribers(func(members []*subscriber) []*subscriber {
			return slices.DeleteFunc(members, func(x *subscriber) bool { return x == m })
		})
	}
}

// updateSubscribers atomically replaces the subscribers with the result of edit, which may run more than once. It takes
// no lock, so it may be called under any.
func (h *hub) updateSubscribers(edit func(members []*subscriber) []*subscriber) {
	for {
		old := h.subscribers.Load()
		var members []*subscriber
		if old != nil {
			members = slices.Clone(old.all)
		}
		if h.subscribers.CompareAndSwap(old, newSubscriberSet(edit(members))) {
			return
		}
	}
}

// newSubscriberSet groups subscribers by their kind. It returns nil if there are none.
func newSubscriberSet(members []*subscriber) *subscriberSet {
	if len(members) == 0 {
		return nil
	}
	a := &subscriberSet{all: members}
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

// notifyState is a transaction's snapshot of the subscribers, and its record of the changes made by the current
// command.
type notifyState struct {
	subscribers   *subscriberSet // as of the start of the log entry; nil if there are none
	recorder      Recorder       // nil if there is none
	classes       Class          // classes that some listener subscribed to
	lastChange    keyChange      // how the command last changed a key
	streamChange  streamChange   // see Regroups
	replacing     bool           // the key that is stored next existed before; see Clear
	reportMisses  bool           // see TellMisses
	collectMisses bool           // outside Apply: collect misses in missedKeys instead of emitting them
	missedKeys    []Key
	holdsEvents   bool        // see HoldEvents
	heldEvents    *heldEvents // nil until there is one

	subkeys       [][]byte             // see AddSubkey
	expiredFields [][]byte             // see recordExpiredField
	oldKinds      map[dbKey]value.Kind // see MayOverwrite
}

// streamChange describes which part of a stream a command changes.
type streamChange uint8

const (
	changesAnything streamChange = iota
	changesGroups
	removesGroup
)

// keyChange describes how a command changed a key.
type keyChange uint8

const (
	keyUnchanged keyChange = iota
	keyModified
	keyRemoved
)

// begin takes the snapshot of the subscribers, once per log entry. Only Writing transactions notify subscribers.
func (t *notifyState) begin(ks *Keyspace, mode Mode) {
	a := ks.hub.subscribers.Load()
	if mode != Writing {
		t.collectMisses = a != nil && a.classes&ClassMiss != 0
		return
	}
	if a != nil && !ks.undo.redoing {
		t.subscribers = a
		if !ks.mu.replaying {
			t.classes, t.recorder = a.classes, a.recorder
		}
	}
}

// Tell emits an event of a key to the listeners that subscribed to its class.
func (tx *Tx) Tell(db int, key []byte, e Event) {
	if tx.notify.classes != 0 {
		tx.emitWithDetail(db, key, e)
	}
}

// emitWithDetail emits e together with the overwrite and subkey notifications that belong to it.
func (tx *Tx) emitWithDetail(db int, key []byte, e Event) {
	if tx.feeds != nil {
		if tx.feeds.event(db, key, e); tx.notify.classes == classFeeds {
			return
		}
	}
	if tx.WantsOverwrites() {
		tx.emitWithOverwrite(db, key, e)
	} else {
		tx.emit(db, key, e)
	}
	switch {
	case e == ExpiredFields:
		tx.flushExpiredFields(db, key)
	case e.Class == ClassHash:
		tx.notifySubkeys(db, key, e, tx.notify.subkeys)
		tx.notify.subkeys = nil
	}
}

// emit passes e to the listeners of its class.
func (tx *Tx) emit(db int, key []byte, e Event) {
	if tx.notify.holdsEvents {
		tx.holdEvent(db, key, e, nil)
		return
	}
	for _, m := range tx.notify.subscribers.listeners {
		if m.classes&e.Class != 0 {
			tx.ks.front.NoteAllChanged() // see admit.go
			m.listener.Happened(db, key, e)
		}
	}
}

// TellMisses sets whether the command's following lookups emit a Missed event for absent keys, as reads do.
func (tx *Tx) TellMisses(on bool) {
	tx.notify.reportMisses = on
	tx.lookups.lastHash = ^uint64(0) // count the next lookup even if it repeats the last key
}

// notifyMiss emits or collects a Missed event, if TellMisses is on. Callers report consecutive lookups of a key only
// once.
func (tx *Tx) notifyMiss(db int, key []byte) {
	tx.predictMiss(db, key)
	switch t := &tx.notify; {
	case !t.reportMisses:
	case t.collectMisses:
		t.missedKeys = append(t.missedKeys, Key{db, bytes.Clone(key)})
	default:
		tx.Tell(db, key, Missed)
	}
}

// Missed returns the keys that a read outside Apply did not find. They are collected only if a listener subscribed to
// ClassMiss.
func (tx *Tx) Missed() []Key { return tx.notify.missedKeys }

// TellChange emits e for a key of the selected database if the command has changed a key since the previous call. If
// the change removed the key, it also emits Deleted.
func (tx *Tx) TellChange(key []byte, e Event) {
	if tx.notify.classes != 0 {
		tx.emitChange(key, e)
	}
}

// emitChange implements TellChange.
func (tx *Tx) emitChange(key []byte, e Event) {
	c := tx.notify.lastChange
	tx.notify.lastChange = keyUnchanged
	if c == keyUnchanged {
		return
	}
	tx.Tell(tx.db, key, e)
	if c == keyRemoved {
		tx.Tell(tx.db, key, Deleted)
	}
}

// notifyCreated emits Created, unless Clear has just removed the key's previous value.
func (tx *Tx) notifyCreated(db int, key []byte) {
	if !tx.notify.replacing {
		tx.Tell(db, key, Created)
	}
	tx.notify.replacing = false
}

// Clear is like Delete for a key that the command is about to store again. Storing it then emits no Created event.
func (tx *Tx) Clear(db int, key []byte) bool {
	exists := tx.Delete(db, key)
	tx.notify.replacing = exists
	return exists
}
