//go:build lockorder

package lock

import (
	"fmt"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"unsafe"
)

// goroutineLocks records the locks that one goroutine holds. Only that goroutine accesses it, but a later goroutine with the same
// identity inherits it. The race detector does not know that the earlier goroutine has exited, so the methods are marked go:norace.
type goroutineLocks struct {
	id       uintptr   // the result of identify
	newest   *heldLock // list of the held locks, most recently acquired first
	freeList *heldLock // entries for reuse, so that locking does not allocate, as in the unchecked build
}

// heldLock is an entry in a goroutine's list of held locks.
type heldLock struct {
	next   *heldLock
	lock   unsafe.Pointer
	class  *class     // nil for a leaf
	caller [1]uintptr // where the lock was acquired, or 0
}

// locksByGoroutine maps the result of identify to a *goroutineLocks. The runtime reuses the descriptors of goroutines that have
// exited, so the map never has more entries than the peak number of goroutines.
var locksByGoroutine sync.Map

// firstLocks has the first record for each hash of an identity. It saves most lookups in locksByGoroutine.
var firstLocks [1 << 16]atomic.Pointer[goroutineLocks]

// recordsCallers is off by default, because recording heldLock.caller takes a tenth of the tests' CPU time.
var recordsCallers = os.Getenv("LARDER_LOCK_CALLERS") == "1"

// currentLocks returns the record of the calling goroutine, and creates it on first use.
func currentLocks() *goroutineLocks {
	id := identify()
	first := &firstLocks[uint64(id)*0x9e3779b97f4a7c15>>48]
	if h := first.Load(); h != nil && h.id == id {
		return h
	}
	if h, ok := locksByGoroutine.Load(id); ok {
		return h.(*goroutineLocks)
	}
	h := &goroutineLocks{id: id}
	first.CompareAndSwap(nil, h)
	locksByGoroutine.Store(id, h)
	return h
}

// checkAcquire calls fail if acquiring a lock of class c (nil for a leaf) would violate the lock order, given the locks that the
// goroutine holds. It adds the orderings that it observes to globalOrder.
//
//go:norace
func (h *goroutineLocks) checkAcquire(c *class) {
	for held := h.newest; held != nil; held = held.next {
		report := ""
		switch {
		case held.class == nil:
			report = "a lock is taken while the goroutine holds a leaf:\n" + callerStack()
		case c != nil:
			report = globalOrder.addEdge(held.class, c, callerStack)
		}
		if report != "" {
			if held.caller[0] != 0 {
				f, _ := runtime.CallersFrames(held.caller[:]).Next()
				report += fmt.Sprintf("The goroutine acquired the held lock at\n\t%s\n\t\t%s:%d\n", f.Function, f.File, f.Line)
			} else {
				report += "Set LARDER_LOCK_CALLERS=1 to see where the held lock was acquired.\n"
			}
			fail(report)
		}
	}
}

// recordAcquire adds lock to the goroutine's held locks. It must be called directly by the lock's exported method, whose caller it
// records.
//
//go:norace
func (h *goroutineLocks) recordAcquire(lock unsafe.Pointer, c *class) {
	entry := h.freeList
	if entry == nil {
		entry = &heldLock{}
	}
	h.freeList = entry.next
	entry.next, entry.lock, entry.class = h.newest, lock, c
	if recordsCallers {
		runtime.Callers(3, entry.caller[:])
	}
	h.newest = entry
}

// recordRelease removes lock from the goroutine's held locks, and calls fail if it is not among them.
//
//go:norace
func (h *goroutineLocks) recordRelease(lock unsafe.Pointer) {
	for link := &h.newest; *link != nil; link = &(*link).next {
		if entry := *link; entry.lock == lock {
			*link = entry.next
			entry.next, entry.lock = h.freeList, nil
			h.freeList = entry
			return
		}
	}
	fail("a lock is released by a goroutine that does not hold it:\n" + callerStack())
}

// fail prints a report and exits the process, because a violation of the order could deadlock in another run. Tests replace it.
var fail = func(report string) {
	fmt.Fprintf(os.Stderr, "lock order: %s", report)
	os.Exit(ExitStatus)
}
