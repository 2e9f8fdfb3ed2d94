package node

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// Each kind of background work has one goroutine for all shards. It polls every shard in turn, and starts a job for
// those that need one (Shard.startJob). An idle shard costs only the poll.

const (
	// how often the node checks the fronts' memory
	MemoryLook       = 10 * time.Millisecond
	segmentFillDelay = 25 * time.Millisecond // between steps of zero-filling the log's next segment
)

// manageMemory runs Shard.manageMemory on all shards until ctx ends, and resumes held writes when no shard is short of
// memory. Once a second it also advances the recency clock, divides the memory budget again, and calls checkDiskFull
// and NoteDatabases.
func (n *Node) manageMemory(ctx context.Context) {
	poll := time.NewTicker(MemoryLook)
	defer poll.Stop()
	second := time.NewTicker(time.Second)
	begun := time.Now()
	defer second.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-second.C:
			now := uint32(begun.Add(time.Since(begun)).Unix()) // immune to jumps of the wall clock
			n.Each(func(sh *Shard) {
				sh.Engine.Keys().SetRecencyClock(now)
				sh.Engine.Keys().Measure()
			})
			n.divideMemory(n.Local())
			n.checkDiskFull()
			n.NoteDatabases()
			continue
		case <-poll.C:
		}
		hold := false
		n.Each(func(sh *Shard) { hold = sh.manageMemory() || hold })
		if system := n.Member.metaShard.Load(); system != nil && system.Use() {
			system.manageMemory()
			system.Unuse()
		}
		if !hold {
			n.resumeProposals()
		}
	}
}

// manageMemory does one step of the front's upkeep: dropping clean entries, freeing flushed data, and compacting. It
// starts jobs for further upkeep, the startup backlog and the warm-up as needed, and reports whether writes must wait
// for memory.
func (sh *Shard) manageMemory() (hold bool) {
	n, keys := sh.Node, sh.Engine.Keys()
	if !sh.Runs(jobMemory) && keys.Upkeep() {
		sh.startJob(jobMemory, func(ctx context.Context) {
			pace := n.newUrgentPace()
			for more := true; more && ctx.Err() == nil; more = keys.Upkeep() {
				pace()
			}
		})
	}
	switch {
	case !sh.compactionsHeld.Load():
	case sh.Engine.Behind():
		sh.startJob(jobBacklog, sh.applyBacklog)
	default:
		sh.compactionsHeld.Store(false)
		sh.Engine.Store().AllowCompactions()
	}
	if sh.warmup.loading.Load() && !sh.Engine.Behind() && !sh.Search.Recovering() {
		keys.PauseSlotFills(false)
		sh.startJob(jobWarm, sh.warmUp)
	}
	p := keys.Pressure()
	if p != keyspace.Easy {
		n.wakeCheckpointer()
	}
	hold = p == keyspace.Hard && keys.Stats().DirtyBytes > 0
	sh.heldForMemory.Store(hold)
	return hold
}

const (
	expireBatchKeys  = 1000    // keys per proposal
	maxExpireRepeats = 20      // consecutive entries for the same keys, while other keys wait
	expireSegments   = 1 << 16 // front segments scanned per search, times active-expire-effort
	surveySegments   = 8       // segments scanned when no key may be deleted, only for INFO's average TTL
	// the internal command that deletes expired keys
	ExpireCommand = "LARDER.EXPIRE"
)

// expireKeys searches for expired keys hz times a second and deletes them through the log, until ctx ends. On leaders
// it also polls blocked clients and deletes the progress of cancelled imports.
func (n *Node) expireKeys(ctx context.Context) {
	repeatHz(ctx, func() int { return n.config.Load().HZ }, func() {
		if n.ExpireOff.Load() || n.Pause.mode.Load() != pausedNothing {
			return
		}
		n.Each(func(sh *Shard) {
			if sh.Runs(jobExpire) {
				return
			}
			leads := sh.Group.CanRead()
			if leads {
				sh.Waiters.Look()
			}
			if leads && n.importsCancelled.Load() && sh.Engine.Keys().Importing() {
				sh.startJob(jobExpire, sh.deleteImportProgress)
				return
			}
			if !leads || sh.KeepsDue() {
				sh.Engine.Keys().Survey(sh.Group.Now(), surveySegments)
				if leads {
					sh.Waiters.ServeLocks()
				}
				return
			}
			begun := Monotonic()
			keys, err := sh.Due()
			switch {
			case err != nil:
				n.FailUnlessDamaged(err)
			case len(keys) > 0:
				sh.startJob(jobExpire, func(ctx context.Context) { sh.deleteExpired(ctx, keys, begun) })
			}
		})
	})
}

