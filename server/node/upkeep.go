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

// Work in the background is done for all shards together. Each kind of work has one goroutine, which checks every shard in turn, and
// starts a job for one that needs it (shard.start). An idle shard costs the look alone.

const (
	MemoryLook = 10 * time.Millisecond
	fillRest   = 25 * time.Millisecond // between steps of filling the log's next segment
)

// keepMemory drops clean entries when a front is over its budget, frees what was flushed, and compacts.
func (n *Node) keepMemory(ctx context.Context) {
	look := time.NewTicker(MemoryLook)
	defer look.Stop()
	second := time.NewTicker(time.Second)
	begun := time.Now()
	defer second.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-second.C:
			now := uint32(begun.Add(time.Since(begun)).Unix()) // a jump of the wall clock does not show
			n.Each(func(sh *Shard) {
				sh.Engine.Keys().SetRecencyClock(now)
				sh.Engine.Keys().Measure()
			})
			n.divide(n.Local())
			n.noteRoom()
			n.NoteDatabases()
			continue
		case <-look.C:
		}
		hold := false
		n.Each(func(sh *Shard) { hold = sh.keepMemory() || hold })
		if system := n.Member.system.Load(); system != nil && system.Use() {
			system.keepMemory()
			system.Unuse()
		}
		if !hold {
			n.resumeProposals()
		}
	}
}

// keepMemory does a step of the shard's upkeep, has a job do the rest if there is more, and says whether writes are held.
func (sh *Shard) keepMemory() (hold bool) {
	n, keys := sh.Node, sh.Engine.Keys()
	if !sh.Runs(jobMemory) && keys.Upkeep() {
		sh.start(jobMemory, func(ctx context.Context) {
			pace := n.newHurriedPace()
			for more := true; more && ctx.Err() == nil; more = keys.Upkeep() {
				pace()
			}
		})
	}
	switch {
	case !sh.compactsLater.Load():
	case sh.Engine.Behind():
		sh.start(jobSettle, sh.settle)
	default:
		sh.compactsLater.Store(false)
		sh.Engine.Store().AllowCompactions()
	}
	if sh.warmup.loading.Load() && !sh.Engine.Behind() {
		sh.start(jobWarm, sh.warmUp)
	}
	p := keys.Pressure()
	if p != keyspace.Easy {
		n.wantCheckpoint()
	}
	hold = p == keyspace.Hard && keys.Stats().DirtyBytes > 0
	sh.heldForMemory.Store(hold)
	return hold
}

const (
	expireKeys     = 1000    // keys proposed at a time
	expireEntries  = 20      // in a row for the same keys: others wait for them
	expireSegments = 1 << 16 // of the front, that are looked at each time for each step of active-expire-effort
	surveySegments = 8       // the same where no key is deleted, for INFO's average alone
	ExpireCommand  = "LARDER.EXPIRE"
)

// expireKeys has the log delete keys whose time has come. It looks for them hz times a second.
func (n *Node) expireKeys(ctx context.Context) {
	repeatHz(ctx, func() int { return n.config.Load().HZ }, func() {
		if n.ExpireOff.Load() || n.Pause.what.Load() != pausedNothing {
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
			if leads && n.importsEnd.Load() && sh.Engine.Keys().Importing() {
				sh.start(jobExpire, sh.endImports)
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
				n.Fatal(err)
			case len(keys) > 0:
				sh.start(jobExpire, func(ctx context.Context) { sh.expire(ctx, keys, begun) })
			}
		})
	})
}

// repeatHz calls do hz times a second until ctx ends. hz may change meanwhile.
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

// expiry counts what the search for keys whose time has come costs.
type expiry struct {
	Spent  atomic.Int64 // time.Duration
	Capped atomic.Int64 // searches that ended because they had found as many keys as are proposed at a time
}

// Due searches for keys whose time has come, with the effort that the configuration asks for.
func (sh *Shard) Due() (keys []keyspace.Key, err error) {
	begun, x := Monotonic(), &sh.Node.Expiry
	keys, err = sh.Engine.Keys().Due(sh.Group.Now(), expireKeys, expireSegments*sh.Node.config.Load().ActiveExpireEffort)
	x.Spent.Add(int64(Monotonic() - begun))
	if len(keys) >= expireKeys {
		x.Capped.Add(1)
	}
	return keys, err
}

// expire deletes keys that are due, and those that are found then. Of a hash with many fields that have ended, each entry removes a part.
func (sh *Shard) expire(ctx context.Context, keys []keyspace.Key, begun time.Duration) {
	row := command.Lookup([]byte(ExpireCommand))
	more := len(keys) >= expireKeys // than the last search has found
	for entries := 0; ctx.Err() == nil && len(keys) > 0 && !sh.KeepsDue() && sh.proposeExpiry(ctx, row, keys) == nil; entries++ {
		if keys = sh.Engine.Keys().StillDue(keys, sh.Engine.Clock()); len(keys) > 0 && entries < expireEntries {
			continue
		}
		if !more {
			break
		}
		var err error
		if keys, err = sh.Due(); err != nil {
			sh.Node.Fatal(err)
			return
		}
		more = len(keys) >= expireKeys
	}
	sh.Node.Delayed(EventExpireCycle, Monotonic()-begun)
}

// proposeExpiry deletes keys by name through the log and waits until that is applied.
func (sh *Shard) proposeExpiry(ctx context.Context, row *command.Command, keys []keyspace.Key) (err error) {
	var removed expiryReplies
	b := &engine.Batch{Replies: &removed}
	for _, k := range keys {
		b.AddWrite(row, k.DB, [][]byte{[]byte(ExpireCommand), k.Key})
	}
	err = sh.ProposeAndWait(ctx, b)
	sh.Node.Expired.Add(removed.keys)
	return err
}

// backgroundLoop stands for the background in entries' origins.
const backgroundLoop = 1 << 16

// expiryReplies adds up how many keys the commands of a batch removed.
type expiryReplies struct{ keys int64 }

func (e *expiryReplies) Begin(int) reply.Writer { return sum{reply.Discard, &e.keys} }
func (e *expiryReplies) End(int)                {}

// sum adds up the integers that it is given.
type sum struct {
	reply.Writer
	to *int64
}

// Int implements reply.Writer.
func (s sum) Int(n int64) { *s.to += n }
