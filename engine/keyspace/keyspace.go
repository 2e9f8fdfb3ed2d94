package keyspace

import (
	"cmp"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/internal/lock"
)

// Databases is the number of databases. It is a constant because Apply must not depend on the configuration, which may
// restrict clients to fewer.
const Databases = 128

// totalDatabases includes the hidden databases that hold notes (notes.go).
const totalDatabases = 2 * Databases

// FirstDatabases is the number of databases in the first releases. Every stored state includes them. Logs of those
// releases may contain commands that were rejected for naming a higher database, and a replay must reject them again.
const FirstDatabases = 16

// ErrState indicates that the stored state is corrupt or has an unknown version.
var ErrState = errors.New("the stored state of the key space cannot be read")

// Options configures a Keyspace.
type Options struct {
	Store   *store.Store
	Random  func() uint64 // generates the hash seed of a new keyspace; required
	Budget  int64         // memory budget of the front in bytes; 0 for no limit
	Reserve int64         // address space to reserve for the front; 0 for the default
	Workers int           // maximum number of concurrent cold reads; 0 for DefaultFillWorkers

	// Clock is a monotonic clock that times the exclusive lock, and cold reads in order to size their batches. It affects no result. Optional.
	Clock func() time.Duration
	// YieldCPU is called without the lock between the parts of a long log entry, and between batches of fills. It lets other threads use
	// the CPU, and must not sleep. Optional.
	YieldCPU func()

	// SpillDir is the directory of the temporary files for data beyond the budget. Without it, one entry may take any amount of memory.
	SpillDir string

	// ScriptLog, if set, receives the messages that scripts pass to redis.log, with the levels of package script.
	ScriptLog func(level int, message string)

	// Origin is the CPU architecture whose results the entries up to feature level 8 have. The default is that of this build.
	Origin string

	// Logger receives the stacks of commands that panic. The default is slog.Default.
	Logger *slog.Logger
}

