package keyspace

import "github.com/larder-db/larder/engine/value"

// Observer is notified of every change that WATCH counts, including writes that store the same value again. Apply calls
// it under the exclusive lock, before the log entry ends. It must not change the state or block.
type Observer interface {
	// Touched is called when a command has changed or removed a key.
	Touched(db int, key []byte)
	// Reaped is called when an expired key, or expired fields of a key, have been removed.
	Reaped(db int, key []byte)
	// Flushing is called before all keys of db are removed.
	Flushing(db int, look Look)
	// Swapping is called before databases a and b are swapped.
	Swapping(a, b int, look Look)
}

// ReplacementObserver is an Observer that is also notified when the whole state is replaced, for example by a leader's
// snapshot.
type ReplacementObserver interface{ Replaced() }

// EmptyFlushObserver is an Observer that is also notified of a FLUSHDB or FLUSHALL that has found nothing to remove.
type EmptyFlushObserver interface{ FlushedNothing() }

// SlotObserver is an Observer that is notified before the shard gives up slots. Other observers instead get a call of
// Flushing in which only the keys of those slots appear to exist.
type SlotObserver interface {
	Leaving(leaves func(slot uint16) bool)
}

// DatabaseSlotObserver is like SlotObserver, but also learns the databases whose slots leave.
type DatabaseSlotObserver interface {
	LeavingIn(databases DatabaseSet, leaves func(slot uint16) bool)
}

// notifyReplaced notifies each ReplacementObserver that the state was replaced.
func (h *hub) notifyReplaced() {
	a := h.subscribers.Load()
	if a == nil {
		return
	}
	for _, o := range a.observers {
		if r, ok := o.(ReplacementObserver); ok {
			r.Replaced()
		}
	}
}

// GroupObserver is an Observer that is also notified of stream changes that WATCH does not count: changes to consumer
// groups and other metadata, rather than to entries.
type GroupObserver interface {
	// Regrouped is called after such a change. gone indicates that a consumer group was removed.
	Regrouped(db int, key []byte, gone bool)
}

// Recorder is an Observer that translates log entries into commands for a server that cannot read the log. Each command
// of an entry runs through it (command.Recording). There is at most one Recorder at a time.
type Recorder interface {
	Observer
	GroupObserver
	// FieldEnded is called for each expired hash field that is removed. The call of Reaped that follows the last field
	// does not mean that the key was removed.
	FieldEnded(db int, key, field []byte)
	// MemberEnded is like FieldEnded for a member of a set.
	MemberEnded(db int, key, member []byte)
	// RecordAppended and RecordsTrimmed report how a feed changes its stream. Touched is not called for that.
	RecordAppended(db int, key []byte, id value.EntryID, fields [][]byte)
	RecordsTrimmed(db int, key []byte, length int)
}

// Recorder returns the subscribed Recorder. It returns nil if there is none, and for entries that Reload replays.
func (tx *Tx) Recorder() Recorder { return tx.notify.recorder }

// Look reports whether a key exists, and whether it is due: expired, but not deleted yet.
type Look func(db int, key []byte) (exists, due bool)

// Touched notifies observers and exports that a command changed a key. The transaction's write methods call it
// automatically. A handler calls it only where Redis counts a change although nothing changed.
func (tx *Tx) Touched(db int, key []byte) {
	tx.end(db, key, modified)
	if tx.admitsReaders {
		tx.ks.front.NoteKeyChanged(tx.ks.hash(key))
	}
}

// notifyObservers records that the command has changed a key, and notifies the observers.
func (tx *Tx) notifyObservers(db int, key []byte) {
	tx.notify.lastChange, tx.changes.touched = keyModified, true
	if a := tx.notify.subscribers; a != nil {
		if tx.notify.streamChange != changesAnything {
			a.notifyRegrouped(db, key, tx.notify.streamChange == removesGroup)
			return
		}
		a.notifyTouched(db, key)
	}
}

// SetUnheard suppresses notifications of the transaction's changes until the next Begin. It is for changes that all
// observers already regard as applied, and that no feed records.
func (tx *Tx) SetUnheard() { tx.notify, tx.feeds = notifyState{}, nil }

// StoresLater records that the command stores data that releases before data format 8 cannot read. It raises the
// version of the stored state, so that those releases refuse to open it.
func (tx *Tx) StoresLater() {
	if tx.ks.mu.maxKind < value.JSON {
		tx.beforeWrite()
		tx.ks.mu.maxKind = value.JSON
	}
}

// Regroups declares that the command changes only the consumer groups or other metadata of a stream, which WATCH does
// not count. gone indicates that it removes a group.
func (tx *Tx) Regroups(gone bool) {
	if tx.notify.streamChange = changesGroups; gone {
		tx.notify.streamChange = removesGroup
	}
}

func (a *subscriberSet) notifyRegrouped(db int, key []byte, gone bool) {
	for _, o := range a.observers {
		if g, ok := o.(GroupObserver); ok {
			g.Regrouped(db, key, gone)
		}
	}
}

