package engine

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/keyspace"
)

// replayWork measures the work of Apply that a replay would have to repeat.
type replayWork struct {
	commands, bytes int64
	eager, hinted   int64 // the commands of entries that a restart cannot defer, or only with a hint
}

// workCounter is a replayWork that can be read while it is updated.
type workCounter struct {
	commands, bytes atomic.Int64
	eager, hinted   atomic.Int64
}

func (c *workCounter) load() replayWork {
	return replayWork{c.commands.Load(), c.bytes.Load(), c.eager.Load(), c.hinted.Load()}
}

func (c *workCounter) store(w replayWork) {
	c.commands.Store(w.commands)
	c.bytes.Store(w.bytes)
	c.eager.Store(w.eager)
	c.hinted.Store(w.hinted)
}

// Estimated costs of a replay on a two-core machine: per command, per byte of an entry, per key of a cold slot that is loaded
// whole, and per cold key that is loaded individually. The last two apply if the disk takes no time.
const (
	commandCost = 600 * time.Nanosecond
	byteCost    = time.Nanosecond
	slotKeyCost = 450 * time.Nanosecond
	coldKeyCost = 4 * time.Microsecond
)

// ApplyCost estimates how long Apply takes for the given number of commands, with the given total size.
func ApplyCost(commands, bytes int) time.Duration {
	return time.Duration(commands)*commandCost + time.Duration(bytes)*byteCost
}

// ReplayCost estimates how long it would take to apply all entries after the last checkpoint. commands is the execution
// time alone. all includes loading the keys that the commands access, which are all cold after a restart.
func (e *Engine) ReplayCost() (commands, all time.Duration) {
	done, saved := e.done.load(), e.saved.load()
	n := done.commands - saved.commands
	commands = ApplyCost(int(n), int(done.bytes-saved.bytes))
	touched, keys := min(n, front.Slots), e.keys.Stored()
	cold := time.Duration(n) * coldKeyCost
	if keys/front.Slots < keyspace.SlotFill {
		cold = min(cold, time.Duration(touched)*time.Duration(keys)*slotKeyCost/front.Slots)
	}
	if keys == 0 {
		cold = 0
	}
	return commands, commands + max(cold, e.keys.ReloadTime())
}

// Estimated costs of adding an entry to the backlog, per command and per byte.
const (
	deferredCommandCost = 100 * time.Nanosecond
	deferredByteCost    = 4 * time.Nanosecond
)

// unhintedCommands is about the number of commands that a busy shard has logged after its last saved hint.
const unhintedCommands = 1000

// RestartCost estimates the part of ReplayCost for which a restart would delay its first reply. defers states whether it would call
// PutOff, and no field has a TTL. It needs no lock.
func (e *Engine) RestartCost(defers bool) time.Duration {
	_, all := e.ReplayCost()
	done, saved := e.done.load(), e.saved.load()
	n := done.commands - saved.commands
	if !defers || n <= 0 || e.keys.HasIndexesOrFeeds() {
		return all
	}
	eager := min(done.eager-saved.eager+min(done.hinted-saved.hinted, unhintedCommands), n)
	if size, limit := done.bytes-saved.bytes+n*commandOverhead, e.backlogLimit(); size > limit {
		eager = max(eager, n-int64(float64(n)*float64(limit)/float64(size)))
	}
	settled := float64(float64(n-eager) * min(float64(eager)/front.Slots, 1)) // an eager command needs the backlog of its slot
	share := (float64(eager) + settled) / float64(n)
	reading := time.Duration(n)*deferredCommandCost + time.Duration(done.bytes-saved.bytes)*deferredByteCost
	return reading + time.Duration(share*float64(all))
}
