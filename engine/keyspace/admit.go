package keyspace

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/sys/cpus"
)

// A long log entry admits readers and fills: it releases the latch between commands, and while a script computes. It
// keeps shardLock.entry, so all other users of the lock still wait for its end. Invariants:
//
//   - Between commands, the entry holds no slice of the front that a fill could invalidate. Tx.Again takes the latch back before
//     the next one. For the pauses within a command, see admit_pause.go.
//   - An admitted read uses only keys that the entry has not changed so far, which the front records. So the read sees
//     the state before the entry, and is ordered before it. No client has a reply from the entry yet.
//   - A client may know of the entry's commands so far, from their messages or invalidations. So a change that the entry defers, such
//     as the record of a feed, counts from the change that causes it.
//   - Once the entry has emitted a keyspace event, a client may know of it, and all keys count as changed.
//   - The entry notifies only the subscribers that existed at its start. After a later subscription all keys count as
//     changed too, because the subscriber would miss a change of a key that it has read.
//
// Admitting changes neither the result of the entry nor the steps of a script.

const (
	// maxLatchTime is the time after which an entry of short commands admits the readers that wait. Each time may cost two goroutine
	// switches. It exceeds pauseInterval, because the readers of a busy shard often need the keys that its batches change.
	maxLatchTime = time.Millisecond
	// commandsPerCheck is the number of commands between two readings of the clock.
	commandsPerCheck = 32
	// admitInterval is the number of short commands after which it admits them whatever the clock shows.
	admitInterval = 1024
)

// longWorkTime is how long after its first release of the latch an entry calls cpus.NoteLongWork.
const longWorkTime = 3 * time.Millisecond

// admission is the state of the log entry that is being applied.
type admission struct {
	// inLongEntry is set from the first release of the latch until the entry ends. It changes under the exclusive lock.
	inLongEntry atomic.Bool
	subscribers *subscriberSet // at the start of the entry

	waiters struct {
		lock.Leaf
		list []func()
	}

	_ cacheLinePad
	// Only the applying goroutine uses these fields.
	released bool // it does not hold the latch
	commands int  // since it last released the latch
	hook     PauseHook

	latchedAt time.Duration // the first reading of the clock since it took the latch, or 0

	longWorkAt time.Duration // when it calls cpus.NoteLongWork; 0 once it has
}

func (ks *Keyspace) beginEntryLocked() {
	a := &ks.admission
	invariants.Check(!a.released && !ks.front.Pins().InForce(), "the previous entry has ended during a pause")
	if s := ks.hub.subscribers.Load(); s != a.subscribers {
		a.subscribers = s
	}
	a.commands, a.latchedAt = 0, 0
	ks.front.ResetChanges()
}

// endEntry makes the applying goroutine hold the latch, and returns the functions that were passed to AfterLongEntry.
func (ks *Keyspace) endEntry() (waiters []func()) {
	a := &ks.admission
	if !a.inLongEntry.Load() {
		return nil
	}
	ks.retakeLatch()
	a.waiters.Lock()
	defer a.waiters.Unlock()
	a.inLongEntry.Store(false)
	waiters, a.waiters.list = a.waiters.list, nil
	return waiters
}

func (ks *Keyspace) releaseLatch() {
	a := &ks.admission
	if a.released {
		return
	}
	ks.front.PublishChanges()
	if !a.inLongEntry.Load() {
		a.inLongEntry.Store(true)
		a.longWorkAt = ks.fills.now() + longWorkTime
	}
	a.released, a.commands = true, 0
	ks.mu.Unlock()
	if a.hook.Latched != nil {
		a.hook.Latched(false)
	}
	if a.longWorkAt != 0 && ks.fills.now() >= a.longWorkAt {
		a.longWorkAt = 0
		cpus.NoteLongWork()
	}
}

func (ks *Keyspace) retakeLatch() {
	if a := &ks.admission; a.released {
		ks.mu.lockDuringEntry()
		a.released, a.latchedAt = false, 0
		ks.front.Pins().SetInForce(false)
		if a.hook.Latched != nil {
			a.hook.Latched(true)
		}
	}
}

// beforeCommand takes the latch for the next command of an entry, and first admits the waiting readers if that is due.
func (ks *Keyspace) beforeCommand() {
	a := &ks.admission
	a.commands++
	if a.commands >= admitInterval || a.commands%commandsPerCheck == 0 && ks.latchTime() >= maxLatchTime {
		ks.releaseLatch()
		ks.yieldCPU()
	}
	ks.retakeLatch()
}

