package session

import (
	"container/heap"
	"math/rand/v2"
	"testing"
	"time"
)

// The heap returns deadlines in order after random insertions and removals.
func TestDeadlinesAreInOrder(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	l, now := &Loop{}, time.Now()
	var waiting []*session
	for range 2000 {
		if n := len(waiting); n > 0 && random.IntN(3) == 0 {
			i := random.IntN(n)
			waiting[i].unblock()
			waiting = append(waiting[:i], waiting[i+1:]...)
			continue
		}
		s := &session{loop: l}
		s.waits.until = now.Add(time.Duration(random.IntN(1000)))
		heap.Push(&l.deadlines, s)
		waiting = append(waiting, s)
	}
	last := now
	for len(l.deadlines) > 0 {
		s := l.deadlines[0].session
		if s.waits.until.Before(last) {
			t.Fatalf("deadline %v came after the later deadline %v", s.waits.until, last)
		}
		last = s.waits.until
		s.unblock()
		waiting = waiting[1:]
	}
	if len(waiting) > 0 {
		t.Errorf("%d sessions are missing from the heap", len(waiting))
	}
}
