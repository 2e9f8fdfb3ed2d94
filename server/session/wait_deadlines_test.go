package session

import (
	"container/heap"
	"math/rand/v2"
	"testing"
	"time"
)

// TestDeadlinesAreInOrder adds and removes waits at random.
func TestDeadlinesAreInOrder(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	l, now := &Loop{}, time.Now()
	var there []*session
	for range 2000 {
		if n := len(there); n > 0 && random.IntN(3) == 0 {
			i := random.IntN(n)
			there[i].unblock()
			there = append(there[:i], there[i+1:]...)
			continue
		}
		s := &session{loop: l}
		s.waits.until = now.Add(time.Duration(random.IntN(1000)))
		heap.Push(&l.deadlines, s)
		there = append(there, s)
	}
	last := now
	for len(l.deadlines) > 0 {
		s := l.deadlines[0].session
		if s.waits.until.Before(last) {
			t.Fatal("one that comes later was first")
		}
		last = s.waits.until
		s.unblock()
		there = there[1:]
	}
	if len(there) > 0 {
		t.Errorf("%d were lost", len(there))
	}
}
