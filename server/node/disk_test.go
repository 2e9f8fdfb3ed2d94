package node

import (
	"testing"
	"time"

	"github.com/larder-db/larder/aof"
)

func TestIdleLogShrinksOnce(t *testing.T) {
	const segment = 64 << 20
	a := logActivity{}
	log := aof.Stats{Written: 400 << 20, Bytes: 6 * segment}
	if a.isIdle(time.Minute, log.Written) || a.isIdle(time.Minute+idleLogTime/2, log.Written) {
		t.Error("the log is idle right after writes")
	}
	if !a.isIdle(time.Minute+idleLogTime, log.Written+100) || !a.shouldShrink(log, segment) {
		t.Error("a large log with a trickle of writes is not shrunk")
	}
	a.shrunkAt = log.Written
	if a.shouldShrink(log, segment) {
		t.Error("a log that could not be shrunk is shrunk again without further writes")
	}
	if a.shouldShrink(aof.Stats{Written: 2 * log.Written, Bytes: segment + smallSegment}, segment) {
		t.Error("a log of the size of a new one is shrunk")
	}
}
