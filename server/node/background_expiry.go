package node

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/tick"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/internal/work"
)

const (
	expireBatchKeys    = 1000                 // keys per search, and at most per proposal
	expireKeyWork      = 2 * time.Microsecond // of Apply
	expireCallOverhead = 5                    // bytes of a call in an entry, besides its arguments
	maxExpireRepeats   = 20                   // consecutive entries for the same keys, while other keys wait
	expireSegments     = 1 << 16              // front segments scanned per search, times active-expire-effort
	surveySegments     = 8                    // segments scanned when no key may be deleted, only for INFO's average TTL
	// the internal command that deletes expired keys
	ExpireCommand = "LARDER.EXPIRE"
)

// expireKeys searches for expired keys hz times a second and deletes them through the log, until ctx ends. On leaders
// it also polls blocked clients and hollow keys, and deletes the progress of cancelled imports.
func (n *Node) expireKeys(ctx context.Context) {
	repeatHz(ctx, func() int { return n.config.Load().HZ }, n.Expiry.searchNow, func() {
		if n.expirySuspended() {
			n.Each(func(sh *Shard) { sh.expiry.clear() })
			return
		}
		n.Each(func(sh *Shard) {
			leads := sh.Group.CanRead()
			if leads {
				sh.Waiters.Look()
				sh.pollHollowKeys()
			}
			if sh.Runs(jobExpire) {
				return
			}
			if leads && sh.Engine.Keys().Importing() && sh.importCancelled() {
				sh.startJob(jobExpire, sh.deleteImportProgress)
				return
			}
			if !leads || sh.KeepsDue() {
				sh.expiry.clear()
				sh.Engine.Keys().Survey(sh.Group.Now(), surveySegments)
				if leads {
					sh.Waiters.ServeLocks()
				}
				return
			}
			begun := process.Uptime()
			if keys, more := sh.findExpired(n.newTask(work.Expiry).Step); len(keys) > 0 || more {
				sh.expiry.emptySearches.Store(0)
				sh.startJob(jobExpire, func(ctx context.Context) { sh.deleteExpired(ctx, keys, more, begun) })
			} else {
				sh.expiry.emptySearches.Add(1)
			}
		})
	})
}

// repeatHz calls do hz() times a second, and for each signal of wake, until ctx ends. The rate may change between calls.
func repeatHz(ctx context.Context, hz func() int, wake <-chan struct{}, do func()) {
	delay := func() time.Duration { return tick.Delay(time.Second / time.Duration(hz())) }
	next := time.NewTimer(delay())
	defer next.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-next.C:
			next.Reset(delay())
		case <-wake:
		}
		do()
	}
}

// expiry is the state of the node's search for expired keys.
type expiry struct {
	Spent  atomic.Int64 // total search time, as a time.Duration
	Capped atomic.Int64 // searches that stopped at a limit

	searchNow chan struct{} // wakes expireKeys

	importsCancelled atomic.Bool  // the last CONFIG SET of import-mode since startup was "no"; see shard_import.go
	importModeSetAt  atomic.Int64 // the value of process.Uptime at that CONFIG SET, in milliseconds
}

// expirySuspended reports whether an operator has suspended active expiry.
func (n *Node) expirySuspended() bool {
	return n.ExpireOff.Load() || n.Pause.isActive()
}

// expiryBacklog tracks how far a shard's expiry is behind.
type expiryBacklog struct {
	keys, lag atomic.Int64 // see keyspace.ExpiryBacklog
	outrun    atomic.Bool  // expiry is far behind, and the number of keys with a TTL is growing

	emptySearches atomic.Int64 // consecutive searches that have found nothing

	// Only the goroutine that searches uses the rest.
	measuredAt time.Duration // uptime
	timedKeys  int64
}

const backlogInterval = 250 * time.Millisecond

func (b *expiryBacklog) clear() {
	b.keys.Store(0)
	b.lag.Store(0)
	b.outrun.Store(false)
}

// measureExpiryBacklog updates the backlog after a search. more reports whether the search has left keys behind.
func (sh *Shard) measureExpiryBacklog(more bool) {
	b, now := &sh.expiry, process.Uptime()
	if !more {
		b.clear()
	}
	if !more || now-b.measuredAt < backlogInterval {
		return
	}
	keys := sh.Engine.Keys()
	backlog, timed := keys.ExpiryBacklog(sh.Group.Now()), int64(0)
	for _, count := range keys.Stats().Timed {
		timed += count
	}
	b.keys.Store(backlog.Keys)
	b.lag.Store(int64(backlog.Lag))
	b.outrun.Store(backlog.Lag > throttleExpiryLag && timed > b.timedKeys)
	b.measuredAt, b.timedKeys = now, timed
}

