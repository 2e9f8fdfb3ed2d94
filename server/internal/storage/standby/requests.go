package standby

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/larder-db/larder/backup"
)

// A request to follow-from that gets no answer must not look like "nothing new". An overdue request appears in standby_last_error while it is still
// in flight, because I/O on an unreachable file system cannot be cancelled.

const (
	requestOverdue = 15 * time.Second // for listings and small objects
	requestTimeout = time.Minute      // cancels such a request
	logOverdue     = 2 * time.Minute  // for a log chunk; the round's timeout cancels the request
)

// watchRequest counts a request as overdue from the given delay until done is called.
func (s *Service) watchRequest(overdue time.Duration) (done func()) {
	timer := time.AfterFunc(overdue, func() {
		if s.overdueRequests.Add(1) == 1 {
			s.log.Warn("follow-from is unresponsive: reads return stale data", "waited", overdue)
		}
	})
	return func() {
		if !timer.Stop() {
			s.overdueRequests.Add(-1)
		}
	}
}

// watchedBucket wraps the source's bucket to add timeouts and to report overdue requests.
type watchedBucket struct {
	backup.Bucket
	service *Service
}

// beginShort starts watching a request that should take only a few round trips, and returns its context. The caller
// calls done afterwards.
func (b watchedBucket) beginShort(ctx context.Context) (_ context.Context, done func()) {
	ctx, cancel := context.WithTimeoutCause(ctx, requestTimeout, errSourceUnresponsive)
	unwatch := b.service.watchRequest(requestOverdue)
	return ctx, func() {
		if errors.Is(context.Cause(ctx), errSourceUnresponsive) { // keep the error visible during the retries
			b.service.recordFollowResult(b.service.sourceClusterID(), fmt.Errorf("%w within %s", errSourceUnresponsive, requestTimeout))
		}
		unwatch()
		cancel()
	}
}

// Get implements backup.Bucket.
func (b watchedBucket) Get(ctx context.Context, name string) ([]byte, error) {
	if strings.HasSuffix(name, ".log") {
		defer b.service.watchRequest(logOverdue)()
		return b.Bucket.Get(ctx, name)
	}
	ctx, done := b.beginShort(ctx)
	defer done()
	return b.Bucket.Get(ctx, name)
}

// List implements backup.Bucket.
func (b watchedBucket) List(ctx context.Context, prefix, after string) iter.Seq2[backup.Object, error] {
	return func(yield func(backup.Object, error) bool) {
		ctx, done := b.beginShort(ctx)
		defer done()
		b.Bucket.List(ctx, prefix, after)(yield)
	}
}
