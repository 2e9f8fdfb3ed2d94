package node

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
	standbyOverdue        = 15 * time.Second // for listings and small objects
	standbyRequestTimeout = time.Minute      // likewise
	standbyLogOverdue     = 2 * time.Minute  // for a log chunk; the round's timeout cancels the request
)

// watchRequest reports a request as overdue after a while, until the returned function is called.
func (n *Node) watchRequest(overdue time.Duration) (done func()) {
	timer := time.AfterFunc(overdue, func() {
		if n.standby.overdueRequests.Add(1) == 1 {
			n.log.Warn("follow-from does not answer: reads return an older state", "waited", overdue)
		}
	})
	return func() {
		if !timer.Stop() {
			n.standby.overdueRequests.Add(-1)
		}
	}
}

// watchedBucket watches the requests of a standby cluster.
type watchedBucket struct {
	backup.Bucket
	node *Node
}

// beginShort starts a request that should take no longer than a round trip or a few.
func (b watchedBucket) beginShort(ctx context.Context) (_ context.Context, done func()) {
	ctx, cancel := context.WithTimeoutCause(ctx, standbyRequestTimeout, errPlaceSilent)
	unwatch := b.node.watchRequest(standbyOverdue)
	return ctx, func() {
		if errors.Is(context.Cause(ctx), errPlaceSilent) { // keep the error visible during the retries
			b.node.noteFollowed(b.node.source(), fmt.Errorf("%w within %s", errPlaceSilent, standbyRequestTimeout))
		}
		unwatch()
		cancel()
	}
}

// Get implements backup.Bucket.
func (b watchedBucket) Get(ctx context.Context, name string) ([]byte, error) {
	if strings.HasSuffix(name, ".log") {
		defer b.node.watchRequest(standbyLogOverdue)()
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
