package warmup

import (
	"context"
	"errors"
	"os"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/internal/work"
)

// A cache evicts keys in the order of their use, which only memory holds. Each replica saves that order with its hot keys. A follower
// learns of reads as they happen, but not of those before it started or received a snapshot, so it fetches the leader's order once.

const (
	agesSuffix = "-ages"
	agesMagic  = "larder ages 1\n"
	// maxAgesBytes limits each table of all shards together. With rounding, both stay below maxFetchedHotBytes.
	maxAgesBytes = 16 << 20
	// agesRetryDelay is the time between attempts to fetch the leader's ages.
	agesRetryDelay = 5 * time.Second
)

var errAgesUnknown = errors.New("the leader has not loaded the ages of its keys yet")

// agesState tracks the saving and fetching of a shard's ages.
type agesState struct {
	job       local.Job      // loads or fetches them
	isLoaded  atomic.Bool    // the file from before the restart has been read
	lastSaved hotListVersion // used only by saveJob, and at shutdown
	knownFor  atomic.Uint64  // one more than the Keyspace.Anew for which the replica has had the leader's ages, or has led
	retryAt   atomic.Int64   // uptime
}

// saveAges saves the ages unless nothing has changed. It gives up if more returns false.
func (sh *Shard) saveAges(shards int, more func() bool) {
	keys, now, path := sh.Engine.Keys(), sh.currentVersion(), sh.path+agesSuffix
	if now == sh.ages.lastSaved || keys.RanksByUse() && !sh.ages.isLoaded.Load() {
		return
	}
	var err error
	if !keys.RanksByUse() {
		err = os.RemoveAll(path)
	} else if ages := keys.SavedAges(maxAgesBytes/int64(max(shards, 1)), more); ages != nil {
		err = config.ReplaceFile(path, string(sealFile(agesMagic, ages)))
	} else {
		return
	}
	if err != nil {
		sh.log.Warn("cannot save the ages of keys: keys in use could be evicted after a restart", "shard", sh.ID, "error", err)
		return
	}
	sh.ages.lastSaved = now
}

// loadAges adopts the ages from before the restart.
func (sh *Shard) loadAges(ctx context.Context) {
	defer sh.ages.isLoaded.Store(true)
	file, err := readHotFile(sh.path + agesSuffix)
	if err == nil && file != nil {
		err = sh.adoptAges(ctx, file)
	}
	if err != nil {
		sh.log.Warn("cannot load the ages of keys from before the restart", "shard", sh.ID, "error", err)
	}
}

func (sh *Shard) adoptAges(ctx context.Context, file []byte) error {
	ages, err := unsealFile(agesMagic, file)
	if err != nil {
		return err
	}
	return sh.Engine.Keys().AdoptAges(ages, sh.pacer(ctx))
}

// pacer returns a function that paces the work on the ages, and reports whether it should continue.
func (sh *Shard) pacer(ctx context.Context) func() bool {
	pace := sh.node.NewTask(work.HotKeys).Step
	return func() bool {
		pace()
		return ctx.Err() == nil && sh.Ctx.Err() == nil
	}
}

// pollAges starts to load the saved ages once the policy needs them, and then to fetch the leader's if this follower lacks them.
func (sh *Shard) pollAges() {
	a, keys := &sh.ages, sh.Engine.Keys()
	front := keys.Anew() + 1
	switch {
	case a.knownFor.Load() == front || !keys.RanksByUse() || int64(process.Uptime()) < a.retryAt.Load():
	case !keys.CanAdoptAges():
	case !a.isLoaded.Load():
		sh.Start(&a.job, sh.loadAges)
	case sh.Group.CanRead():
		a.knownFor.Store(front)
	case sh.Group.IsCurrent():
		a.retryAt.Store(int64(process.Uptime() + agesRetryDelay))
		sh.Start(&a.job, func(ctx context.Context) {
			file, err := sh.fetchHotFile(ctx, control.HotQuery{Ages: true})
			if err == nil {
				a.knownFor.Store(front) // a leader of 0.14.0 would send its list of hot keys again
				a.retryAt.Store(0)      // a snapshot may follow
				err = sh.adoptAges(ctx, file)
			}
			if err != nil {
				sh.log.Debug("cannot fetch the leader's ages of keys", "shard", sh.ID, "error", err)
			}
		})
	}
}

// openAges returns the current ages for a follower.
func (sh *Shard) openAges(ctx context.Context, shards int) (control.Snapshot, error) {
	if !sh.ages.isLoaded.Load() {
		return nil, errAgesUnknown
	}
	ages := sh.Engine.Keys().SavedAges(maxAgesBytes/int64(max(shards, 1)), sh.pacer(ctx))
	if ages == nil {
		return nil, errAgesUnknown
	}
	return hotFileSnapshot{sealFile(agesMagic, ages)}, nil
}