// latchTime returns how long the entry has held the latch. The time counts from the first call after it was taken, so that short
// entries do not read the clock.
func (ks *Keyspace) latchTime() time.Duration {
	a, now := &ks.admission, ks.fills.now()
	if a.latchedAt == 0 {
		a.latchedAt = now
	}
	return now - a.latchedAt
}

// AllowReaders lets the transaction admit readers, until the next Begin. The caller has called Keyspace.Lock, or is
// being called by Reload, which admits none.
func (tx *Tx) AllowReaders() { tx.admitsReaders = !tx.ks.mu.replaying }

// AdmitReaders releases the lock until the next call of Again, if AllowReaders has permitted that. It must be called
// between commands. Until Again, the caller may not access any key.
func (tx *Tx) AdmitReaders() {
	if tx.admitsReaders {
		tx.ks.releaseLatch()
	}
}

// InLongEntry reports whether a log entry has admitted readers and has not ended yet. The result remains valid while the
// caller holds the lock.
func (ks *Keyspace) InLongEntry() bool { return ks.admission.inLongEntry.Load() }

// AfterLongEntry arranges for wake to be called when the current long entry has ended. It returns false instead if there
// is none. wake runs on the applying goroutine without the lock, and delays the next entry, so it may block only briefly.
func (ks *Keyspace) AfterLongEntry(wake func()) bool {
	a := &ks.admission
	a.waiters.Lock()
	defer a.waiters.Unlock()
	if !a.inLongEntry.Load() {
		return false
	}
	a.waiters.list = append(a.waiters.list, wake)
	return true
}

// Waiter waits until ready is closed, or gives up with an error. A nil Waiter never gives up.
type Waiter func(ready <-chan struct{}) error

// rLockWith takes the shared lock between log entries, unless wait gives up during a long one.
func (ks *Keyspace) rLockWith(wait Waiter) error {
	if wait == nil {
		ks.mu.RLock()
		return nil
	}
	ks.mu.rLockDuringEntry()
	if !ks.InLongEntry() {
		return nil
	}
	ended, returned := make(chan struct{}), make(chan struct{})
	defer close(returned)
	ks.AfterLongEntry(func() {
		close(ended)
		<-returned // otherwise the next long entry could overtake the caller
	})
	ks.mu.RUnlock()
	err := wait(ended)
	if err == nil {
		ks.mu.RLock()
	}
	return err
}

// Unchanged reports whether the keys, their notes and their nodes are the same as before the current long entry. It may
// return false negatives. The caller holds the shared lock.
func (ks *Keyspace) Unchanged(keys []Key) bool {
	f := ks.front
	if ks.hub.subscribers.Load() != ks.admission.subscribers || f.AllChanged() {
		return false
	}
	for _, k := range keys {
		hash := ks.hash(k.Key)
		if f.KeyChanged(hash) {
			return false
		}
		l := f.Find(ks.mu.dbs[k.DB], Slot(k.Key), hash, k.Key)
		if !l.Known() { // a read of a cold key reaches no node
			continue
		}
		if it := f.Item(&l); !it.Tombstone && it.Enc == value.Large && f.NodesChanged(collection.Number(it.Value)) {
			return false
		}
	}
	return true
}

// AwaitEntry makes a Reading transaction that was admitted by a long entry wait for the end of that entry. It releases
// the shared lock in the meantime.
func (tx *Tx) AwaitEntry() {
	tx.ks.RUnlock()
	tx.ks.RLock()
	if !tx.importer {
		tx.resetExpiryClock() // the log's clock may have advanced
	}
}

// DependsOnOtherKeys reports whether an entry that does not name a key may change the reply to its read.
// That is so for the stream of a feed, and while the TTLs of fields are checked against the log's clock (fields.go).
func (ks *Keyspace) DependsOnOtherKeys(db int, key []byte) bool {
	feeds := ks.Feeds()
	for m := feeds.candidates(db, key); m != 0; m &= m - 1 {
		if hasPrefix(key, feeds.all[m.first()].Name) {
			return true
		}
	}
	return ks.clock.Load()-ks.expiredFieldSeenAt.Load() < fieldExpiryLag
}
