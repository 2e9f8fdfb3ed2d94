package keyspace

import (
	"errors"
	"iter"
	"math"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/engine/value/limiter"
)

// This file replays the resets that 0.8.0 has logged. Later releases correct the offset instead (clock_offset.go).
//
// The shard's clock follows the timestamps of log entries, and so only moves forward. A reset sets it to another time, and
// moves every stored point in time by the same amount, so that TTLs, rate limits and idle times continue where they were.
// Data that has expired is deleted first. Fencing tokens keep increasing, because their origin moves too. Stream IDs are not
// changed.
//
// A reset is a single log entry, whose duration grows with the number of keys. In steps it would need two clocks at once, and
// commands such as RENAME carry deadlines from one key to another.

// ClockResets returns the number of times that the clock has been reset. Clock shows a reset before ClockResets does.
func (ks *Keyspace) ClockResets() uint64 { return ks.clockResets.Load() }

// ClockResets calls Keyspace.ClockResets.
func (tx *Tx) ClockResets() uint64 { return tx.ks.ClockResets() }

// mayHaveTimesLocked reports whether a database, which may be a hidden one, can have data that a reset changes.
func (ks *Keyspace) mayHaveTimesLocked(db int) bool {
	sp := ks.mu.dbs[db]
	return sp.Timed()+sp.TimedFields() > 0 || ks.mu.hasStreams && db < Databases && sp.Len() > 0
}

// ErrClockInUse means that the clock cannot be reset, because the shard is exchanging deadlines with another clock.
var ErrClockInUse = errors.New("the clock cannot be reset during an import or a migration of slots")

// resetStep is the number of keys, or of pending stream entries, that a reset holds in memory.
const resetStep = 512

// ResetClock sets the clock to a time in Unix milliseconds. changed is called after each key.
func (tx *Tx) ResetClock(to int64, changed func()) error {
	tx.beforeWrite()
	ks, by := tx.ks, to-tx.now
	if ks.Importing() || tx.hasClaimsInFirstSlot() || ks.Ownership().Any(Frozen) || ks.Ownership().Any(Importing) {
		return ErrClockInUse
	}
	ks.invalidateExports(AllDatabases())
	for db := range totalDatabases { // the notes come last, because the expiry of a key may leave one
		if !ks.mayHaveTimesLocked(db) {
			continue
		}
		for k := range tx.keysWithTimes(db) {
			if db < Databases {
				tx.moveTimes(k, by)
			} else {
				tx.moveNote(k, by)
			}
			changed()
			tx.Recycle()
			tx.Work(1)
		}
	}
	if tx.err != nil {
		return nil // Apply fails
	}
	ks.mu.tokenShift = max(ks.mu.tokenShift-by, 0)
	ks.lastImportAt.Store(0)
	ks.expiredFieldSeenAt.Store(0)
	ks.due.reset()
	ks.clock.Store(to)
	ks.clockResets.Add(1)
	tx.now = to
	tx.resetExpiryClock()
	return nil
}

// keysWithTimes yields the keys of a database that may hold a point in time, including expired keys.
func (tx *Tx) keysWithTimes(db int) iter.Seq[Key] {
	return func(yield func(Key) bool) {
		hasFields := tx.ks.mu.dbs[db].TimedFields() > 0
		for cursor, more := uint64(0), true; more && tx.err == nil; more = cursor != 0 {
			var keys []Key
			tx.expiryClock = 0
			cursor = tx.Scan(db, cursor, resetStep, func(key []byte, e Entry) {
				if e.Expire != 0 || e.Kind == value.Stream || hasFields && (e.Kind == value.Hash || e.Kind == value.Set) {
					keys = append(keys, Key{db, key})
				}
			})
			tx.resetExpiryClock()
			tx.ks.LongScripts().Polls.Add(1) // tells the watchdog that the entry is progressing
			for _, k := range keys {
				if !yield(k) {
					return
				}
			}
		}
	}
}

// moved returns a point in time plus by, within the range from 1 to limit.
func moved(at, by, limit int64) int64 {
	if by > 0 && at > limit-by {
		return limit
	}
	return max(at+by, 1)
}

