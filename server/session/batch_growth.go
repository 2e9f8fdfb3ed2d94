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
	minGrowthAllowance = 4 << 20  // bytes of growth that are always allowed
	newScriptGrowth    = 64 << 10 // estimate for a script's first run, once other scripts have been measured
	maxMeasuredScripts = 1024     // scripts whose growth a loop remembers
)

// scriptGrowth measures the memory that one script in a batch adds.
type scriptGrowth struct {
	script string // the script's hash, or "" for a function
	live   int64  // live bytes before the call; after the call, the bytes added
}

// estimateGrowth returns how many bytes a write may add to memory beyond its arguments.
func (ls *loopShard) estimateGrowth(row *command.Command, db int, args [][]byte, p *script.Program) int64 {
	switch row.Grows {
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
	return ls.reader.Growth(row, db, args)
}

// hashOf returns the hash of a script, or "" if p is nil.
func hashOf(p *script.Program) string {
	if p == nil {
		return ""
	}
	return p.Hash
}

// estimateGrowth returns the estimated growth of all queued commands, in bytes.
func (m *transaction) estimateGrowth(ls *loopShard, db int) (total int64) {
	if m.flags&command.Write == 0 {
		return 0
	}
	for _, q := range m.queue {
		total = min(total+ls.estimateGrowth(q.entry.Row, db, q.args, nil), command.UnknownGrowth)
	}
	return total
}

// admitGrowth reports whether a command that may add n bytes can join the unfinished batches. The first growing command
// is always admitted. After a refusal, all growing commands are refused until a batch completes.
func (ls *loopShard) admitGrowth(n int64) bool {
	if n == 0 {
		return true
	}
	if !ls.growthStalled && ls.reservedGrowth > 0 {
		ls.growthStalled = ls.reservedGrowth+n > max(ls.shard.Engine.Keys().Room()/int64(len(ls.loop.host.loops)), minGrowthAllowance)
	}
	return !ls.growthStalled
}

// reserveGrowth accounts n bytes of growth for the call last added, and arranges to measure it if it is a script.
func (b *batch) reserveGrowth(n int64, row *command.Command, p *script.Program) {
	b.reservedGrowth += n
	b.owner.reservedGrowth += n
	if row.Grows == command.GrowsByScript {
		b.scriptGrowths = append(b.scriptGrowths, scriptGrowth{script: hashOf(p)})
		b.pending[len(b.pending)-1].growthIndex = int32(len(b.scriptGrowths))
	}
}

// measureScriptGrowth samples the live memory before or after call i, if that call is a script.
func (b *batch) measureScriptGrowth(i int, after bool) {
	at := b.pending[i].growthIndex
	if at == 0 {
		return
	}
	s, live := &b.scriptGrowths[at-1], b.owner.shard.Engine.Keys().Live()
	if after {
		live = max(live-s.live, 0)
	}
	s.live = live
}

// releaseGrowth releases the growth reserved by a completed batch and updates the estimates for its scripts.
func (ls *loopShard) releaseGrowth(b *batch) {
	ls.reservedGrowth -= b.reservedGrowth
	b.reservedGrowth = 0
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
