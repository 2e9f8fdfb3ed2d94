package node

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/local"
)

// At the limit of a database and at maxdisk, a worker must still be able to empty its queue, so commands with the trait
// command.Drains are admitted. They add a little data, and a script that starts with one can add any amount. They are
// therefore refused too if the data outgrows the size at which the draining began. Sessions give the trait to the
// other writes of workers (server/session/database_draining.go).

// drainStart is the smallest size that has been observed since a limit was reached, or 0.
type drainStart struct {
	bytes atomic.Int64
	// rise is set while the start follows the size upwards, because writes that were admitted below the limit may still be applied.
	rise atomic.Pointer[startRise]
	// restored is set from a restart until it is known whether the limit is still reached. Until then it only seems not to be.
	restored atomic.Bool

	// See write_draining_log.go. Only observeDraining uses the plain fields.
	isLogged   atomic.Bool // by this replica, since the last reset
	proposed   int64       // the size that this replica is logging, or 0
	takenIndex uint64
}

// maxStartRise limits the duration of a startRise.
const maxStartRise = time.Second

// startRise ends early when draining begins.
type startRise struct {
	endsAt     time.Time
	dequeuedAt int64 // keyspace.Keyspace.DequeuedAt when it began
}

// observe is at for a poll, which may precede the last admitted writes.
func (d *drainStart) observe(size, dequeuedAt int64) {
	if d.bytes.Load() == 0 {
		d.rise.Store(&startRise{time.Now().Add(maxStartRise), dequeuedAt})
	}
	if r := d.rise.Load(); r != nil && r.dequeuedAt == dequeuedAt && time.Now().Before(r.endsAt) {
		d.bytes.Store(size)
		return
	}
	d.rise.Store(nil)
	d.at(size)
}

// at returns the start, given the current size.
func (d *drainStart) at(size int64) int64 {
	start := d.bytes.Load()
	if start == 0 || size < start {
		d.bytes.Store(size)
		return size
	}
	return start
}

// reset is called while the limit is not reached.
func (d *drainStart) reset() {
	if d.bytes.Load() != 0 && !d.restored.Load() {
		d.bytes.Store(0)
		d.isLogged.Store(false)
	}
}

// diskDrainStart is the drainStart for maxdisk.
type diskDrainStart struct {
	drainStart
	// held is the disk space for the writes that were admitted below the limit, and were held back until it was reached. They
	// are proposed together with the first commands that drain, and must not use up their headroom.
	held atomic.Int64
}

// diskPerHeldByte counts a held write in the log and in the store.
const diskPerHeldByte = 2

// atUsage returns the start, given the current usage.
func (d *diskDrainStart) atUsage(charged int64) int64 { return d.at(charged) + d.held.Load() }

// reset is called while the limit is not reached.
func (d *diskDrainStart) reset() {
	d.drainStart.reset()
	if d.held.Load() != 0 {
		d.held.Store(0)
	}
}

// IsOutOfDisk reports whether the shard refuses writes at maxdisk.
func (sh *Shard) IsOutOfDisk() bool {
	d, s := sh.observe()
	return d.OutOfDisk(&s)
}

// NoteReleasedWrites is called when a hold ends that began before IsOutOfDisk, with the size of the writes that have waited.
func (sh *Shard) NoteReleasedWrites(bytes int) {
	if !sh.IsOutOfDisk() {
		return
	}
	for _, other := range sh.Node.Local() { // they share the disk
		other.draining.disk.held.Add(diskPerHeldByte * int64(bytes))
	}
}

// draining has the starts of draining for each limit of a shard.
type draining struct {
	databases [keyspace.Databases]drainStart
	disk      diskDrainStart
	record    drainRecord
	logging   local.Job
}

// observeDraining records the starts for the limits that are reached, and resets the others. A follower does so too, so that it
// does not take the grown size for the start when it becomes the leader.
func (sh *Shard) observeDraining() {
	defer sh.saveDraining()
	sh.verifyRestoredDraining()
	keys, mayLog := sh.Engine.Keys(), sh.mayLogDrainStarts()
	for db := range sh.draining.databases {
		start, limit := &sh.draining.databases[db], sh.eviction.DatabaseLimit(db)
		logged, isNew := sh.takeLoggedStart(db) // before the size, which must not be older
		size := keys.WatchedBytes(db)
		switch exceeds := limit > 0 && size > limit; {
		case exceeds && keys.SlotsOf(db).Any(keyspace.Importing): // imported data is no growth
			start.reset()
		case exceeds:
			if isNew {
				sh.adoptDrainStart(start, max(logged, limit)) // the limit may have been raised since
			}
			start.observe(size, keys.DequeuedAt(db))
			if mayLog && size > limit+limit/minLoggedExcess {
				sh.logDrainStart(db)
			}
		case start.bytes.Load() != 0 && sh.isWithinLimit(db):
			start.reset()
		}
	}
	switch d, s := sh.observe(); {
	case !d.OutOfDisk(&s):
		sh.draining.disk.reset()
	case !sh.Leads(): // it cannot count the writes that the leader has held
		sh.draining.disk.observe(d.Charged, 0)
	}
}

// isWithinLimit reports whether a database is known not to exceed a limit. Its size is unknown for a while after a restart or a
// snapshot.
func (sh *Shard) isWithinLimit(db int) bool {
	keys := sh.Engine.Keys()
	if keys.DatabaseLimit(db).Whole == 0 {
		return true
	}
	size := keys.DatabaseSize(db)
	return size.Accuracy == front.Counted && size.Bytes <= sh.eviction.DatabaseLimit(db)
}

// endDatabaseDraining is called by a write that the limit of a database admits. It resets the start without waiting for
// observeDraining. A new leader also admits writes above the limit until it has found nothing to evict.
func (sh *Shard) endDatabaseDraining(db int) {
	start := &sh.draining.databases[db]
	if start.bytes.Load() == 0 {
		return
	}
	if size := sh.Engine.Keys().WatchedBytes(db); size > 0 && size <= sh.eviction.DatabaseLimit(db) {
		start.reset()
	}
}

// DatabaseRefuses reports whether the limit of a database refuses a command that may add data to it.
func (sh *Shard) DatabaseRefuses(db int, desc *command.Command) bool {
	if !sh.IsDatabaseFull(db) {
		sh.endDatabaseDraining(db)
		return false
	}
	return !desc.Has(command.Drains) || !sh.mayDrainDatabase(db)
}

// mayDrainDatabase lets a database double, because workers often keep a record of each finished job.
func (sh *Shard) mayDrainDatabase(db int) bool {
	start, size := &sh.draining.databases[db], sh.Engine.Keys().WatchedBytes(db)
	if r := start.rise.Swap(nil); r != nil && time.Now().Before(r.endsAt) {
		start.bytes.Store(size)
	}
	return size <= 2*start.at(size)
}

func (sh *Shard) mayDrainDisk() bool {
	d := sh.Node.space.Decision()
	return d.MayDrain(sh.draining.disk.atUsage(d.Charged))
}

// DrainOption returns command.MayDrain if the limits in o, the result of ScriptOptionsIn, still admit draining.
func (sh *Shard) DrainOption(db int, o command.ScriptOptions) command.ScriptOptions {
	if o&command.NoRoom == 0 {
		sh.endDatabaseDraining(db)
		sh.draining.disk.reset()
		return 0
	}
	if o&(command.NoDisk|command.NoDatabaseRoom) == 0 ||
		o&command.NoDisk != 0 && !sh.mayDrainDisk() || sh.IsDatabaseFull(db) && !sh.mayDrainDatabase(db) {
		return 0
	}
	return command.MayDrain
}
