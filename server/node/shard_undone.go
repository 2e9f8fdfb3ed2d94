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
// the shard at that, so calls with the same database, keys and arguments are refused for a while. Other calls of the script may belong
// to other applications or customers, and are never refused. Each replica keeps the record, so that it survives a failover.

const (
	// A call is refused for refusalFactor times as long as it took to undo, within these bounds. A stop after that doubles the time.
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

// refusedScript is the record of a call's last stop.
type refusedScript struct {
	keyspace.StoppedScript
	loggedUpTo    uint64 // the last index of the log at that time; the refusal could not hold back the calls up to it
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
	lastIndex, _ := sh.raftLog.LastIndex() // after an error, only the time tells which calls were logged already
	for _, s := range undone {
		stop := scriptStop{StoppedScript: s, index: index, lastIndex: lastIndex, now: process.Uptime()}
		list = recordStop(list, stop, sh.Node.config.Load())
	}
	sh.scripts.refused.Store(&list)
}

// scriptStop is a stopped call with the state of the shard after its entry.
type scriptStop struct {
	keyspace.StoppedScript
	index, lastIndex uint64 // of its entry, and of the log
	now              time.Duration
}

// recordStop adds a stopped call to a list, which it may modify.
func recordStop(list []refusedScript, s scriptStop, v *config.Values) []refusedScript {
	list = slices.DeleteFunc(list, func(r refusedScript) bool { return r.isForgotten(s.now, v) })
	period := max(refusalFactor*s.Cost, minRefusal)
	if i := slices.IndexFunc(list, func(r refusedScript) bool { return r.ScriptCall == s.ScriptCall }); i >= 0 {
		old := &list[i]
		period = max(period, old.period)
		if wasSentAfterRefusal := s.index > old.loggedUpTo && s.now >= old.until; wasSentAfterRefusal {
			period = max(period, 2*old.period)
		}
		list = slices.Delete(list, i, i+1)
	}
	period = min(period, maxRefusal)
	return append(list[max(len(list)+1-maxRefusedScripts, 0):], refusedScript{
		StoppedScript: s.StoppedScript,
		loggedUpTo:    s.lastIndex,
		period:        period,
		until:         s.now + period,
		steps:         v.ScriptMaxSteps,
		memory:        v.ScriptMaxMemory,
	})
}

// MayRefuseScripts reports whether ScriptRefusal may return more than 0.
func (sh *Shard) MayRefuseScripts() bool { return sh.scripts.refused.Load() != nil }

// ScriptRefusal returns for how much longer a call is refused, or 0.
func (sh *Shard) ScriptRefusal(call keyspace.ScriptCall) time.Duration {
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
		if now < r.until && r.ScriptCall == call {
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
	if sh.Group.State() != raft.Leader {
		return false
	}
	sh.scripts.killed.Store(s)
	return true
}
