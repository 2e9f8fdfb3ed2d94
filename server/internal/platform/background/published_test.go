package background

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestPublished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Published[int64]
		var collections atomic.Int64
		var busy atomic.Bool
		p.Init(func() int64 {
			time.Sleep(time.Second)
			return collections.Add(1)
		}, busy.Load)
		check := func(name string, want int64, wantWait time.Duration) {
			t.Helper()
			begun := time.Now()
			if got := p.Get(); got != want || time.Since(begun) != wantWait {
				t.Errorf("%s: got %d after %v, want %d after %v", name, got, time.Since(begun), want, wantWait)
			}
		}
		check("a slow collection of an idle source", 1, time.Second)
		busy.Store(true)
		check("the first reader of a busy source", 1, maxCollectWait)
		check("a later reader", 1, 0)
		busy.Store(false)
		check("a collection that began before the call is repeated", 3, 2*time.Second-maxCollectWait)
		p.Refresh()
		p.Close()
		check("a reader after Close", 4, 0)
	})
}
