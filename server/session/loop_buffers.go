package session

import (
	"slices"
	"unsafe"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/server/internal/limits/governor"
)

const (
	maxFreeBatchBytes = 16 << 20 // for the batches that a loop keeps for reuse, if its share is not reduced
	idleBufferTicks   = 10       // a batch that is not used for this many ticks is released
	maxIdleOutput     = 64 << 10 // a larger reply buffer is released at the same interval

	// callBytes is the memory of a call in a batch besides its data, with three arguments.
	callBytes = int(unsafe.Sizeof(pendingReply{}) + unsafe.Sizeof(engine.Call{}) + 4*unsafe.Sizeof([]byte{}))
)

// loopBuffers holds a loop's reusable batches, and its share of the memory that all loops have for batches.
type loopBuffers struct {
	share struct{ batchBytes, batchCalls, freeBytes, growth int }

	freeBatches   []*batch // the most recently used is last
	freeBytes     int      // sum of their footprints
	unusedBatches int      // this many at the start of freeBatches were not used since the last release
	bufferTicks   int
}

// updateShare derives the loop's limits from maxmemory and the number of loops.
func (l *Loop) updateShare() {
	loops, maxmemory := len(l.host.Net.Loops()), l.host.Config.Load().MemoryBudget()
	l.share.batchBytes = governor.LoopShare(maxBatchBytes, loops, maxmemory)
	l.share.batchCalls = governor.LoopShare(maxBatchCalls, loops, maxmemory)
	l.share.freeBytes = governor.LoopShare(maxFreeBatchBytes, loops, maxmemory)
	l.share.growth = governor.LoopShare(minGrowthAllowance, loops, maxmemory)
}

// acquireBatch returns an empty batch for a shard, reusing a free one if possible.
func (l *Loop) acquireBatch(ls *loopShard) (b *batch) {
	if last := len(l.freeBatches) - 1; last >= 0 {
		b, l.freeBatches[last] = l.freeBatches[last], nil
		l.freeBatches, l.unusedBatches = l.freeBatches[:last], min(l.unusedBatches, last)
		l.freeBytes -= b.footprint()
	} else {
		b = newBatch(l)
	}
	b.owner = ls
	return b
}

// releaseBatch clears a batch, and keeps it for reuse if it fits into the loop's share.
func (l *Loop) releaseBatch(b *batch) {
	b.peakSize = max(b.peakSize, min(b.commands.Size(), maxRetainedBuffer))
	b.reset()
	if total := l.freeBytes + b.footprint(); total <= l.share.freeBytes {
		l.freeBatches, l.freeBytes = append(l.freeBatches, b), total
	}
}

// footprint estimates the memory that an empty batch retains.
func (b *batch) footprint() int { return b.peakSize + cap(b.pending)*callBytes + cap(b.out.Buf) }

// releaseIdleBuffers is called on each tick.
func (l *Loop) releaseIdleBuffers() {
	if l.bufferTicks++; l.bufferTicks%idleBufferTicks != 0 {
		return
	}
	l.updateShare()
	for _, b := range l.freeBatches[:l.unusedBatches] {
		l.freeBytes -= b.footprint()
	}
	l.freeBatches = slices.Delete(l.freeBatches, 0, l.unusedBatches)
	l.unusedBatches = len(l.freeBatches)
	if cap(l.out.Buf) > maxIdleOutput {
		l.out.Buf = nil
		l.out.Reset()
	}
}
