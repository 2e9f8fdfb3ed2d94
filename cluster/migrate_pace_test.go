package cluster

import (
	"testing"
	"time"
)

// TestMigrationPacerBacksOffUnderLoad checks that a migration pauses as long as each step took, and longer if the node is busy or the
// step was slower than the recent baseline.
func TestMigrationPacerBacksOffUnderLoad(t *testing.T) {
	const ms = time.Millisecond
	var p pacer
	expect := func(took time.Duration, busy bool, want time.Duration) {
		t.Helper()
		if got := p.delayAfter(took, busy); got != want {
			t.Errorf("after a step of %v (busy: %v): got delay %v, want %v", took, busy, got, want)
		}
	}
	expect(4*ms, false, 4*ms)
	expect(5*ms, false, 5*ms)
	expect(10*ms, false, 40*ms)
	expect(70*ms, false, maxPaceDelay)
	expect(4*ms, true, maxPaceDelay)
	expect(4*ms, false, 4*ms)
	for range 2 * baselineRiseDivisor { // a lasting slowdown raises the baseline
		p.delayAfter(10*ms, false)
	}
	expect(10*ms, false, 10*ms)
	expect(3*ms, false, 3*ms)
	expect(8*ms, false, 32*ms)
}
