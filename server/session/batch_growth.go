package session

import (
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/script"
)

// A short command (COPY, SETRANGE, a script) can add a lot of memory, and maxmemory is checked only between log
// entries. Each loop therefore sums the estimated growth of its unfinished batches. If the sum could exceed the free
// memory, the next growing command waits until those batches are applied, and is then rejected if memory is exhausted,
// as in redis-server. Later growing commands wait too; otherwise the batches might never drain.

const (
	minGrowthAllowance = 4 << 20  // bytes of growth that are always allowed, if the loop's share is not reduced
	newScriptGrowth    = 64 << 10 // estimate for a script's first run, once other scripts have been measured
	maxMeasuredScripts = 1024     // scripts whose growth a loop remembers
)

// scriptGrowth measures the memory that one script in a batch adds.
type scriptGrowth struct {
	script string // the script's hash, or "" for a function
	live   int64  // live bytes before the call; after the call, the bytes added
}

// estimateGrowth returns how many bytes a write may add to memory beyond its arguments.
func (ls *loopShard) estimateGrowth(w *write) (total int64) {
	if w.exec == nil {
		return ls.commandGrowth(w.desc, w.db, w.args, w.program)
	}
	for i := range w.exec.steps {
		q := &w.exec.steps[i]
		total = min(total+ls.commandGrowth(q.Entry.Descriptor, q.db, q.Args, nil), command.UnknownGrowth)
	}
	return total
}

// commandGrowth is estimateGrowth for one command.
func (ls *loopShard) commandGrowth(desc *command.Command, db int, args [][]byte, p *script.Program) int64 {
	switch desc.Grows {
	case command.GrowsByArgs:
		return 0
	case command.GrowsByScript:
		grown := ls.loop.growthByScript
		if n, known := grown[hashOf(p)]; known {
			return n
		}
		if len(grown) > 0 {
			return newScriptGrowth
		}
		return command.UnknownGrowth
	}
	return ls.reader.Growth(desc, db, args)
}

// hashOf returns the hash of a script, or "" if p is nil.
func hashOf(p *script.Program) string {
	if p == nil {
		return ""
	}
	return p.Hash
}

// admitGrowth reports whether a command that may add n bytes can join the unfinished batches. The first growing command
// is always admitted. After a refusal, all growing commands are refused until a batch completes.
func (ls *loopShard) admitGrowth(n int64) bool {
	if n == 0 {
		return true
	}
	if !ls.growthStalled && ls.reservedGrowth > 0 {
		ls.growthStalled = ls.reservedGrowth+n > max(ls.shard.Engine.Keys().Room()/int64(len(ls.loop.host.loops)), int64(ls.loop.share.growth))
	}
	return !ls.growthStalled
}

// measureScriptGrowth samples the live memory before or after a script.
func (b *batch) measureScriptGrowth(n *pendingReply, after bool) {
	s, live := &b.scriptGrowths[n.growthIndex-1], b.owner.shard.Engine.Keys().Live()
	if after {
		live = max(live-s.live, 0)
	}
	s.live = live
}

// releasePermits releases the permits of a completed batch and updates the estimates for its scripts.
func (ls *loopShard) releasePermits(b *batch) {
	ls.reservedGrowth -= b.reservedGrowth
	ls.loop.permits -= b.permits
	b.reservedGrowth, b.permits = 0, 0
	grown := ls.loop.growthByScript
	for _, s := range b.scriptGrowths {
		if b.err == nil {
			if _, known := grown[s.script]; !known && len(grown) >= maxMeasuredScripts {
				clear(grown)
			}
			grown[s.script] = max(s.live, grown[s.script]-grown[s.script]/8)
		}
	}
	clear(b.scriptGrowths)
	b.scriptGrowths = b.scriptGrowths[:0]
}