// Keyspace is the state of one shard. Its methods are safe for concurrent use unless documented otherwise.
type Keyspace struct {
	store  *store.Store
	front  *front.Front // guarded by mu
	budget atomic.Int64

	viewBudget *front.ViewBudget // may be nil
	spillDir   string

	scriptLog func(level int, message string) // may be nil
	logger    *slog.Logger
	origin    string // Options.Origin

	longScripts LongScripts

	directories collection.Directories // see directories.go
	documents   indexedDocuments

	trace *lossTrace // nil unless the log is replayed after a salvage

	backlog atomic.Pointer[Backlog] // nil if there is none

	mu struct {
		shardLock
		dbs           [totalDatabases]*front.Space
		nextSpace     uint32 // number of the next new namespace
		drops         rangeDrops
		droppedSpaces []uint32 // namespaces that the next checkpoint removes from the store
		commitFailed  bool     // the last checkpoint could not be written
		seed          uint64
		changes       int64  // see Changes
		settleSteps   uint64 // number of steps in which checkpoints have marked entries clean (fill.go)

		lastCollection       uint64                    // number of the most recently created large collection
		lastStoredCollection uint64                    // lastCollection when the latest checkpoint began; the store has no higher one
		dead                 map[collectionID]struct{} // deleted collections with nodes left in the front or store
		toDrop               []deadCollection          // those that the next checkpoint removes from the store
		toFree               []deadCollection          // those that remain to be freed in the front
		nodeChanges          uint64                    // see LargeCollectionChanges
		freedCollections     int64                     // count of those that have been freed

		placements     placements // collections that RENAME and MOVE have displaced
		displacedSlots slotBits   // the slots of their keys

		indexListener IndexListener // may be nil

		feedTracker *feedTracker // nil until there is a feed

		fruitlessSize int64 // of the front, if makeRoomLocked last found nothing to evict; otherwise 0

		migrations     []migration // current and past migrations of this shard, sorted by ID
		lastForgotten  uint64      // highest ID that has been pruned from migrations
		emptyingCursor emptyingCursor
		exports        []*SlotExport
		replaying      bool       // Reload is replaying entries whose events were already emitted
		hasStreams     bool       // a stream has been stored at some point
		maxKind        value.Kind // highest kind of value that has been stored
		// scriptUses is the counter behind KeptScript.lastUse.
		scriptUses       uint64
		lastToken        uint64      // most recent fencing token; 0 if none has been issued
		tokenShift       int64       // milliseconds by which the time in tokens is ahead of the clock, after corrections or migrations
		checkpoint       *Checkpoint // the one in progress, or nil
		followNoteLifted bool        // a standby is in the middle of applying source entries (following.go)
	}
	clock atomic.Int64 // highest timestamp applied, Unix milliseconds

	clockOffset        atomic.Int64           // see clock_offset.go
	clockResets        atomic.Uint64          // see clock.go
	expiredFieldSeenAt atomic.Int64           // log time at which an entry last met an expired field
	lastImportAt       atomic.Int64           // see Imported
	importCount        atomic.Int64           // upper bound on the progress notes; written under the exclusive lock
	shownProgress      atomic.Pointer[string] // see ShownProgress
	following          atomic.Pointer[Followed]
	claims             claimIndex
	fieldsToWarm       int // expired fields for which the next entry's trials may still fetch nodes; used only by Apply

	currentCatalog atomic.Pointer[catalog] // written under the exclusive lock; never nil

	admission          admission
	yieldCPU           func()                   // Options.YieldCPU
	eviction           lock.Mutex[evictionLock] // held while victims are chosen under the shared lock
	usage              usageTracker
	memory             memoryState
	fills              fillScheduler
	stubs              stubTable
	deferred           deferredLookups
	texts              textPlanner
	hub                hub
	copiers            sync.Pool // of *keyCopier
	due                dueScan
	checkpointProgress checkpointProgress
	evictedBytes       atomic.Int64
	storedKeys         atomic.Int64
	stored             atomic.Pointer[StoredData]
	tableGarbage       atomic.Pointer[tableGarbage] // see StoreMetrics
	watched            watchedSizes
	slotAverages       slotAverages
	unconfirmed        PopIndex
	hasImported        atomic.Bool         // see HasImported
	suspect            atomic.Pointer[Key] // see TakeSuspect
	drainStarts        [Databases]atomic.Pointer[loggedDrainStart]
	dequeuedAt         [Databases]atomic.Int64
	queues             queueMarks
	undo               undoState
	exposure           exposure

	checkpointing atomic.Bool
	setsTTLsAlone atomic.Bool // see SetsTTLsAlone
}