func (a *subscriberSet) notifyTouched(db int, key []byte) {
	for _, o := range a.observers {
		o.Touched(db, key)
	}
}

// CountExpiries has count called for each expired key that is removed, except by a redo. nil ends that. The caller holds the
// lock for a log entry.
func (ks *Keyspace) CountExpiries(count func(db int)) { ks.hub.countExpiry = count }

// notifyExpired notifies exports, observers and listeners that an expired key was removed.
func (tx *Tx) notifyExpired(db int, key []byte) {
	tx.keyChanged(db, key)
	if count := tx.ks.hub.countExpiry; count != nil && !tx.ks.undo.redoing {
		count(db)
	}
	if a := tx.notify.subscribers; a != nil {
		for _, o := range a.observers {
			o.Reaped(db, key)
		}
		tx.Tell(db, key, Expired)
	}
}

// restartMigrations invalidates the running exports and imports of a database.
func (ks *Keyspace) restartMigrations(db int) {
	ks.invalidateExports(DatabasesOf(db))
	ks.spoilImports(db)
}

// beforeFlush invalidates running exports and imports, and notifies observers that db is about to be flushed.
func (tx *Tx) beforeFlush(db int) {
	tx.ks.restartMigrations(db)
	if a := tx.notify.subscribers; a != nil {
		for _, o := range a.observers {
			o.Flushing(db, tx.inspectKey)
		}
	}
}

// notifyEmptyFlush notifies each EmptyFlushObserver.
func (tx *Tx) notifyEmptyFlush() {
	a := tx.notify.subscribers
	if a == nil {
		return
	}
	for _, o := range a.observers {
		if f, ok := o.(EmptyFlushObserver); ok {
			f.FlushedNothing()
		}
	}
}

// beforeSwap invalidates running exports and imports, and notifies observers that a and b are about to be swapped.
func (tx *Tx) beforeSwap(a, b int) {
	tx.ks.restartMigrations(a)
	tx.ks.restartMigrations(b)
	if audience := tx.notify.subscribers; audience != nil && a != b {
		for _, o := range audience.observers {
			o.Swapping(a, b, tx.inspectKey)
		}
	}
}

// inspectKey implements Look. It must not delete an expired key, because other replicas may have no observer that calls
// it.
func (tx *Tx) inspectKey(db int, key []byte) (exists, due bool) {
	var at Tx
	at.Begin(tx.ks, Riding, db, 0, 0) // at time 0 nothing has expired
	e, exists := at.Peek(db, key)
	if at.err != nil {
		tx.fail(at.err)
	}
	return exists, exists && e.Expire != 0 && tx.now > e.Expire
}

// KeyState is the expiry state of a key at the time a client starts to watch it.
type KeyState struct {
	Due         bool  // the key has already expired, so its removal is not a change
	EndedFields bool  // some of its fields have already expired, so their removal is not a change
	Next        int64 // when the key or one of its fields expires next, Unix milliseconds; 0 for never
}

// States calls see with the expiry state of each key at time now, while holding the lock so that nothing can change. If
// wait is set, it may block to load cold keys. Otherwise, if a key is cold or has a backlog, or during a long log
// entry, it returns false without calling see.
//
// A later read may still see a field that expired less than fieldExpiryLag before now, so such a field counts as not
// expired yet.
func (ks *Keyspace) States(keys []Key, now int64, wait bool, see func(states []KeyState)) (done bool, err error) {
	mode, locked, err := ks.lockForInspection(keys, wait)
	if !locked {
		return false, err
	}
	defer ks.unlockAfterInspection(mode)
	var tx Tx
	tx.Begin(ks, mode, 0, 0, 0) // at time 0 nothing has expired
	tx.fieldsNow = max(now-fieldExpiryLag, ks.clock.Load())
	tx.fieldsLogClock, tx.ignoreFieldTTLs = tx.fieldsNow, true
	states := make([]KeyState, len(keys))
	for i, k := range keys {
		e, _ := tx.Peek(k.DB, k.Key)
		if now < 0 { // nothing expires for an importer; see Moment
			continue
		}
		states[i] = KeyState{Due: e.Expire != 0 && now > e.Expire, Next: e.Expire}
		if states[i].Due {
			states[i].Next = 0
		}
		if (e.Kind == value.Hash || e.Kind == value.Set) && e.firstDeadline() != e.Expire {
			tx.addFieldState(k, &e, &states[i])
		}
	}
	if tx.err != nil || tx.cold || ks.Behind(keys) {
		return false, tx.err
	}
	see(states)
	return true, nil
}

// addFieldState updates s with the TTLs of the fields of a hash or set.
func (tx *Tx) addFieldState(k Key, e *Entry, s *KeyState) {
	h := tx.openExpiring(k.DB, k.Key, e.Kind)
	s.Due = s.Due || h.Over()
	s.EndedFields = tx.hasExpiredFields(e.Kind, e.Enc, e.Value)
	if first := h.FirstDeadline(); first != 0 && (s.Next == 0 || first < s.Next) {
		s.Next = first
	}
}
