package node

import (
	"context"
	"time"

	"github.com/larder-db/larder/internal/backoff"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// The test that embeds a node can skip time (Options.Embedded). Clients observe that, but Raft and the other timers
// between nodes do not.

// Now returns the wall-clock time that clients observe.
func (n *Node) Now() time.Time { return n.options.Embedded.Now() }

// leaseClock is the monotonic clock of CACHE.FETCH leases.
func (n *Node) leaseClock() time.Duration { return process.Uptime() + n.options.Embedded.Skipped() }

// completeSearches consecutive searches without a result prove that no key had expired when the first one ended. The
// second may only finish a pass over the front.
const completeSearches = 3

// CatchUpWithClock returns when the shards that this node leads have deleted the keys that skipped time has expired,
// unless expiry is suspended.
func (n *Node) CatchUpWithClock(ctx context.Context) error {
	n.Each(func(sh *Shard) {
		sh.Engine.Keys().SetRecencyClock(uint32(n.Now().Unix()))
		sh.Leases.ClockJumped()
		sh.expiry.emptySearches.Store(0)
	})
	for {
		pending := false
		n.Each(func(sh *Shard) {
			pending = pending || sh.Group.CanRead() && !sh.KeepsDue() && sh.expiry.emptySearches.Load() < completeSearches
		})
		if !pending || n.expirySuspended() {
			return nil
		}
		background.Signal(n.Expiry.searchNow)
		if err := backoff.Sleep(ctx, 50*time.Microsecond); err != nil {
			return err
		}
	}
}
