package eviction

import (
	"context"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/internal/work"
)

// A shard's leader enforces the size limits of databases: it evicts keys through the log, or refuses writes before they
// are logged. Replicas therefore need not agree on sizes. The shards share a limit by their use (shares.go).

const (
	limitPollInterval     = 10 * time.Millisecond
	idleLimitPollInterval = 250 * time.Millisecond

	// Eviction starts and ends at these fractions of a limit.
	evictionStart = 0.98
	evictionEnd   = 0.97
	// maxOvershoot is the fraction of a limit by which writes may outrun eviction before the pressure is highest.
	maxOvershoot = 0.05

	// A limited database is counted again as a safeguard, so that no error in its size can last. The interval is
	// at least minRecountInterval, and grows with the duration of the last count.
	minRecountInterval = 10 * time.Minute

	// After an error, such as damage that is being repaired, a measurement is retried after measureRetryFactor times its
	// duration, within these bounds. The database's limit is not enforced until then.
	minMeasureRetryDelay = time.Second
	maxMeasureRetryDelay = time.Minute
	measureRetryFactor   = 10
)

// databaseLimits is the state with which a shard enforces the limits of databases.
type databaseLimits struct {
	limits    [keyspace.Databases]atomic.Int64 // the shard's part of each limit plus feedSurplus, in bytes; 0 for none
	parts     [keyspace.Databases]atomic.Pointer[limitPart]
	cannotFit [keyspace.Databases]atomic.Bool // no key of the database can be evicted, so writes beyond the limit are refused
	lag       atomic.Uint64                   // the bits of the write pressure
	any       atomic.Bool                     // some database has a limit

	feedSurplus [keyspace.Databases]atomic.Int64 // see measureFeedSurplus

	// Only LimitDatabases uses these.
	limited   []int
	lowWater  map[int]int64 // the smallest size of each database since it has exceeded its limit
	surveyed  time.Duration // uptime at which the need to measure was last checked
	measureAt atomic.Int64  // uptime before which no database is measured

	recountAt    [keyspace.Databases]atomic.Int64 // uptime
	measureFails [keyspace.Databases]atomic.Bool  // the last measurement has failed
	choosers     chooserSet                       // for jobs.limitDatabase
}

// IsDatabaseFull reports whether writes that add data to a database must be refused because of its size limit.
func (sh *Shard) IsDatabaseFull(db int) bool {
	l := &sh.databases
	if !l.any.Load() || !l.cannotFit[db].Load() {
		return false
	}
	limit := l.limits[db].Load()
	return limit > 0 && sh.Engine.Keys().WatchedBytes(db) > limit
}

// DatabaseLimit returns the shard's current part of a database's limit. It is 0 if there is none, or none is known yet.
func (sh *Shard) DatabaseLimit(db int) int64 { return sh.databases.limits[db].Load() }

// HasDatabaseLimits reports whether any database has a size limit.
func (sh *Shard) HasDatabaseLimits() bool { return sh.databases.any.Load() }

// LimitDatabases measures databases and enforces their limits until ctx ends.
func (ev *Evictor) LimitDatabases(ctx context.Context) {
	poller := ev.Activity.NewPoller()
	due, resumed := poller.Next(0)
	for {
		var done chan struct{}
		select {
		case <-ctx.Done():
			return
		case done = <-ev.databaseChanges:
		case <-due:
		case <-resumed:
		}
		ev.RefreshPolicy()
		p, interval := ev.policy.Load(), idleLimitPollInterval
		uses := ev.databaseUses(p)
		ev.Shards.Each(func(sh *Shard) {
			if sh.updateDatabaseLimits(p, uses); sh.HasDatabaseLimits() {
				interval = limitPollInterval
			}
			sh.surveyDatabases(p, done != nil)
			sh.replica.LimitsUpdated()
			ev.Settings.LogNewSettings(sh.Shard, &sh.jobs.logSettings, p.evictsByDefault)
			sh.surveyEvictableData(p)
			sh.surveyOutlooks(p)
		})
		if done != nil {
			close(done)
		}
		due, resumed = poller.Next(interval)
	}
}

// ApplySettings returns when LimitDatabases has applied the current settings of databases, or ctx has ended.
func (ev *Evictor) ApplySettings(ctx context.Context) {
	done := make(chan struct{})
	select {
	case ev.databaseChanges <- done:
		<-done
	case <-ctx.Done():
	}
}

