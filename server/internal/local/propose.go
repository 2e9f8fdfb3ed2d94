package local

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/raftfsm"
)

// BackgroundLoop is the pseudo event loop ID in the origin of entries that background work proposes.
const BackgroundLoop = 1 << 16

// ProposeAndWait proposes a batch on behalf of background work and waits for its outcome. It waits even if ctx ends,
// and then also returns the context's error.
func (sh *Shard) ProposeAndWait(ctx context.Context, b *engine.Batch) error {
	done := make(chan error, 1)
	sh.Group.Propose(&raftfsm.Proposal{Batch: b, Loop: BackgroundLoop, Done: func(_ *raftfsm.Proposal, err error) { done <- err }})
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return errors.Join(<-done, ctx.Err())
	}
}

// AdmitsBackgroundWrites reports whether work that changes keys on the node's own initiative, such as expiry and eviction,
// may do so now. It is the one place for a rule that applies to all such work.
func (sh *Shard) AdmitsBackgroundWrites() bool { return sh.Group.CanRead() && !sh.WritesPaused() }

// ErrNotAdmitted reports that a batch was not proposed, because AdmitsBackgroundWrites is false.
var ErrNotAdmitted = errors.New("the shard admits no background writes")

// ProposeInBackground is ProposeAndWait for work that is subject to AdmitsBackgroundWrites.
func (sh *Shard) ProposeInBackground(ctx context.Context, b *engine.Batch) error {
	if !sh.AdmitsBackgroundWrites() {
		return ErrNotAdmitted
	}
	return sh.ProposeAndWait(ctx, b)
}

// RemovedKeys counts keys that the server has deleted by itself, by database.
type RemovedKeys [keyspace.Databases]atomic.Int64

// Reset sets all counts to zero.
func (r *RemovedKeys) Reset() {
	for db := range r {
		r[db].Store(0)
	}
}

// RemovedKeyCounter receives the replies of a batch, and sums the numbers of keys that its commands removed.
type RemovedKeyCounter struct {
	Keys       int64
	Databases  []int // of each command; nil if ByDatabase is nil
	ByDatabase *RemovedKeys
	before     int64 // the value of Keys before the current command
}

// Begin implements engine.Replies.
func (c *RemovedKeyCounter) Begin(int) reply.Writer {
	c.before = c.Keys
	return intSummer{reply.Discard, &c.Keys}
}

// End implements engine.Replies.
func (c *RemovedKeyCounter) End(i int) {
	if c.ByDatabase != nil {
		c.ByDatabase[c.Databases[i]].Add(c.Keys - c.before)
	}
}

// intSummer is a reply.Writer that adds integer replies to a total.
type intSummer struct {
	reply.Writer
	to *int64
}

// Int implements reply.Writer.
func (s intSummer) Int(n int64) { *s.to += n }
