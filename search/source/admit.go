package source

import (
	"time"

	"github.com/larder-db/larder/search/budget"
)

// Reading a large document copies it, or its fields, for a short time. These copies are not charged to the query, which
// could then never read a document as large as its memory. Instead, the queries of a process take turns: one reads a
// document above hugeBytes, and maxLargeReads read those between maxCopiedBytes and hugeBytes.
const (
	hugeBytes     = 1 << 20
	maxLargeReads = 8
)

var (
	largeReads = make(chan struct{}, maxLargeReads)
	hugeReads  = make(chan struct{}, 1)
)

// turn is a query's permission to read a large document. The caller must release it.
type turn struct {
	budget *budget.Budget // nil for the indexer, which needs no turn
	held   chan struct{}  // largeReads, hugeReads or nil
}

// needs returns the semaphore that the query must acquire to read a document of the given size, or nil if it may read.
func (t *turn) needs(size int64) chan struct{} {
	switch {
	case t.budget == nil || size <= maxCopiedBytes || t.held == hugeReads:
		return nil
	case size > hugeBytes:
		return hugeReads
	case t.held == nil:
		return largeReads
	}
	return nil
}

// tryAcquire reports whether the query may read a document of the given size without waiting.
func (t *turn) tryAcquire(size int64) bool {
	reads := t.needs(size)
	if reads == nil {
		return true
	}
	t.release()
	select {
	case reads <- struct{}{}:
		t.held = reads
		return true
	default:
		return false
	}
}

// acquire waits until the query may read a document of the given size.
func (t *turn) acquire(size int64) error {
	reads := t.needs(size)
	if reads == nil {
		return nil
	}
	t.release()
	var expired <-chan time.Time
	if deadline := t.budget.Deadline(); !deadline.IsZero() {
		expired = time.After(time.Until(deadline))
	}
	select {
	case reads <- struct{}{}:
		t.held = reads
		return t.budget.Check()
	case <-expired:
	case <-t.budget.Cancelled():
	case <-t.budget.Abandoned():
	}
	return budget.ErrTimeout
}

func (t *turn) release() {
	if t.held != nil {
		<-t.held
		t.held = nil
	}
}
