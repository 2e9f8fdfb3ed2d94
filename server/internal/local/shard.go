// Package local is the part of a node's replicas that all its components share: the engine, the Raft group, and the
// rule that keeps them open. A component embeds a [Shard] in its own state for that replica, and keeps those in a [Set].
//
// A shard can close at any time. Access to its files must be bracketed by [Shard.Use] and [Shard.Unuse], as in a job
// or in [Set.Each].
package local

import (
	"context"
	"sync/atomic"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/search/replica"
	"github.com/larder-db/larder/server/internal/platform/background"
)

type usesLock struct{} // Shard.uses

var _ = lock.Order(usesLock{})

// Shard is a node's replica of one shard. Its fields do not change once it has opened.
type Shard struct {
	ID      uint32
	Engine  *engine.Engine
	Group   *raftfsm.Group
	Search  *replica.Replica // nil for the meta group
	RaftLog *aof.ShardLog
	Ctx     context.Context   // cancelled when the shard starts to close
	Tasks   *background.Group // the node's, which owns the goroutines of jobs

	WritesPaused func() bool // by CLIENT PAUSE

	Summary   background.Published[Summary]
	lastApply atomic.Pointer[applyCall]

	uses struct {
		lock.RWMutex[usesLock]      // held shared by users of the shard, exclusive to close it
		closed                 bool // Use fails from now on
	}
}

// Use keeps the shard open until Unuse is called. It returns false if the shard is closing.
func (sh *Shard) Use() bool {
	if !sh.uses.TryRLock() {
		return false
	}
	if sh.uses.closed {
		sh.uses.RUnlock()
		return false
	}
	return true
}

// Unuse ends a successful Use.
func (sh *Shard) Unuse() { sh.uses.RUnlock() }

// EndUses waits for the shard's users and jobs, and admits no further ones.
func (sh *Shard) EndUses() {
	sh.Summary.Close()
	sh.uses.Lock()
	defer sh.uses.Unlock()
	sh.uses.closed = true
}

// Job is one kind of background work on one shard. It is true while that work runs.
type Job = atomic.Bool

// Start runs work on a new goroutine, unless the job is already running. Closing the shard cancels the context, and waits
// for work to return.
func (sh *Shard) Start(job *Job, work func(ctx context.Context)) {
	if !job.CompareAndSwap(false, true) {
		return
	}
	sh.Tasks.Go(func() {
		defer job.Store(false)
		if sh.Use() {
			defer sh.Unuse()
			work(sh.Ctx)
		}
	})
}

// KeyCount returns the number of keys in all databases.
func (sh *Shard) KeyCount() int64 { return keyCount(new(sh.Engine.Keys().Stats())) }
