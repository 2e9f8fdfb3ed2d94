package node

import (
	"slices"

	"github.com/larder-db/larder/lock"
)

// writeTurns admits the event loops that wait for a shard's rate limit in order of arrival. They are woken together, so
// the fastest one would otherwise take the whole rate.
type writeTurns struct {
	mu struct {
		lock.Leaf
		loops []int // each at most once
	}
}

// take reports whether a loop may propose a batch now, and otherwise queues the loop. available reports whether the limit
// admits a batch. overdue reports that it has done so for a while: the first loop is then busy or has no batch any more,
// and loses its turn.
func (t *writeTurns) take(loop int, available, overdue bool) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	i := slices.Index(t.mu.loops, loop)
	if i < 0 {
		i, t.mu.loops = len(t.mu.loops), append(t.mu.loops, loop)
	}
	if !available || i > 0 && !overdue {
		return false
	}
	if t.mu.loops = slices.Delete(t.mu.loops, i, i+1); i > 0 {
		t.mu.loops = slices.Delete(t.mu.loops, 0, 1)
	}
	return true
}