// repeatHz calls do hz() times a second until ctx ends. The rate may change between calls.
func repeatHz(ctx context.Context, hz func() int, do func()) {
	rate := hz()
	next := time.NewTicker(time.Second / time.Duration(rate))
	defer next.Stop()
	for {
		if now := hz(); now != rate {
			rate = now
			next.Reset(time.Second / time.Duration(rate))
		}
		select {
		case <-ctx.Done():
			return
		case <-next.C:
			do()
		}
	}
}

// expiry measures the cost of searching for expired keys.
type expiry struct {
	Spent  atomic.Int64 // total search time, as a time.Duration
	Capped atomic.Int64 // searches that stopped at expireBatchKeys keys
}

// Due searches for a batch of expired keys, with the effort that active-expire-effort specifies.
func (sh *Shard) Due() (keys []keyspace.Key, err error) {
	begun, x := Monotonic(), &sh.Node.Expiry
	keys, err = sh.Engine.Keys().Due(sh.Group.Now(), expireBatchKeys, expireSegments*sh.Node.config.Load().ActiveExpireEffort)
	x.Spent.Add(int64(Monotonic() - begun))
	if len(keys) >= expireBatchKeys {
		x.Capped.Add(1)
	}
	return keys, err
}

// deleteExpired deletes the given expired keys, and keeps searching for more as long as it finds full batches. A hash
// with many expired fields takes several entries. begun is the Monotonic time at which the first search started.
func (sh *Shard) deleteExpired(ctx context.Context, keys []keyspace.Key, begun time.Duration) {
	row := command.Lookup([]byte(ExpireCommand))
	more := len(keys) >= expireBatchKeys // the last search may have left keys behind
	for entries := 0; ctx.Err() == nil && len(keys) > 0 && !sh.KeepsDue() && sh.proposeExpiry(ctx, row, keys) == nil; entries++ {
		if keys = sh.Engine.Keys().StillDue(keys, sh.Engine.Clock()); len(keys) > 0 && entries < maxExpireRepeats {
			continue
		}
		if !more {
			break
		}
		var err error
		if keys, err = sh.Due(); err != nil {
			sh.Node.FailUnlessDamaged(err)
			return
		}
		more = len(keys) >= expireBatchKeys
	}
	sh.Node.Delayed(EventExpireCycle, Monotonic()-begun)
}

// proposeExpiry deletes expired keys through the log and waits until the entry is applied. row is the descriptor of
// ExpireCommand.
func (sh *Shard) proposeExpiry(ctx context.Context, row *command.Command, keys []keyspace.Key) (err error) {
	var removed removedKeyCounter
	b := &engine.Batch{Replies: &removed}
	for _, k := range keys {
		b.AddWrite(row, k.DB, [][]byte{[]byte(ExpireCommand), k.Key})
	}
	err = sh.ProposeAndWait(ctx, b)
	sh.Node.Expired.Add(removed.keys)
	return err
}

// backgroundLoop is the pseudo event loop ID in the origin of entries that background work proposes.
const backgroundLoop = 1 << 16

// removedKeyCounter receives the replies of a batch, and sums the numbers of keys that its commands removed.
type removedKeyCounter struct{ keys int64 }

func (e *removedKeyCounter) Begin(int) reply.Writer { return intSummer{reply.Discard, &e.keys} }
func (e *removedKeyCounter) End(int)                {}

// intSummer is a reply.Writer that adds integer replies to a total.
type intSummer struct {
	reply.Writer
	to *int64
}

// Int implements reply.Writer.
func (s intSummer) Int(n int64) { *s.to += n }