// moveTimes deletes the expired parts of a key, and adds by to the points in time of the rest. Feeds record only the former.
func (tx *Tx) moveTimes(k Key, by int64) {
	for more := true; more && tx.err == nil; more = tx.fieldsRemoved > 0 {
		tx.fieldsRemoved = 0
		tx.Expire(k.DB, k.Key)
		tx.Recycle()
	}
	if tx.TracksChanges() {
		tx.CommitRecords() // the key may be the stream of a feed
		tx.SuspendChanges()
		defer tx.ResumeChanges()
	}
	tx.expiryClock, tx.fieldsNow, tx.fieldsLogClock, tx.lastFound.liveAt = 0, 0, 0, 0 // moved deadlines may look expired
	defer tx.resetExpiryClock()
	e, exists := tx.Peek(k.DB, k.Key)
	switch {
	case !exists:
		return
	case e.Kind == value.Stream:
		tx.moveDeliveries(k, by)
	case value.FirstDeadline(e.Kind, e.Enc, e.Value) != 0:
		tx.moveDeadlines(k, e.Kind, by)
	case e.Kind == value.String && e.Enc != value.Large && limiter.IsState(e.Value):
		if state, err := limiter.Move(e.Value, by); err == nil { // otherwise it is an ordinary string
			e.Value = state
			tx.Put(k.DB, k.Key, e)
		}
	}
	if e.Expire != 0 {
		tx.SetExpire(k.DB, k.Key, moved(e.Expire, by, math.MaxInt64))
	}
}

// moveDeadlines adds by to the deadlines of a hash's fields, or of a set's members.
func (tx *Tx) moveDeadlines(k Key, kind value.Kind, by int64) {
	open := func() (iter.Seq[value.Field], func(field []byte, at int64)) {
		if kind == value.Set {
			s := tx.Set(k.DB, k.Key)
			return s.Members(), s.SetDeadline
		}
		h := tx.Hash(k.DB, k.Key)
		return h.Fields(), h.SetDeadline
	}
	timed := tx.Scratch().List()
	defer timed.Close()
	fields, _ := open()
	for f := range fields {
		if f.Deadline != 0 {
			timed.Add(uint64(f.Deadline), f.Name)
		}
	}
	for at, name := range timed.All() {
		tx.Recycle()
		_, setDeadline := open()
		setDeadline(name, moved(int64(at), by, collection.LastDeadline))
		tx.ks.LongScripts().Polls.Add(1)
	}
}

// moveDeliveries adds by to the times from which the idle times of a stream's consumers and pending entries are counted.
func (tx *Tx) moveDeliveries(k Key, by int64) {
	move := func(at int64) int64 {
		if at <= 0 { // it stands for never, or for a released entry
			return at
		}
		return moved(at, by, math.MaxInt64)
	}
	groups := tx.Scratch().List()
	defer groups.Close()
	for name := range tx.Stream(k.DB, k.Key).Groups() {
		groups.Add(0, name)
	}
	reopen := func() *collection.Stream {
		tx.Recycle()
		tx.ks.LongScripts().Polls.Add(1)
		return tx.Stream(k.DB, k.Key)
	}
	for name := range groups.Values() {
		s, consumers := reopen(), tx.Scratch().List()
		g, _ := s.Group(name)
		for consumer := range s.Consumers(g) {
			consumers.Add(0, consumer)
		}
		for consumer := range consumers.Values() {
			s = reopen()
			c, _ := s.Consumer(g, consumer)
			c.Seen, c.Active = move(c.Seen), move(c.Active)
			s.SetConsumer(g, consumer, c)
		}
		consumers.Close()
		for from, more := (value.EntryID{}), true; more && tx.err == nil; {
			var pending []collection.Pending
			s, more = reopen(), false
			for p := range s.PendingFrom(g, from) {
				if from, more = p.ID, len(pending) == resetStep; more {
					break
				}
				pending = append(pending, p)
			}
			for _, p := range pending {
				p.Time = move(p.Time)
				s.SetPending(g, p)
			}
		}
	}
}

// moveNote deletes a note if it has expired, and otherwise adds by to its deadline. k.DB is a hidden database.
func (tx *Tx) moveNote(k Key, by int64) {
	db, l := k.DB-Databases, tx.keyLoc(k.Key)
	tx.expireNote(db, &l)
	if n := tx.Note(db, k.Key); n.Until != 0 {
		n.Until = moved(n.Until, by, math.MaxInt64)
		tx.putNote(db, &l, &n)
	}
}