// ExpiryBacklog returns the sum of the backlogs of the shards that this node leads, and their longest lag.
func (n *Node) ExpiryBacklog() (sum keyspace.ExpiryBacklog) {
	for _, sh := range n.Local() {
		sum.Keys += sh.expiry.keys.Load()
		sum.Lag = max(sum.Lag, time.Duration(sh.expiry.lag.Load()))
	}
	return sum
}

// Due searches for a batch of expired keys, with the effort that active-expire-effort specifies.
func (sh *Shard) Due() (keys []keyspace.Key, err error) {
	keys, _, err = sh.searchExpired(func() {})
	return keys, err
}

// searchExpired is Due with a pacing function. more reports whether the next search should follow at once.
func (sh *Shard) searchExpired(pace func()) (keys []keyspace.Key, more bool, err error) {
	begun, x := process.Uptime(), &sh.Node.Expiry
	segments := expireSegments * sh.Node.config.Load().ActiveExpireEffort
	keys, more, err = sh.Engine.Keys().FindExpired(sh.Group.Now(), expireBatchKeys, segments, pace)
	x.Spent.Add(int64(process.Uptime() - begun))
	if more {
		x.Capped.Add(1)
	}
	return keys, more, err
}

// findExpired is searchExpired for active expiry. It handles errors, and updates the backlog.
func (sh *Shard) findExpired(pace func()) (keys []keyspace.Key, more bool) {
	keys, more, err := sh.searchExpired(pace)
	if err != nil {
		sh.Node.FailUnlessDamaged(err)
	}
	sh.measureExpiryBacklog(more)
	return keys, more
}

// deleteExpired deletes the given expired keys. While more is set, it searches for further ones and deletes those, so
// expiry gets as much time as its backlog needs. begun is the Monotonic time at which the first search started.
func (sh *Shard) deleteExpired(ctx context.Context, keys []keyspace.Key, more bool, begun time.Duration) {
	n := sh.Node
	desc, pace := command.Lookup([]byte(ExpireCommand)), n.newTask(work.Expiry).Step
	defer func() { n.Delayed(EventExpireCycle, process.Uptime()-begun) }()
	var batch engine.Batch
	for {
		// A hash with many expired fields takes several entries.
		for entries := 0; len(keys) > 0 && entries <= maxExpireRepeats; entries++ {
			for part := range slices.Chunk(keys, sh.expiredKeysPerEntry()) {
				if ctx.Err() != nil || sh.KeepsDue() || sh.proposeExpiry(ctx, &batch, desc, part) != nil {
					return
				}
			}
			keys = sh.Engine.Keys().Unclaimed(sh.Engine.Keys().StillDue(keys, sh.Engine.Clock()))
		}
		if !more || ctx.Err() != nil || !sh.core.AdmitsBackgroundWrites() {
			return
		}
		keys, more = sh.findExpired(pace)
	}
}

// expiredKeysPerEntry limits expiry to the window of a heavy client, unless it must catch up with the writers.
func (sh *Shard) expiredKeysPerEntry() int {
	if sh.expiry.outrun.Load() || sh.Node.upkeepIsUrgent() {
		return expireBatchKeys
	}
	return int(min(sh.throttle.gate.Window(process.Uptime())/expireKeyWork, expireBatchKeys))
}

// proposeExpiry deletes expired keys through the log and waits until the entry is applied. row is the descriptor of
// ExpireCommand. It overwrites b.
func (sh *Shard) proposeExpiry(ctx context.Context, b *engine.Batch, desc *command.Command, keys []keyspace.Key) error {
	size := 0
	for _, k := range keys {
		size += len(k.Key) + len(ExpireCommand) + expireCallOverhead
	}
	b.Reset(0) // the log may still use the last entry
	b.Replies = new(local.RemovedKeyCounter)
	b.Grow(size)
	args := [][]byte{[]byte(ExpireCommand), nil}
	for _, k := range keys {
		args[1] = k.Key
		b.AddWrite(desc, k.DB, args)
	}
	return sh.core.ProposeInBackground(ctx, b)
}

// countExpiry implements engine.Options.CountExpiry.
func (n *Node) countExpiry(db int) {
	n.Expired.Add(1)
	n.ExpiredIn[db].Add(1)
}
