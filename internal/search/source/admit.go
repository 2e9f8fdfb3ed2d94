package source

import (
	"time"

	"github.com/larder-db/larder/internal/search/budget"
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

// admit waits until the query with the budget b may read a document of the given size. Unless it fails, the caller must
// call release after the read. If b is nil, it does not wait.
func admit(size int64, b *budget.Budget) (release func(), err error) {
	if b == nil || size <= maxCopiedBytes {
		return func() {}, nil
	}
	reads := largeReads
	if size > hugeBytes {
		reads = hugeReads
	}
	var expired <-chan time.Time
	if deadline := b.Deadline(); !deadline.IsZero() {
		expired = time.After(time.Until(deadline))
	}
	select {
	case reads <- struct{}{}:
		if err := b.Check(); err != nil {
			<-reads
			return nil, err
		}
		return func() { <-reads }, nil
	case <-expired:
	case <-b.Cancelled():
	case <-b.Abandoned():
	}
	return nil, budget.ErrTimeout
}