// updateDatabaseLimits publishes the shard's limits and the write pressure, and starts eviction if it is needed.
func (sh *Shard) updateDatabaseLimits(p *Policy, uses *databaseUses) {
	l, keys := &sh.databases, sh.Engine.Keys()
	var limited []int
	for _, c := range p.databases {
		if c.MaxBytes > 0 {
			limited = append(limited, c.DB)
		}
	}
	if !slices.Equal(limited, l.limited) {
		for _, db := range l.limited {
			l.limits[db].Store(0)
		}
		keys.WatchSizes(limited)
		l.limited, l.lowWater = limited, map[int]int64{}
		l.any.Store(len(limited) > 0)
	}
	pressure, canEvict := 0.0, sh.canEvictForLimits()
	for _, db := range limited {
		d, size := p.inShard(db, keys.Claimed()), keys.DatabaseSize(db)
		part := uses.partOf(sh.ID, db, d, size.Slots)
		l.parts[db].Store(&part)
		limit := part.limit(d.maxBytes, size)
		var surplus int64
		if d.evicts && limit > 0 {
			surplus = l.feedSurplus[db].Load()
		}
		keys.SetSizeLimit(db, limit)
		if float64(size.Bytes) > evictionStart*float64(limit) && limit > 0 {
			_ = keys.ResolveSize(db) // before any write is refused; the store reports damage
		}
		l.limits[db].Store(limit + surplus)
		bytes := keys.WatchedBytes(db) - surplus
		switch excess := float64(bytes) > evictionStart*float64(limit) && limit > 0; {
		case !d.evicts || d.rule.Timed && size.Timed+size.Remnants == 0:
			l.cannotFit[db].Store(true)
		case excess && canEvict:
			sh.Start(&sh.jobs.limitDatabase, func(ctx context.Context) { sh.evictToLimits(ctx, p, limited) })
			pressure = max(pressure, l.overshoot(db, bytes, limit))
			continue
		case !excess:
			l.cannotFit[db].Store(false)
		}
		delete(l.lowWater, db)
	}
	l.lag.Store(math.Float64bits(pressure))
}

// overshoot returns the write pressure for a database that is being evicted. There is none while its size falls, as
// after its limit was lowered.
func (l *databaseLimits) overshoot(db int, bytes, limit int64) float64 {
	low, seen := l.lowWater[db]
	if !seen || bytes < low || l.cannotFit[db].Load() {
		low = bytes
	}
	low = max(low, limit)
	l.lowWater[db] = low
	return governor.Ramp(float64(bytes), float64(low), float64(low)+maxOvershoot*float64(limit))
}

// canEvictForLimits reports whether this replica decides on evictions now.
func (sh *Shard) canEvictForLimits() bool {
	return sh.mayEvict() && sh.Group.CanRead() && !sh.Engine.Behind() && sh.Engine.Keys().Following() == nil
}

// evictToLimits evicts batches of keys from the given databases in turn, until each is below its limit or yields none.
func (sh *Shard) evictToLimits(ctx context.Context, p *Policy, databases []int) {
	l, keys := &sh.databases, sh.Engine.Keys()
	for more := true; more && ctx.Err() == nil && sh.canEvictForLimits() && sh.AdmitsBackgroundWrites(); {
		more = false
		for _, db := range databases {
			if keys.ResolveSize(db) != nil { // the store reports damage
				continue
			}
			surplus := sh.measureFeedSurplus(db)
			d, size := p.inShard(db, keys.Claimed()), keys.DatabaseSize(db) // the size and the slots are of the same log index
			surplus = max(surplus, sh.measureFeedSurplus(db))               // the feeds may have grown or shrunk meanwhile
			limit := l.parts[db].Load().limit(d.maxBytes, size)
			want := size.Bytes - surplus - int64(evictionEnd*float64(limit))
			if !d.evicts || limit == 0 || size.Accuracy != front.Counted || float64(want) < (evictionStart-evictionEnd)/2*float64(limit) {
				continue
			}
			s := search{sh, &l.choosers, p, func(c *chooser, rule keyspace.EvictionRule) (keyspace.Choice, error) {
				return c.chooseAnywhere(rule, want)
			}}
			choice, err := s.forDatabase(db)
			if err != nil && ctx.Err() == nil {
				sh.ev.Log.Debug("keys to evict could not be read from the store", "shard", sh.ID, "database", db, "error", err)
			}
			l.cannotFit[db].Store(choice.Exhausted)
			if len(choice.Keys) == 0 {
				continue
			}
			_ = keys.FetchHeads(choice.Keys) // so that Apply need not wait for them; it reports the errors
			if sh.proposeEviction(ctx, p, d.rule.Timed, choice.Keys) != nil {
				return
			}
			more = true
		}
	}
}

