//go:build lockorder

package lock

import "sync"

// simulated reports whether Simulate was called, so that locks wait on a sync.Cond.
var simulated bool

// Simulate lets simulated time advance while goroutines wait for a lock. A testing/synctest bubble considers a goroutine durably
// blocked when it waits for a sync.Cond, but not when it waits for a sync.Mutex. The bubble's clock would therefore stop forever if
// the holder of a contended mutex slept.
//
// Call it in TestMain, before any lock is acquired. It affects all locks except Shared.
func Simulate() { simulated = true }

// mutex is a sync.Mutex, or a ticketLock after Simulate.
type mutex struct {
	native sync.Mutex
	ticketLock
}

func (m *mutex) lock() {
	if simulated {
		m.acquire(true)
		return
	}
	m.native.Lock()
}

func (m *mutex) tryLock() bool {
	if simulated {
		return m.tryAcquire(true)
	}
	return m.native.TryLock()
}

func (m *mutex) unlock() {
	if simulated {
		m.release(true)
		return
	}
	m.native.Unlock()
}

// rwMutex is a sync.RWMutex, or a ticketLock after Simulate.
type rwMutex struct {
	native sync.RWMutex
	ticketLock
}

func (m *rwMutex) lock(exclusive bool) {
	switch {
	case simulated:
		m.acquire(exclusive)
	case exclusive:
		m.native.Lock()
	default:
		m.native.RLock()
	}
}

func (m *rwMutex) tryLock(exclusive bool) bool {
	switch {
	case simulated:
		return m.tryAcquire(exclusive)
	case exclusive:
		return m.native.TryLock()
	default:
		return m.native.TryRLock()
	}
}

func (m *rwMutex) unlock(exclusive bool) {
	switch {
	case simulated:
		m.release(exclusive)
	case exclusive:
		m.native.Unlock()
	default:
		m.native.RUnlock()
	}
}

// ticketLock is a reader/writer lock that waits on a sync.Cond. It admits goroutines in their order of arrival, so none starves.
type ticketLock struct {
	mu         sync.Mutex // guards the other fields; held only briefly
	changed    sync.Cond
	nextTicket uint64 // the number of tickets issued
	nowServing uint64 // the ticket to be admitted next
	readers    int    // the number of read locks held
	writer     bool   // whether the write lock is held
}

// acquire blocks until the caller has the write lock if exclusive is set, and a read lock otherwise.
func (t *ticketLock) acquire(exclusive bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.changed.L = &t.mu
	ticket := t.nextTicket
	t.nextTicket++
	for ticket != t.nowServing || !t.available(exclusive) {
		t.changed.Wait()
	}
	t.grant(exclusive)
}

// tryAcquire acquires the lock if that requires no waiting, and reports whether it did.
func (t *ticketLock) tryAcquire(exclusive bool) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.nextTicket != t.nowServing || !t.available(exclusive) {
		return false
	}
	t.nextTicket++
	t.grant(exclusive)
	return true
}

// available reports whether the current holders permit another one in the given mode. The caller holds t.mu.
func (t *ticketLock) available(exclusive bool) bool {
	return !t.writer && (t.readers == 0 || !exclusive)
}

// grant gives the lock to the current ticket, and advances to the next ticket. The caller holds t.mu.
func (t *ticketLock) grant(exclusive bool) {
	t.nowServing++
	if exclusive {
		t.writer = true
		return
	}
	t.readers++
	t.changed.Broadcast() // the next waiter may also be a reader
}

// release releases the write lock or one read lock, and wakes the waiters.
func (t *ticketLock) release(exclusive bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if exclusive {
		t.writer = false
	} else {
		t.readers--
	}
	t.changed.Broadcast()
}
