package node

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/server/internal/limits/writepace"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/internal/work"
)

// This file connects the node to package work, and adapts tasks to the hooks of the packages below the server.

// workPacer is the state that paces a node's background work.
type workPacer struct {
	cpu     *work.Scheduler
	disk    writepace.Pacer
	urgency urgency

	requestedCheckpoints atomic.Int32 // callers that wait for checkpoints
	viewUrgency          func() work.Urgency
}

func (n *Node) initPacer() {
	n.pacer.cpu = work.NewScheduler(workHost{n})
	n.pacer.viewUrgency = func() work.Urgency { return work.Critical.If(n.memory.Views.IsFilling()) }
}

// workHost implements work.Node, which documents its methods.
type workHost struct{ node *Node }

func (h workHost) Uptime() time.Duration   { return process.Uptime() }
func (h workHost) IsMoving() bool          { return h.node.Moving.Load() }
func (h workHost) WritesAwaitUpkeep() bool { return h.node.upkeepIsUrgent() }

func (h workHost) OperatorAwaitsUpkeep() bool {
	return h.node.pacer.requestedCheckpoints.Load() > 0 || h.node.Compacting()
}

// Scheduler returns the scheduler of the node's background work.
func (n *Node) Scheduler() *work.Scheduler { return n.pacer.cpu }

// NewViewTask returns a task that reads from a view. It hurries when the old versions of views take much memory.
func (n *Node) NewViewTask(kind work.Kind) *work.Task {
	return n.pacer.cpu.NewTask(kind, n.pacer.viewUrgency)
}

// NewReadTask returns the task of a command that runs on a worker.
func (n *Node) NewReadTask(desc *command.Command) *work.Task {
	if desc == scanCommand || desc == keysCommand {
		return n.NewViewTask(work.Scan)
	}
	return n.NewViewTask(work.LongRead)
}

// NewWitnessStep returns the step function of a witness's read. It never sleeps, because a failover waits only briefly for the reply.
func (n *Node) NewWitnessStep(desc *command.Command) func() {
	task := n.NewReadTask(desc)
	return func() { task.StepWith(0, work.Urgent) }
}

var scanCommand, keysCommand = command.Lookup([]byte("SCAN")), command.Lookup([]byte("KEYS"))

// newTask returns a task that has no urgency of its own.
func (n *Node) newTask(kind work.Kind) *work.Task { return n.pacer.cpu.NewTask(kind, nil) }

// newMemoryTask returns a task that frees the shard's memory.
func (sh *Shard) newMemoryTask(kind work.Kind) *work.Task {
	return sh.Node.pacer.cpu.NewTask(kind, func() work.Urgency {
		return max(work.Critical.If(sh.throttle.shortOfMemory.Load()), work.Urgent.If(sh.needsMemory.Load()))
	})
}

// newStep returns the step function of a new task, for a package that knows when writes are waiting for it.
func (n *Node) newStep(kind work.Kind) func(bytes int, awaited bool) {
	task := n.newTask(kind)
	return func(bytes int, awaited bool) { task.StepWith(bytes, work.Critical.If(awaited)) }
}

// newSendStep is raftfsm.Options.NewSendStep.
func (n *Node) newSendStep(export bool) func(bytes int, urgent bool) {
	if export {
		return n.newStep(work.Backup)
	}
	return n.newStep(work.ReplicaCopy)
}

// storeSteps returns the step functions of a store.
func (n *Node) storeSteps(checkpoint *work.Task) store.Steps {
	return store.Steps{
		Checkpoint: checkpoint.StepBytes,
		Compaction: n.newTask(work.Compaction).StepBytes,
		Install:    n.newTask(work.ReplicaInstall).StepBytes,
		Repair:     n.newTask(work.Repair).StepBytes,
		Collection: n.newStep(work.ValueGC),
	}
}

// entryApplied is the shard's raftfsm.Options.OnApplied.
func (sh *Shard) entryApplied() {
	sh.Node.pacer.cpu.NoteEntry()
	sh.noteMemoryChange()
	sh.Waiters.Serve()
	if sh.Engine.HasUnsavedHints() {
		background.Signal(sh.replayHintsDue)
	}
}
