//go:build lockorder

package lock

import (
	"reflect"
	"sync"
	"sync/atomic"
	"unsafe"
)

// Checked reports whether this build checks the lock order.
const Checked = true

// Leaf is a mutex whose holder acquires no other lock.
type Leaf struct{ mu mutex }

// Lock locks the mutex.
func (l *Leaf) Lock() {
	g := currentLocks()
	g.checkAcquire(nil)
	l.mu.lock()
	g.recordAcquire(unsafe.Pointer(l), nil)
}

// TryLock locks the mutex if it is free, and reports whether it did.
func (l *Leaf) TryLock() bool {
	if !l.mu.tryLock() {
		return false
	}
	currentLocks().recordAcquire(unsafe.Pointer(l), nil)
	return true
}

// Unlock unlocks the mutex.
func (l *Leaf) Unlock() {
	currentLocks().recordRelease(unsafe.Pointer(l))
	l.mu.unlock()
}

// Shared is a leaf in a package-level variable.
type Shared struct{ mu sync.Mutex }

// Lock locks the mutex.
func (s *Shared) Lock() {
	g := currentLocks()
	g.checkAcquire(nil)
	s.mu.Lock()
	g.recordAcquire(unsafe.Pointer(s), nil)
}

// Unlock unlocks the mutex.
func (s *Shared) Unlock() {
	currentLocks().recordRelease(unsafe.Pointer(s))
	s.mu.Unlock()
}

// Mutex is a mutex of class C.
type Mutex[C any] struct {
	mu    mutex
	class classCache[C]
}

// Lock locks the mutex.
func (m *Mutex[C]) Lock() {
	g, c := currentLocks(), m.class.get()
	g.checkAcquire(c)
	m.mu.lock()
	g.recordAcquire(unsafe.Pointer(m), c)
}

// TryLock locks the mutex if it is free, and reports whether it did.
func (m *Mutex[C]) TryLock() bool {
	if !m.mu.tryLock() {
		return false
	}
	currentLocks().recordAcquire(unsafe.Pointer(m), m.class.get())
	return true
}

// Unlock unlocks the mutex.
func (m *Mutex[C]) Unlock() {
	currentLocks().recordRelease(unsafe.Pointer(m))
	m.mu.unlock()
}

// RWMutex is a reader/writer mutex of class C.
type RWMutex[C any] struct {
	mu    rwMutex
	class classCache[C]
}

// Lock locks the mutex for writing.
func (m *RWMutex[C]) Lock() {
	g, c := currentLocks(), m.class.get()
	g.checkAcquire(c)
	m.mu.lock(true)
	g.recordAcquire(unsafe.Pointer(m), c)
}

// TryLock locks the mutex for writing if it is free, and reports whether it did.
func (m *RWMutex[C]) TryLock() bool {
	if !m.mu.tryLock(true) {
		return false
	}
	currentLocks().recordAcquire(unsafe.Pointer(m), m.class.get())
	return true
}

// Unlock undoes Lock.
func (m *RWMutex[C]) Unlock() {
	currentLocks().recordRelease(unsafe.Pointer(m))
	m.mu.unlock(true)
}

// RLock locks the mutex for reading.
func (m *RWMutex[C]) RLock() {
	g, c := currentLocks(), m.class.get()
	g.checkAcquire(c)
	m.mu.lock(false)
	g.recordAcquire(unsafe.Pointer(m), c)
}

// TryRLock locks the mutex for reading if no writer holds or awaits it, and reports whether it did.
func (m *RWMutex[C]) TryRLock() bool {
	if !m.mu.tryLock(false) {
		return false
	}
	currentLocks().recordAcquire(unsafe.Pointer(m), m.class.get())
	return true
}

// RUnlock undoes RLock.
func (m *RWMutex[C]) RUnlock() {
	currentLocks().recordRelease(unsafe.Pointer(m))
	m.mu.unlock(false)
}

// classCache caches the class of type C, so that each lock looks it up only once.
type classCache[C any] struct{ cached atomic.Pointer[class] }

func (o *classCache[C]) get() *class {
	c := o.cached.Load()
	if c == nil {
		c = globalOrder.class(reflect.TypeFor[C]())
		o.cached.Store(c)
	}
	return c
}
