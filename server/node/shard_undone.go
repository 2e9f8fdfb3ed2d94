package node

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// Undoing a script replays the shard's log on every replica, and empties its memory. A client that repeats such a script must not keep
// the shard at that, so its calls are refused for a while: first those with the same keys, and after a second stop all. Each replica
// keeps the record, so that it survives a failover.

const (
	// A script is refused for refusalFactor times as long as it took to undo, within these bounds. Each further stop doubles the time.
	refusalFactor = 20
	minRefusal    = 10 * time.Second
	maxRefusal    = 10 * time.Minute
	// maxRefusedScripts limits the records of a shard.
	maxRefusedScripts = 64
)

// shardScripts is a shard's state for stopping scripts.
type shardScripts struct {
	undoneAt atomic.Uint64                       // the index of the last entry with an undone script
	refused  atomic.Pointer[[]refusedScript]     // oldest first; nil if there are none
	killed   atomic.Pointer[keyspace.LongScript] // see KillScript
}

// refusedScript is the record of a script's last stop.
type refusedScript struct {
	keyspace.StoppedScript
	repeated      bool // it has been stopped twice
	period, until time.Duration
	steps, memory int64 // the limits at that time
}

// isForgotten reports whether the record no longer counts, because it is old, or a limit has been raised.
func (r *refusedScript) isForgotten(now time.Duration, v *config.Values) bool {
	isRaised := func(old, limit int64) bool { return old != 0 && (limit == 0 || limit > old) }
	return now > r.until+maxRefusal || isRaised(r.steps, v.ScriptMaxSteps) || v.ScriptMaxMemory != r.memory
}

// noteUndoneScripts is called between entries.
func (sh *Shard) noteUndoneScripts() {
	progress := sh.Engine.Keys().LongScripts()
	undone := progress.TakeUndone()
	if len(undone) == 0 {
		return
	}
	index := sh.Engine.AppliedIndex()
	sh.scripts.undoneAt.Store(index)
	sh.Node.wakeCheckpointer()
	if index <= progress.ReportedUpTo.Load() { // it is being replayed
		return
	}
	var list []refusedScript
	if old := sh.scripts.refused.Load(); old != nil {
		list = slices.Clone(*old)
	}
	for _, s := range undone {
		list = recordStop(list, s, process.Uptime(), sh.Node.config.Load())
	}
	sh.scripts.refused.Store(&list)
}

// recordStop adds a stopped script to a list, which it may modify.
func recordStop(list []refusedScript, s keyspace.StoppedScript, now time.Duration, v *config.Values) []refusedScript {
	list = slices.DeleteFunc(list, func(r refusedScript) bool { return r.isForgotten(now, v) })
	r := refusedScript{StoppedScript: s, period: max(refusalFactor*s.Cost, minRefusal), steps: v.ScriptMaxSteps, memory: v.ScriptMaxMemory}
	if i := slices.IndexFunc(list, func(old refusedScript) bool { return old.Function == s.Function && old.Name == s.Name }); i >= 0 {
		r.repeated, r.period = true, max(r.period, 2*list[i].period)
		list = slices.Delete(list, i, i+1)
	}
	r.period = min(r.period, maxRefusal)
	r.until = now + r.period
	return append(list[max(len(list)+1-maxRefusedScripts, 0):], r)
}

// ScriptRefusal returns for how much longer a request is refused, or 0. calls reports whether the request calls a script, with its
// keys unless anyKeys is set.
func (sh *Shard) ScriptRefusal(calls func(s *keyspace.StoppedScript, anyKeys bool) bool) time.Duration {
	list := sh.scripts.refused.Load()
	if list == nil {
		return 0
	}
	now, v, anyCounts := process.Uptime(), sh.Node.config.Load(), false
	for i := range *list {
		r := &(*list)[i]
		if r.isForgotten(now, v) {
			continue
		}
		anyCounts = true
		if now < r.until && calls(&r.StoppedScript, r.repeated) {
			return r.until - now
		}
	}
	if !anyCounts {
		sh.scripts.refused.CompareAndSwap(list, nil)
	}
	return 0
}

// KillScript makes the shard's leader stop a running script at its next chance. It reports whether this replica can do that without
// leaving the script's writes.
func (sh *Shard) KillScript(s *keyspace.LongScript) bool {
	if !sh.Node.Supports(keyspace.UndoLevel) || sh.Group.State() != raft.Leader {
		return false
	}
	sh.scripts.killed.Store(s)
	return true
}