// Open returns a keyspace with an empty front on top of o.Store. It initializes an empty store with a first checkpoint.
func Open(o Options) (*Keyspace, error) {
	if o.Workers == 0 {
		o.Workers = DefaultFillWorkers
	}
	ks := &Keyspace{store: o.Store, scriptLog: o.ScriptLog, logger: cmp.Or(o.Logger, slog.Default()), origin: o.Origin, spillDir: o.SpillDir}
	ks.currentCatalog.Store(&catalog{})
	ks.fills.init(o.Workers, o.Clock)
	ks.mu.clock = o.Clock
	ks.deferred.turn = make(chan struct{}, 1)
	ks.yieldCPU = func() {}
	if o.YieldCPU != nil {
		ks.yieldCPU = o.YieldCPU
	}
	m, ok := o.Store.Meta()
	if !ok {
		ks.mu.seed = o.Random()
	}
	f, err := front.New(front.Options{Reserve: o.Reserve, Hash: ks.hash, Slot: Slot, SpillDir: o.SpillDir})
	if err != nil {
		return nil, err
	}
	ks.front = f
	ks.SetBudget(o.Budget)
	if err = ks.rebuild(m, ok); err == nil && !ok {
		err = ks.bootstrap()
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return ks, nil
}

// bootstrap writes the first checkpoint, at index 0. It makes the hash seed durable before any position depends on it.
func (ks *Keyspace) bootstrap() error {
	c, err := ks.BeginCheckpoint()
	if err != nil {
		return err
	}
	return c.Commit(0, 0, nil, 0)
}

// rebuild initializes the state and the empty front from the checkpoint metadata m. If ok is false, there is no
// checkpoint, and it creates an empty state.
func (ks *Keyspace) rebuild(m store.Meta, ok bool) error {
	ks.mu.droppedSpaces, ks.mu.toDrop, ks.mu.toFree = nil, nil, nil
	ks.setPlacementsLocked(nil)
	ks.mu.dead, ks.mu.drops = map[collectionID]struct{}{}, rangeDrops{}
	ks.unconfirmed.RemoveIf(func(int, uint16) bool { return true })
	ks.mu.migrations, ks.mu.lastForgotten, ks.mu.emptyingCursor = nil, 0, emptyingCursor{}
	if ok {
		if err := ks.decodeState(m.State); err != nil {
			return err
		}
		ks.mu.lastStoredCollection = ks.mu.lastCollection
		ks.publishStored(m.Index, ks.measureStoredLocked())
		return errors.Join(ks.loadProgress(), ks.loadFollowed(), ks.loadClaims())
	}
	ks.importCount.Store(0)
	for db := range Databases {
		ks.claims.forget(db, func(uint16) bool { return true })
	}
	ks.queues.reset(DatabaseSet{})
	ks.following.Store(nil)
	ks.setShownProgress(nil)
	ks.mu.nextSpace, ks.mu.lastCollection, ks.mu.hasStreams, ks.mu.lastToken = 0, 0, false, 0
	ks.mu.maxKind, ks.mu.tokenShift, ks.mu.lastStoredCollection = value.None, 0, 0
	ks.clockResets.Store(0)
	ks.clockOffset.Store(0)
	for db := range FirstDatabases {
		ks.mu.dbs[db] = ks.newSpace()
	}
	ks.addDefaultSpaces(FirstDatabases)
	ks.replaceCatalogLocked(&catalog{})
	return nil
}

// defaultSpaceNumber returns the namespace number that a database beyond FirstDatabases has until it is flushed or
// swapped. The number is the same on all replicas, although stored states omit unused databases.
func defaultSpaceNumber(db int) uint32 { return store.Nodes>>1 + uint32(db) }

// addDefaultSpaces creates empty namespaces for the unused databases, numbered from and higher.
func (ks *Keyspace) addDefaultSpaces(from int) {
	for db := from; db < totalDatabases; db++ {
		ks.mu.dbs[db] = ks.addSpace(defaultSpaceNumber(db), nil, 0, nil)
	}
}

// newSpace creates an empty namespace with a new number.
func (ks *Keyspace) newSpace() *front.Space {
	ks.mu.nextSpace++
	return ks.addSpace(ks.mu.nextSpace-1, nil, 0, nil)
}

// addSpace adds a key namespace and its node namespace to the front. stored and nodes are the per-slot counts in the
// store, and timed is the number of keys with a TTL.
func (ks *Keyspace) addSpace(number uint32, stored []uint32, timed int64, nodes []uint32) *front.Space {
	sp := ks.front.AddSpace(number, stored, timed)
	ks.front.AddNodes(sp, number|store.Nodes, nodes)
	return sp
}

// hash returns the 48-bit hash that orders a key within its slot. The seed is random for each cluster, so that clients
// cannot construct colliding keys.
func (ks *Keyspace) hash(key []byte) uint64 { return hashOf(key, ks.mu.seed) }

func hashOf(key []byte, seed uint64) uint64 { return xxh3.HashSeed(key, seed) >> 16 }

// Places returns a function that computes the slot and hash of a key in a keyspace with the given seed.
func Places(seed uint64) store.Place {
	return func(key []byte) (uint16, uint64) { return Slot(key), hashOf(key, seed) }
}

// Close waits for pending fills and releases the front's memory. The caller remains responsible for closing the store.
func (ks *Keyspace) Close() error {
	ks.fills.close()
	ks.mu.Lock()
	defer ks.mu.Unlock()
	return ks.front.Close()
}

// Clock returns the highest timestamp applied, in Unix milliseconds.
func (ks *Keyspace) Clock() int64 { return ks.clock.Load() }

// SetBudget sets the memory budget of the front in bytes. 0 means no limit.
func (ks *Keyspace) SetBudget(n int64) {
	ks.limitDirectories(n)
	ks.budget.Store(n)
	ks.front.SetLimit(spillLimit(n))
	ks.fills.setBudget(n)
}

// Reload discards the front, restores the state of the last checkpoint, and calls replay to apply the log entries after
// it. It holds the exclusive lock throughout.
func (ks *Keyspace) Reload(replay func() error) error {
	return ks.resetState(func() error {
		if ks.mu.followNoteLifted {
			return ErrCheckpointing
		}
		return nil
	}, replay)
}

// Replace calls swap to install another state in the store, then discards the front and continues with the new state.
// It holds the exclusive lock throughout. If swap fails, nothing has changed. If Replace fails after swap, the keyspace
// is unusable, so the caller must validate the new state with CheckState first.
func (ks *Keyspace) Replace(swap func() error) error {
	return ks.resetState(swap, func() error {
		if l := ks.mu.indexListener; l != nil {
			l.AllChanged(Installed)
			l.DefinitionsChanged(Installed, ks.catalog().indexes)
		}
		return nil
	})
}

// Rewind is Replace for a return to the checkpoint at index, after which the same log entries are applied again. swap may
// only restore records of that checkpoint that were unreadable.
func (ks *Keyspace) Rewind(index uint64, swap func() error) error {
	return ks.resetState(swap, func() error {
		if l := ks.mu.indexListener; l != nil {
			l.Rewound(index)
			l.DefinitionsChanged(Installed, ks.catalog().indexes)
		}
		return nil
	})
}

// CheckState returns an error if a store with this encoded state could not be opened.
func CheckState(state []byte) error {
	_, err := SummarizeState(state)
	return err
}

// checkReserve is the address space for a temporary front that holds no entries.
const checkReserve = 64 << 20

// resetState calls before, rebuilds the state from the store, and calls after, all under the exclusive lock. It fails
// without changes if a checkpoint or a view is in progress, or if before fails.
func (ks *Keyspace) resetState(before, after func() error) error {
	ks.applyWholeBacklog()
	ks.mu.Lock()
	defer ks.mu.Unlock()
	if !ks.checkpointing.CompareAndSwap(false, true) {
		return ErrCheckpointing
	}
	defer ks.checkpointing.Store(false) // before the unlock, for which BeginCheckpoint may be waiting
	if ks.front.Walked() {
		return ErrViewed
	}
	if err := before(); err != nil {
		return err
	}
	if err := ks.returnToCheckpointLocked(); err != nil {
		return err
	}
	defer ks.hub.notifyReplaced()
	ks.mu.replaying = true
	defer func() { ks.mu.replaying = false }()
	return after()
}

// returnToCheckpointLocked discards the front, and rebuilds the state from the store.
func (ks *Keyspace) returnToCheckpointLocked() error {
	m, ok := ks.store.Meta()
	ks.due.reset() // keys whose deletion will be replayed exist again
	ks.clock.Store(0)
	ks.invalidateExports(AllDatabases())
	ks.stubs = stubTable{}
	ks.deferred.discardLocked()
	ks.front.Clear()
	if err := ks.rebuild(m, ok); err != nil {
		return err
	}
	ks.memory.resets.Add(1)
	ks.directories.Clear()
	return nil
}

// ErrViewed is returned by Reload and Replace while a long-running read holds a view. Nothing has been changed.
var ErrViewed = errors.New("a long-running read is in progress")
