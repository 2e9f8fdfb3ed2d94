package session

import "testing"

func TestFreeBatchesAreLimitedAndReleased(t *testing.T) {
	ts := start(t, "io-threads 8")
	l := ts.host.loops[0]
	use := func(batches int) {
		var used []*batch
		for range batches {
			b := l.acquireBatch(nil)
			b.out.Buf = make([]byte, maxRetainedBuffer/2)
			used = append(used, b)
		}
		for _, b := range used {
			l.releaseBatch(b)
		}
	}
	want := func(when string, batches int) {
		if len(l.freeBatches) != batches || l.freeBytes != batches*maxRetainedBuffer/2 {
			t.Errorf("%s: %d free batches of %d bytes, want %d batches", when, len(l.freeBatches), l.freeBytes, batches)
		}
	}
	ts.onLoop(func() {
		use(20)
		want("after a burst", 4) // eight loops share the budget of two
		for _, load := range []int{2, 0} {
			for range 2 * idleBufferTicks {
				use(load)
				l.releaseIdleBuffers()
			}
			want("under a lower load", load)
		}
	})
}