// surveyDatabases starts to measure a database whose size is not known well enough. Unless now is set, it checks only
// occasionally. Followers measure too, so that a new leader can enforce the limits at once.
func (sh *Shard) surveyDatabases(p *Policy, now bool) {
	l, uptime := &sh.databases, process.Uptime()
	if !now && uptime-l.surveyed < idleLimitPollInterval/2 || int64(uptime) < l.measureAt.Load() || sh.Engine.Behind() {
		return
	}
	l.surveyed = uptime
	wanted := map[int]front.Accuracy{}
	for db, size := range sh.Engine.Keys().DatabaseSizes() {
		recountAt := &l.recountAt[db]
		recountAt.CompareAndSwap(0, int64(uptime+minRecountInterval))
		switch {
		case p.database(db).maxBytes > 0 && (size.Accuracy < front.Counted || int64(uptime) > recountAt.Load()):
			wanted[db] = front.Counted
		case size.Accuracy == front.Unmeasured:
			wanted[db] = front.Extrapolated
		}
	}
	if len(wanted) > 0 {
		sh.Start(&sh.jobs.measureDatabase, func(ctx context.Context) { sh.measureDatabases(ctx, wanted) })
	}
}

// measureDatabases determines the sizes of databases with the given accuracy.
func (sh *Shard) measureDatabases(ctx context.Context, wanted map[int]front.Accuracy) {
	ev, l, pace := sh.ev, &sh.databases, sh.ev.node.NewTask(work.DatabaseCount).Step
	for db, accuracy := range wanted {
		begun := process.Uptime()
		if err := sh.Engine.Keys().MeasureDatabase(db, accuracy, func() bool { pace(); return ctx.Err() == nil }); err != nil {
			if !l.measureFails[db].Swap(true) {
				ev.Log.Warn("the size of a database could not be determined; the node will retry", "shard", sh.ID, "database", db, "error", err)
			}
			l.measureAt.Store(int64(process.Uptime() + min(max(measureRetryFactor*(process.Uptime()-begun), minMeasureRetryDelay), maxMeasureRetryDelay)))
			continue
		}
		l.measureFails[db].Store(false)
		l.recountAt[db].Store(int64(process.Uptime() + max(minRecountInterval, work.DatabaseCount.RestAfter(process.Uptime()-begun))))
	}
}

// DatabaseUsage describes a database's data in the shards that this node has.
type DatabaseUsage struct {
	Keys, Bytes int64
	Estimated   bool  // Bytes comes from a sample, or is incomplete
	Limit       int64 // the part of the database's limit that the other shards leave to these
	Full        bool  // writes that add data are refused in some shard
}

// DatabaseUsage returns the usage of all databases.
func (ev *Evictor) DatabaseUsage() (usage [keyspace.Databases]DatabaseUsage) {
	p, slots, local := ev.policy.Load(), map[int]int{}, map[uint32]bool{}
	ev.Shards.Each(func(sh *Shard) {
		for db, s := range sh.Engine.Keys().DatabaseSizes() {
			u := &usage[db]
			u.Keys += int64(float64(s.Keys)*s.Owned + 0.5)
			u.Bytes += int64(float64(s.Bytes) * s.Owned)
			u.Estimated = u.Estimated || s.Accuracy != front.Counted
			u.Full = u.Full || sh.IsDatabaseFull(db)
		}
		local[sh.ID] = true
		for _, c := range p.databases {
			slots[c.DB] += sh.Engine.Keys().SlotsOf(c.DB).Served()
		}
	})
	uses := ev.databaseUses(p)
	for _, c := range p.databases {
		usage[c.DB].Limit = max(keyspace.ShareOfLimit(c.MaxBytes, slots[c.DB]), uses.leftFor(local, c.DB, c.MaxBytes))
	}
	return usage
}
