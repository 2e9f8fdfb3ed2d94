package front

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/lock"
)

// A ViewBudget limits the old versions that writers save for all views of a node.
//
// The views of a shard share their versions (engine/front/versions.go), so any number of views cost as much as the oldest one, until
// keys change repeatedly. The budget limits the bytes of those repeated versions, and the number of all versions, whose index is on the Go
// heap. A single view cannot fill it. Its states are:
//
//	full       Either limit is exceeded. Pipelines reserve no views, and the reads of workers take turns.
//	exhausted  The number is exceeded. Apply captures no view of all keys, even if one is reserved.
//	overdrawn  The open views have doubled the number. The largest views of all keys fail.
//
// A nil *Budget has no limits.

const (
	// VersionIndexBytes is the Go heap of one version.
	VersionIndexBytes = 56

	minVersions      = 1 << 18
	memoryPerVersion = 512 // bytes of memory that allow one more
	repeatedDivisor  = 8   // of the memory

	// While the budget is full, maxViewTurns reads run at a time. Those may be endless scripts, so no read waits longer than maxViewWait.
	maxViewTurns = 2
	maxViewWait  = 2 * time.Second
)

// MaxVersions returns the number of versions that the given bytes of memory allow. For both, 0 means no limit.
func MaxVersions(memory int64) int64 {
	if memory == 0 {
		return 0
	}
	return max(memory/memoryPerVersion, minVersions)
}

// ViewUsage describes a set of old versions.
type ViewUsage struct {
	Versions       int64
	ExemptVersions int64 // those of views without a limit, which do not exhaust the budget
	Bytes          int64 // of their blocks in the front
	RepeatedBytes  int64 // of those that were saved while their key had another old version
}

// Add adds d to u, or subtracts it if sign is -1.
func (u *ViewUsage) Add(d ViewUsage, sign int64) {
	u.Versions += sign * d.Versions
	u.ExemptVersions += sign * d.ExemptVersions
	u.Bytes += sign * d.Bytes
	u.RepeatedBytes += sign * d.RepeatedBytes
}

// ViewBudget is the account of a node. The zero value has no limits. Any goroutine may call its methods.
type ViewBudget struct {
	memory                         atomic.Int64
	versions, bytes, repeatedBytes atomic.Int64
	limitedVersions                atomic.Int64 // those that are not exempt

	mu struct {
		lock.Leaf
		turns   chan struct{} // a semaphore; nil before its first use
		hasRoom chan struct{} // closed when the budget is no longer full; nil if no read has waited since
	}
}

// SetMemory derives the limits from the memory of the node's fronts, or removes them if that is 0.
func (b *ViewBudget) SetMemory(bytes int64) {
	b.memory.Store(bytes)
	b.wakeReads()
}

// Charge records new versions.
func (b *ViewBudget) Charge(u ViewUsage) {
	if b != nil {
		b.add(u, 1)
	}
}

// Release records that versions have been freed.
func (b *ViewBudget) Release(u ViewUsage) {
	if b != nil && u.Versions > 0 {
		b.add(u, -1)
		b.wakeReads()
	}
}

func (b *ViewBudget) add(u ViewUsage, sign int64) {
	b.versions.Add(sign * u.Versions)
	b.limitedVersions.Add(sign * (u.Versions - u.ExemptVersions))
	b.bytes.Add(sign * u.Bytes)
	b.repeatedBytes.Add(sign * u.RepeatedBytes)
}

// Bytes returns the size of all versions and their index.
func (b *ViewBudget) Bytes() int64 { return b.bytes.Load() + b.versions.Load()*VersionIndexBytes }

// ExcessHeap returns the bytes of the index beyond its limit. The runtime's part of maxmemory covers the rest.
func (b *ViewBudget) ExcessHeap() int64 {
	return b.versionsBeyond(b.versions.Load(), 1) * VersionIndexBytes
}

// versionsBeyond returns by how much a number of versions exceeds a multiple of their limit.
func (b *ViewBudget) versionsBeyond(versions, multiple int64) int64 {
	limit := MaxVersions(b.memory.Load())
	if limit == 0 {
		return 0
	}
	return max(versions-multiple*limit, 0)
}

// IsFull reports whether new views should wait.
func (b *ViewBudget) IsFull() bool {
	if b == nil {
		return false
	}
	memory := b.memory.Load()
	return memory > 0 && b.repeatedBytes.Load() > memory/repeatedDivisor || b.IsExhausted()
}

// IsFilling reports whether the versions take a quarter of a limit, so that the open views should end soon.
func (b *ViewBudget) IsFilling() bool {
	memory := b.memory.Load()
	return memory > 0 && (4*b.bytes.Load() > memory/repeatedDivisor || 4*b.versions.Load() > MaxVersions(memory))
}

// IsExhausted reports whether further views could make the open ones fail.
func (b *ViewBudget) IsExhausted() bool {
	return b != nil && b.versionsBeyond(b.limitedVersions.Load(), 1) > 0
}

// IsOverdrawn reports whether views must fail.
func (b *ViewBudget) IsOverdrawn() bool {
	return b != nil && b.versionsBeyond(b.limitedVersions.Load(), 2) > 0
}

// Admit waits until a read may open a view. The caller calls done after it has closed the view.
func (b *ViewBudget) Admit() (done func()) {
	if !b.IsFull() {
		return func() {}
	}
	turns, hasRoom := b.signals()
	b.wakeReads() // versions may have been freed since the check
	select {
	case turns <- struct{}{}:
		return func() { <-turns }
	case <-hasRoom: // views that open together share all versions
	case <-time.After(maxViewWait):
	}
	return func() {}
}

func (b *ViewBudget) signals() (turns, hasRoom chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.turns == nil {
		b.mu.turns = make(chan struct{}, maxViewTurns)
	}
	if b.mu.hasRoom == nil {
		b.mu.hasRoom = make(chan struct{})
	}
	return b.mu.turns, b.mu.hasRoom
}

// wakeReads ends all waits, unless the budget is full.
func (b *ViewBudget) wakeReads() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.hasRoom != nil && !b.IsFull() {
		close(b.mu.hasRoom)
		b.mu.hasRoom = nil
	}
}
