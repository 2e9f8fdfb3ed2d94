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
