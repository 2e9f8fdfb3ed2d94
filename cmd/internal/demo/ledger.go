package demo

import (
	"math/bits"
	"slices"
	"time"

	"github.com/larder-db/larder/internal/lock"
)

// jobSet is a set of job numbers, in the layout of a Redis bitmap.
type jobSet []byte

func (s *jobSet) add(job int) {
	for len(*s) <= job/8 {
		*s = append(*s, 0)
	}
	(*s)[job/8] |= 0x80 >> (job % 8)
}

// countMissingFrom returns the number of jobs in s that other lacks.
func (s jobSet) countMissingFrom(other jobSet) (n int) {
	for i, b := range s {
		if i < len(other) {
			b &^= other[i]
		}
		n += bits.OnesCount8(b)
	}
	return n
}

// ledger records the jobs that the cluster has acknowledged, and the longest time between two of them. It takes one bit per job,
// and is safe for concurrent use.
type ledger struct {
	mu     lock.Leaf
	jobs   jobSet
	total  int
	lastAt time.Time
	pause  time.Duration
}

func (l *ledger) acknowledge(job int, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.total > 0 {
		l.pause = max(l.pause, now.Sub(l.lastAt))
	}
	l.jobs.add(job)
	l.total++
	l.lastAt = now
}

func (l *ledger) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.total
}

func (l *ledger) snapshot() jobSet {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.jobs)
}

func (l *ledger) resetPause() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pause = 0
}

func (l *ledger) longestPause() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.pause
}
