package keyspace

import (
	"math"
	"time"

	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/internal/sys/cpus"
)

// A long command pauses to admit readers and fills (admit.go). It may do so at safe points: before it accesses a node or stores a key, in
// Recycle, and while it scans keys or reads a scratch list. It also releases the latch while it sorts such a list, or waits for a batch of nodes
// or a range of keys. Handlers need no code for this, but call Compute for long work without safe points. Invariants:
//
//   - The handler keeps its slices and locations. All slots that it has used since Again or Recycle are pinned, so fills and eviction
//     leave them alone, and no deleted data is freed.
//   - A key counts as changed from its first modification on. No safe point lies between that and the notification of observers.

const (
	// pauseInterval is the time with the latch after which a long command pauses.
	pauseInterval = 300 * time.Microsecond
	// pointsPerCheck is the number of safe points between two readings of the clock. Without a clock, the command pauses each time.
	pointsPerCheck = 32
	// pointsPerCommand is the number of safe points that take as long as a short command.
	pointsPerCommand = 2
	// bytesPerPoint is the size of new data that takes as long as a safe point, with the faults of its pages.
	bytesPerPoint = 2 << 10
	// minUnlatchedReads is the size of a batch of reads for which a command releases the latch.
	minUnlatchedReads = 8
	// minUnlatchedWork is the size in bytes of a computation for which a command releases the latch.
	minUnlatchedWork = 256 << 10
)

// pauseState is the state of a command that may pause.
type pauseState struct {
	allowed    bool
	hasWaited  bool // for the disk, since the last pause
	pointsLeft int  // until the next check
}

// PauseHook lets a test act during the pauses of commands.
type PauseHook struct {
	// Always makes commands pause at every safe point.
	Always bool
	// Paused is called on the applying goroutine, without the latch. evict drops all the entries that eviction may drop.
	Paused func(evict func())
	// Latched is called whenever an entry releases the latch or takes it back, also between commands.
	Latched func(held bool)
}

// SetPauseHook sets the hook. No entry may be running.
func (ks *Keyspace) SetPauseHook(h PauseHook) { ks.admission.hook = h }

// AllowPauses lets the current command pause until EndCommand, if the transaction admits readers. The command must reach its data
// only by looking up or scanning keys.
func (tx *Tx) AllowPauses() {
	if tx.admitsReaders {
		tx.pause = pauseState{allowed: true, pointsLeft: tx.ks.admission.hook.pointsPerCheck()}
	}
}

func (h *PauseHook) pointsPerCheck() int {
	if h.Always {
		return 1
	}
	return pointsPerCheck
}

// pin records that the command may hold data of a slot.
func (tx *Tx) pin(slot uint16) {
	if tx.admitsReaders {
		if invariants.Enabled {
			invariants.Check(!tx.ks.admission.released, "a command looks up a key without the latch")
		}
		tx.ks.front.Pins().Add(slot)
	}
}

// unpinAll is called when the command holds no data. The last key stays pinned, because it is found again without a lookup.
func (tx *Tx) unpinAll() {
	if tx.admitsReaders {
		tx.ks.front.Pins().Clear()
		tx.pin(tx.lastFound.loc.Slot)
	}
}

// safePoint pauses the command if that is due.
func (tx *Tx) safePoint() {
	if tx.pause.allowed {
		tx.pause.pointsLeft--
		if tx.pause.pointsLeft <= 0 {
			tx.pauseIfDue()
		}
	}
}

func (tx *Tx) pauseIfDue() {
	p, a := &tx.pause, &tx.ks.admission
	p.pointsLeft = a.hook.pointsPerCheck()
	a.commands += pointsPerCheck / pointsPerCommand
	if tx.ks.fills.clock == nil || a.hook.Always || p.hasWaited || tx.ks.latchTime() >= pauseInterval {
		tx.beginPause()
		tx.ks.yieldCPU()
		tx.endPause()
	}
}

// beginPause releases the latch if the command may pause. Until endPause, the command must not access the front.
func (tx *Tx) beginPause() {
	if !tx.pause.allowed {
		return
	}
	ks := tx.ks
	if !ks.InLongEntry() {
		cpus.WakeMonitor()
	}
	ks.longScripts.Polls.Add(1) // tells the watchdog that the entry is progressing
	ks.front.Pins().SetInForce(true)
	if last := &tx.lastFound.loc; invariants.Enabled && last.Space != nil {
		invariants.Check(ks.front.Pins().Protects(last.Slot), "a command pauses, and its last key is not pinned")
	}
	ks.releaseLatch()
}

func (tx *Tx) endPause() {
	if !tx.pause.allowed {
		return
	}
	ks := tx.ks
	if paused := ks.admission.hook.Paused; paused != nil {
		paused(ks.evictDuringPause)
	}
	ks.retakeLatch()
	tx.pause.hasWaited = false
}

// Compute calls work, which processes about the given number of bytes, and admits readers during it if that is long. work may read the
// slices that the transaction has returned, and write the reply. It must not use the transaction or its collections.
func (tx *Tx) Compute(bytes int, work func()) {
	if bytes >= minUnlatchedWork {
		tx.beginPause()
		defer tx.endPause() // a script's limit may unwind work
	}
	work()
}

// scratchPauser implements scratch.Pauser.
type scratchPauser Tx

func (p *scratchPauser) SafePoint() { (*Tx)(p).safePoint() }

func (p *scratchPauser) Pause() { (*Tx)(p).beginPause() }

func (p *scratchPauser) Resume() { (*Tx)(p).endPause() }

// readBatch calls read, which reads the given number of records from the store, and counts the wait.
func (tx *Tx) readBatch(records int, read func()) {
	defer tx.noteWait(tx.ks.fills.now())
	if records >= minUnlatchedReads {
		tx.beginPause()
		defer tx.endPause()
	}
	read()
}

// evictDuringPause is the evict of PauseHook.Paused.
func (ks *Keyspace) evictDuringPause() {
	ks.mu.lockDuringEntry()
	defer ks.publishAndUnlock()
	for ks.front.Evict(math.MaxInt64, evictStep, func(uint32) uint32 { return 0 }) > 0 {
	}
}
