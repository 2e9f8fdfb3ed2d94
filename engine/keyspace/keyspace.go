// Package keyspace holds the state of one shard: the store as of log index A, and the front with the changes since.
//
//	state = store@A ⊕ front
//
// The package deals with keys, databases and time, and is independent of commands, the log format and Raft. One lock
// guards the whole state. Apply holds it exclusively for each log entry, and readers share it. Background work
// (checkpoints, fills, eviction, freeing) takes it for bounded steps only. A long entry admits fills, and reads of the
// keys that it has not changed.
//
// # Terms
//
// A key is resident if the front has an entry for it, cold if only the store may have it, and due if it has expired but
// has not been deleted yet. A fill loads cold keys into the front. A large collection consists of a root in its key's
// entry and of nodes, which are entries of a separate namespace. A position (namespace, slot, hash) orders keys and
// nodes. A recency word packs an entry's last access time and access counter. A note is metadata that is stored next to
// a key.
//
// # Files
//
//	tx.go          transactions: a command's view of the state
//	locks.go       the lock
//	admit.go       reads and fills during a long log entry
//	collection.go  access to collections and their nodes
//	detach.go      reads on workers, over snapshots
//	fill*.go       loading cold keys into the front, in batches
//	stubs.go       type, TTL and size of cold keys, without their values
//	ttl.go         changes of TTLs that leave the value alone
//	split.go       storing values in pieces after a partial write
//	probe.go       trial runs that find the cold nodes of a write
//	checkpoint.go  writing the front's changes to the store
//	scan.go        iterating over keys in position order
//	upkeep.go      dropping clean entries, compaction, freeing
//	evict_clean.go choosing clean entries to drop, under the shared lock
//	expiry*.go     finding expired keys
//	filter.go      building the filters that answer for absent keys
//	fields.go      expiry of hash fields and set members
//	notes.go       notes: cache, lock and eviction metadata of keys
//	unconfirmed.go popped elements whose delivery has not been confirmed
//	progress.go    progress of an import from a running server
//	recency.go     access tracking for LRU and LFU
//	memory.go      memory accounting; loading all data
//	bounds.go      memory limits within one log entry
//	placement.go   large collections whose nodes are outside their key's slot
//	hot.go         lists of the hottest entries, for warm-up after a restart
//	evict*.go      choosing keys to evict
//	slots.go       slot ownership and the steps of a migration
//	export.go      copying slots to another shard
//	import.go      receiving slots from another shard
//	libraries.go   function libraries
//	scripts*.go    scripts that the log refers to by hash
//	indexes.go     definitions of search indexes, and notifications for their contents
//	feeds*.go      change feeds
//	database_*.go  sizes, limits and eviction policies of databases
//	read_key.go    reads of single keys for search indexes
//	observe.go     change notifications for WATCH and other observers
//	hub.go         subscriptions and keyspace events
//
// # Notifications
//
// Apply notifies any number of subscribers of changes while it runs. There are two kinds:
//
//   - An Observer, registered with Observe, is notified of every change that WATCH counts, regardless of the command.
//   - A Listener, registered with Listen, receives the keyspace events of the given classes, with Redis's names and in
//     Redis's order.
//
// Both methods return a function that unsubscribes. A subscriber is called under the exclusive lock, so it must not
// change the state, block, or retain a key without copying it. It should collect messages and send them after Apply has
// returned. Every replica notifies its subscribers, and so does a node that replays its log after a restart. A
// subscriber that acts on behalf of the shard must therefore check Group.CanRead when it is notified, not when it
// sends. No result of Apply depends on subscribers.
//
// Each log entry loads the subscribers with one atomic operation. Without subscribers, a change costs one comparison;
// without listeners, no events are computed. The documentation of package command explains how a command's event is
// determined.
//
// The lock order is Keyspace.mu, then a subscriber's own lock, which must be a leaf. Observe, Listen and the functions
// that they return take no lock, and may be called under either.
package keyspace

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/internal/instant"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/internal/popindex"
	"github.com/larder-db/larder/internal/viewbudget"
	"github.com/larder-db/larder/lock"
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

	viewBudget *viewbudget.Budget // may be nil
	spillDir   string

	scriptLog func(level int, message string) // may be nil
	logger    *slog.Logger
	origin    string // Options.Origin

	shortCursors func() bool // see SetShortCursors; may be nil
	longScripts  LongScripts

	directories collection.Directories // see directories.go

	trace *lossTrace // nil unless the log is replayed after a salvage

	mu struct {
		stateLock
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
		freedCollections     int64                     // count of those that have been freed

		placements placements // collections that RENAME and MOVE have displaced

		indexes       []IndexDefinition // sorted by name; replaced, never modified
		indexListener IndexListener     // may be nil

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
		lastToken        uint64 // most recent fencing token; 0 if none has been issued
		tokenShift       int64  // milliseconds by which the time in tokens is ahead of the clock, after corrections or migrations
		followNoteLifted bool   // a standby is in the middle of applying source entries (following.go)
	}
	slots atomic.Pointer[Ownership] // written under the exclusive lock; nil if all slots are owned
	clock atomic.Int64              // highest timestamp applied, Unix milliseconds

	clockOffset        atomic.Int64           // see clock_offset.go
	clockResets        atomic.Uint64          // see clock.go
	expiredFieldSeenAt atomic.Int64           // log time at which an entry last met an expired field
	lastImportAt       atomic.Int64           // see Imported
	importCount        atomic.Int64           // upper bound on the progress notes; written under the exclusive lock
	shownProgress      atomic.Pointer[string] // see ShownProgress
	following          atomic.Pointer[Followed]
	fieldsToWarm       int // expired fields for which the next entry's trials may still fetch nodes; used only by Apply

	libraries atomic.Pointer[Libraries]   // written under the exclusive lock; nil if there are none
	scripts   atomic.Pointer[keptScripts] // likewise
	feeds     atomic.Pointer[FeedSet]     // likewise

	settings atomic.Pointer[DatabaseSettings] // written under the exclusive lock; nil if none have been logged

	admission          admission
	yieldCPU           func()                   // Options.YieldCPU
	eviction           lock.Mutex[evictionLock] // held while victims are chosen under the shared lock
	usage              usageTracker
	memory             memoryState
	fills              fillScheduler
	stubs              stubTable
	texts              textPlanner
	hub                hub
	copiers            sync.Pool // of *keyCopier
	due                dueScan
	checkpointProgress checkpointProgress
	evictedBytes       atomic.Int64
	storedKeys         atomic.Int64
	stored             atomic.Pointer[StoredData]
	watched            watchedSizes
	unconfirmed        popindex.Index
	drainStarts        [Databases]atomic.Pointer[loggedDrainStart]
	dequeuedAt         [Databases]atomic.Int64

	checkpointing atomic.Bool
	setsTTLsAlone atomic.Bool // see SetsTTLsAlone
}

// Open returns a keyspace with an empty front on top of o.Store. It initializes an empty store with a first checkpoint.
func Open(o Options) (*Keyspace, error) {
	if o.Workers == 0 {
		o.Workers = DefaultFillWorkers
	}
	ks := &Keyspace{store: o.Store, scriptLog: o.ScriptLog, logger: cmp.Or(o.Logger, slog.Default()), origin: o.Origin, spillDir: o.SpillDir}
	ks.fills.init(o.Workers, o.Clock)
	ks.mu.clock = o.Clock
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
	ks.mu.droppedSpaces, ks.mu.toDrop, ks.mu.toFree, ks.mu.placements = nil, nil, nil, nil
	ks.mu.dead, ks.mu.indexes, ks.mu.drops = map[collectionID]struct{}{}, nil, rangeDrops{}
	ks.feeds.Store(nil)
	ks.settings.Store(nil)
	ks.unconfirmed.RemoveIf(func(int, uint16) bool { return true })
	ks.mu.migrations, ks.mu.lastForgotten, ks.mu.emptyingCursor = nil, 0, emptyingCursor{}
	if ok {
		if err := ks.decodeState(m.State); err != nil {
			return err
		}
		ks.mu.lastStoredCollection = ks.mu.lastCollection
		ks.publishStored(m.Index, ks.measureStoredLocked())
		return errors.Join(ks.loadProgress(), ks.loadFollowed())
	}
	ks.importCount.Store(0)
	ks.following.Store(nil)
	ks.setShownProgress(nil)
	ks.mu.nextSpace, ks.mu.lastCollection, ks.mu.hasStreams, ks.mu.lastToken = 0, 0, false, 0
	ks.mu.maxKind, ks.mu.tokenShift, ks.mu.lastStoredCollection = value.None, 0, 0
	ks.clockResets.Store(0)
	ks.clockOffset.Store(0)
	ks.slots.Store(nil)
	ks.libraries.Store(nil)
	ks.scripts.Store(nil)
	for db := range FirstDatabases {
		ks.mu.dbs[db] = ks.newSpace()
	}
	ks.addDefaultSpaces(FirstDatabases)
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
			l.DefinitionsChanged(Installed, ks.mu.indexes)
		}
		return nil
	})
}

// Rewind is Replace for a return to the checkpoint at index, after which the same log entries are applied again. swap may
// only restore records of that checkpoint that were unreadable.
func (ks *Keyspace) Rewind(index uint64, swap func() error) error {
	return ks.resetState(swap, func() error {
		l := ks.mu.indexListener
		if r, ok := l.(RewindListener); ok {
			r.Rewound(index)
		} else if l != nil {
			l.AllChanged(Installed)
		}
		if l != nil {
			l.DefinitionsChanged(Installed, ks.mu.indexes)
		}
		return nil
	})
}

// CheckState returns an error if a store with this encoded state could not be opened.
func CheckState(state []byte) (err error) {
	ks := &Keyspace{}
	if ks.front, err = front.New(front.Options{Reserve: checkReserve, Hash: ks.hash, Slot: Slot}); err != nil {
		return err
	}
	return errors.Join(ks.decodeState(state), ks.front.Close())
}

// checkReserve is the address space for a temporary front that holds no entries.
const checkReserve = 64 << 20

// resetState calls before, rebuilds the state from the store, and calls after, all under the exclusive lock. It fails
// without changes if a checkpoint or a view is in progress, or if before fails.
func (ks *Keyspace) resetState(before, after func() error) error {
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
	m, ok := ks.store.Meta()
	ks.due.reset() // keys whose deletion will be replayed exist again
	ks.clock.Store(0)
	ks.invalidateExports(AllDatabases())
	ks.stubs = stubTable{}
	ks.front.Clear()
	if err := ks.rebuild(m, ok); err != nil {
		return err
	}
	defer ks.hub.notifyReplaced()
	ks.memory.resets.Add(1)
	ks.directories.Clear()
	ks.mu.replaying = true
	defer func() { ks.mu.replaying = false }()
	return after()
}

// ErrViewed is returned by Reload and Replace while a long-running read holds a view. Nothing has been changed.
var ErrViewed = errors.New("a long-running read is in progress")

// Versions of the encoded state that each checkpoint stores. Integers are uvarints unless noted:
//
//	version     1 byte
//	seed        8 bytes, little-endian
//	clock       Unix milliseconds; then the number of its resets and the shift of tokens (from version 14)
//	offset      of the clock, in two's complement (from version 16)
//	next        number of the next namespace
//	collections number of the last large collection (from version 2)
//	streams     1 if a stream has ever been stored, else 0 (from version 7)
//	token       most recent fencing token (from version 8)
//	newest      highest kind of value that has been stored (from version 9)
//	databases   number of databases that follow (from version 4; FirstDatabases before)
//	per database:
//	            namespace number
//	            number of keys with a TTL
//	            number of hashes and sets with field TTLs (from version 7)
//	            keys per slot; see appendSlotCounts
//	            nodes per slot, in the same encoding (from version 2)
//	slots       see slots_state.go (from version 3)
//	libraries   see libraries.go (from version 5)
//	scripts     see scripts.go (from version 5)
//	placements  see placement.go (from version 10)
//	indexes     see indexes.go (from version 11)
//	feeds       see feeds_state.go (from version 12)
//	settings    see database_settings.go (from version 13)
//
// A checkpoint uses the lowest version that can represent the state, so that older releases can open it where possible.
// Versions 1 and 2 are only read. The others are written in these cases:
//
//	3   none of the following applies
//	4   a database beyond FirstDatabases has been used
//	5   there are libraries or scripts
//	6   a stream has been stored; same layout as 5, but releases without streams reject it
//	7   hash fields have TTLs
//	8   there are notes, or a token has been issued; the hidden databases follow the visible ones
//	9   a JSON document, filter or sketch has been stored
//	10  large collections are displaced
//	11  search indexes are defined
//	12  change feeds are defined
//	13  settings of databases have been logged
//	14  the clock has been reset, or slots have come from a shard whose clock has
//	15  databases have migrated separately
//	16  the clock has an offset
//	18  a database has redelivery, or popped elements are unconfirmed
const (
	stateVersion            = stateWithRedelivery
	stateWithRedelivery     = 18
	stateWithOffset         = 16
	stateWithoutOffset      = 15
	stateWithOneSlotTable   = 14
	stateWithoutResets      = 13
	stateWithoutSettings    = 12
	stateWithoutFeeds       = 11
	stateWithoutIndexes     = 10
	stateWithoutPlacements  = 9
	stateWithoutDocuments   = 8
	stateWithoutNotes       = 7
	stateWithoutFields      = 6
	stateWithoutStreams     = 5
	stateWithoutLibraries   = 4
	stateWithFirstDatabases = 3
)

// checkpointState is the part of the state that BeginCheckpoint captures under the lock.
type checkpointState struct {
	seed        uint64
	clock       int64
	clockResets uint64
	clockOffset int64
	tokenShift  int64
	nextSpace   uint32
	dbs         [totalDatabases]*front.Space
	usedDBs     int // number of databases to encode
	keysWithTTL [totalDatabases]int64
	keys        int64

	keysWithFieldTTLs  [totalDatabases]int64 // hashes and sets with field TTLs, per database
	totalWithFieldTTLs int64

	lastCollection uint64
	lastToken      uint64
	placements     placements
	indexes        []IndexDefinition
	feeds          *FeedSet
	settings       DatabaseSettings

	unconfirmedSlots []uint64

	slots         *Ownership
	migrations    []migration
	lastForgotten uint64
	libraries     *Libraries
	scripts       []*KeptScript
	hasStreams    bool
	maxKind       value.Kind
}

// captureStateLocked returns the parts of the current state that a checkpoint stores as metadata.
func (ks *Keyspace) captureStateLocked() checkpointState {
	t := checkpointState{seed: ks.mu.seed, clock: ks.clock.Load(), nextSpace: ks.mu.nextSpace, dbs: ks.mu.dbs, lastCollection: ks.mu.lastCollection}
	t.slots, t.migrations, t.lastForgotten = ks.Ownership(), cloneMigrations(ks.mu.migrations), ks.mu.lastForgotten
	t.usedDBs, t.libraries, t.scripts = FirstDatabases, ks.Libraries(), ks.scripts.Load().list()
	t.hasStreams, t.maxKind, t.lastToken, t.placements = ks.mu.hasStreams, ks.mu.maxKind, ks.mu.lastToken, ks.mu.placements
	t.clockResets, t.clockOffset, t.tokenShift = ks.ClockResets(), ks.ClockOffset(), ks.mu.tokenShift
	t.indexes, t.feeds, t.settings = ks.mu.indexes, ks.Feeds(), ks.DatabaseSettings()
	t.unconfirmedSlots = ks.unconfirmedSlots()
	for db, sp := range t.dbs {
		t.keysWithTTL[db], t.keysWithFieldTTLs[db] = sp.Timed(), sp.TimedFields()
		t.totalWithFieldTTLs += t.keysWithFieldTTLs[db]
		if db < Databases {
			t.keys += sp.Len()
		}
		if db >= t.usedDBs && (sp.Number != defaultSpaceNumber(db) || sp.Len()+sp.Nodes.Len() > 0) {
			t.usedDBs = db + 1
		}
	}
	return t
}

// encode serializes the state in the lowest version that can represent it. counts[i] holds the number of live entries
// per slot of spaces[i].
func (t *checkpointState) encode(spaces []*front.Space, counts [][]uint32) []byte {
	b := []byte{stateWithFirstDatabases}
	switch {
	case t.usesRedelivery():
		b[0] = stateWithRedelivery
	case t.clockOffset != 0:
		b[0] = stateWithOffset
	case t.slots.ByDatabase():
		b[0] = stateWithoutOffset
	case t.clockResets > 0 || t.tokenShift > 0:
		b[0] = stateWithOneSlotTable
	case len(t.settings.List) > 0 || t.feeds.hasByteLimits():
		b[0] = stateWithoutResets
	case t.feeds != nil:
		b[0] = stateWithoutSettings
	case len(t.indexes) > 0:
		b[0] = stateWithoutFeeds
	case len(t.placements) > 0:
		b[0] = stateWithoutIndexes
	case t.maxKind > value.Stream:
		b[0] = stateWithoutPlacements
	case t.lastToken > 0 || t.usedDBs > Databases:
		b[0] = stateWithoutDocuments
	case t.totalWithFieldTTLs > 0:
		b[0] = stateWithoutNotes
	case t.hasStreams:
		b[0] = stateWithoutFields
	case t.libraries != nil || len(t.scripts) > 0:
		b[0] = stateWithoutStreams
	case t.usedDBs > FirstDatabases:
		b[0] = stateWithoutLibraries
	}
	b = binary.LittleEndian.AppendUint64(b, t.seed)
	b = binary.AppendUvarint(b, uint64(t.clock))
	if b[0] > stateWithoutResets {
		b = appendNumbers(b, t.clockResets, uint64(t.tokenShift))
	}
	if b[0] > stateWithoutOffset {
		b = binary.AppendUvarint(b, uint64(t.clockOffset))
	}
	b = binary.AppendUvarint(b, uint64(t.nextSpace))
	b = binary.AppendUvarint(b, t.lastCollection)
	if b[0] > stateWithoutFields {
		streams := byte(0)
		if t.hasStreams {
			streams = 1
		}
		b = append(b, streams)
	}
	if b[0] > stateWithoutNotes {
		b = binary.AppendUvarint(b, t.lastToken)
	}
	if b[0] > stateWithoutDocuments {
		b = append(b, byte(t.maxKind))
	}
	if b[0] > stateWithFirstDatabases {
		b = binary.AppendUvarint(b, uint64(t.usedDBs))
	}
	for db, sp := range t.dbs[:t.usedDBs] {
		b = binary.AppendUvarint(b, uint64(sp.Number))
		b = binary.AppendUvarint(b, uint64(t.keysWithTTL[db]))
		if b[0] > stateWithoutFields {
			b = binary.AppendUvarint(b, uint64(t.keysWithFieldTTLs[db]))
		}
		for _, sp := range []*front.Space{sp, sp.Nodes} {
			var slots []uint32
			if i := slices.Index(spaces, sp); i >= 0 {
				slots = counts[i]
			}
			b = appendSlotCounts(b, slots)
		}
	}
	b = t.appendSlots(b, b[0])
	if b[0] >= stateWithoutStreams {
		b = appendScripts(t.libraries.append(b), t.scripts)
	}
	if b[0] > stateWithoutPlacements {
		b = t.placements.append(b)
	}
	if b[0] > stateWithoutIndexes {
		b = appendIndexes(b, t.indexes)
	}
	if b[0] > stateWithoutFeeds {
		b = t.feeds.append(b)
	}
	if b[0] > stateWithoutSettings {
		b = append(b, t.settings.encodeLimits()...)
	}
	if b[0] >= stateWithRedelivery {
		b = t.appendRedelivery(b)
	}
	return b
}

// appendSlotCounts encodes the non-zero counts as pairs of (empty slots to skip, count), terminated by a skip of
// front.Slots.
func appendSlotCounts(b []byte, slots []uint32) []byte {
	skip := uint64(0)
	for _, n := range slots {
		if n == 0 {
			skip++
			continue
		}
		b = binary.AppendUvarint(b, skip)
		b = binary.AppendUvarint(b, uint64(n))
		skip = 0
	}
	return binary.AppendUvarint(b, front.Slots)
}

// stateReader decodes an encoded state. ok becomes false at the first malformed field.
type stateReader struct {
	b  []byte
	ok bool
}

// uvarint decodes the next integer. If that is malformed, it clears r.ok and returns 0.
func (r *stateReader) uvarint() uint64 {
	v, n := binary.Uvarint(r.b)
	if n <= 0 {
		r.ok, r.b = false, nil
		return 0
	}
	r.b = r.b[n:]
	return v
}

// slotCounts decodes the output of appendSlotCounts. It returns nil if all counts are zero.
func (r *stateReader) slotCounts() (slots []uint32) {
	for i := uint64(0); ; i++ {
		skip := r.uvarint()
		if !r.ok || skip > front.Slots {
			r.ok = false
			return nil
		}
		if i += skip; i >= front.Slots {
			return slots
		}
		if slots == nil {
			slots = make([]uint32, front.Slots)
		}
		slots[i] = uint32(r.uvarint())
	}
}

// StateSeed returns the hash seed of an encoded state.
func StateSeed(b []byte) (uint64, error) {
	if len(b) < 9 || b[0] == 0 || b[0] > stateVersion {
		return 0, fmt.Errorf("%w: unknown version", ErrState)
	}
	return binary.LittleEndian.Uint64(b[1:]), nil
}

// decodeState initializes the keyspace and the namespaces of its empty front from an encoded state.
func (ks *Keyspace) decodeState(b []byte) error {
	if len(b) < 9 || b[0] == 0 || b[0] > stateVersion {
		return fmt.Errorf("%w: unknown version", ErrState)
	}
	large := b[0] > 1
	ks.mu.seed = binary.LittleEndian.Uint64(b[1:])
	r := &stateReader{b: b[9:], ok: true}
	ks.clock.Store(int64(r.uvarint()))
	resets := uint64(0)
	if ks.mu.tokenShift = 0; b[0] > stateWithoutResets {
		resets, ks.mu.tokenShift = r.uvarint(), int64(r.uvarint())
	}
	ks.clockResets.Store(resets)
	offset := int64(0)
	if b[0] > stateWithoutOffset {
		offset = int64(r.uvarint())
	}
	ks.clockOffset.Store(offset)
	ks.mu.nextSpace = uint32(r.uvarint())
	if large {
		ks.mu.lastCollection = r.uvarint()
	}
	ks.mu.hasStreams = b[0] > stateWithoutStreams
	if b[0] > stateWithoutFields {
		ks.mu.hasStreams = r.uvarint() > 0
	}
	ks.mu.lastToken = 0
	if b[0] > stateWithoutNotes {
		ks.mu.lastToken = r.uvarint()
	}
	ks.mu.maxKind = value.None
	if b[0] > stateWithoutDocuments {
		newest := r.uvarint()
		if newest > uint64(value.Newest) {
			return fmt.Errorf("%w: there are values of kind %d", ErrState, newest)
		}
		ks.mu.maxKind = value.Kind(newest)
	}
	used := uint64(FirstDatabases)
	if b[0] > stateWithFirstDatabases {
		if used = r.uvarint(); used > totalDatabases {
			return fmt.Errorf("%w: %d databases", ErrState, used)
		}
	}
	ks.storedKeys.Store(0)
	for db := range int(used) {
		number := uint32(r.uvarint())
		timed, fields := int64(r.uvarint()), int64(0)
		if b[0] > stateWithoutFields {
			fields = int64(r.uvarint())
		}
		slots := r.slotCounts()
		var nodes []uint32
		if large {
			nodes = r.slotCounts()
		}
		if !r.ok {
			return fmt.Errorf("%w: bad slot counts", ErrState)
		}
		ks.mu.dbs[db] = ks.addSpace(number, slots, timed, nodes)
		ks.mu.dbs[db].SetTimedFields(fields)
		if db < Databases {
			ks.storedKeys.Add(ks.mu.dbs[db].Len())
		}
	}
	ks.addDefaultSpaces(int(used))
	if b[0] <= 2 {
		ks.slots.Store(nil)
	} else if err := ks.decodeSlots(r, b[0]); err != nil {
		return err
	}
	return ks.decodeSections(r, b[0])
}

// decodeSections decodes the parts of an encoded state that follow the slots.
func (ks *Keyspace) decodeSections(r *stateReader, version byte) (err error) {
	var libraries *Libraries
	var scripts *keptScripts
	if version > stateWithoutLibraries {
		if libraries, err = r.libraries(); err != nil {
			return err
		}
		if len(r.b) > 0 { // the earliest states with libraries have no scripts section
			if scripts, err = r.scripts(ks); err != nil {
				return err
			}
		}
	}
	ks.libraries.Store(libraries)
	ks.scripts.Store(scripts)
	if version > stateWithoutPlacements {
		if err := ks.decodePlacements(r); err != nil {
			return err
		}
	}
	if version > stateWithoutIndexes {
		ks.mu.indexes, err = r.indexes()
	}
	if version > stateWithoutFeeds && err == nil {
		err = ks.decodeFeeds(r)
	}
	if version > stateWithoutSettings && err == nil {
		err = ks.decodeDatabaseSettings(r, version)
	}
	if version >= stateWithRedelivery && err == nil {
		err = ks.decodeUnconfirmed(r)
	}
	return err
}

// Stored returns the approximate number of keys in the store.
func (ks *Keyspace) Stored() int64 { return ks.storedKeys.Load() }

// UsedDatabases returns one more than the number of the highest non-empty database, or 0 if all are empty.
func (ks *Keyspace) UsedDatabases() int {
	ks.mu.shardLock.RLock()
	defer ks.mu.RUnlock()
	return ks.usedDatabasesLocked()
}

func (ks *Keyspace) usedDatabasesLocked() int {
	n := Databases
	for n > 0 && ks.mu.dbs[n-1].Len() == 0 {
		n--
	}
	return n
}

// Stats holds statistics of a keyspace.
type Stats struct {
	front.Stats
	Keys    [Databases]int64 // live keys per database, excluding importing and foreign slots
	Timed   [Databases]int64 // keys with a TTL
	Fields  [Databases]int64 // hashes and sets with field TTLs
	Due     [Databases]int64 // average expiry time of resident keys, Unix milliseconds; 0 if unknown
	Stale   int64            // expired keys found by the last pass over the front
	Looked  int64            // all keys with a TTL found by that pass
	Nodes   int64            // nodes of large collections
	Notes   int64            // see notes.go
	Budget  int64
	Evicted int64 // total bytes of clean entries dropped from the front
	Misses  int64 // number of requests for cold keys and nodes
	Cold    bool  // some keys may be cold
}

// Len returns the number of keys in a database, excluding importing and foreign slots.
func (ks *Keyspace) Len(db int) int64 {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	return ks.visibleLen(db)
}

// Stats returns the keyspace's statistics. They do not include the backlog.
func (ks *Keyspace) Stats() Stats {
	ks.mu.shardLock.RLock()
	defer ks.mu.RUnlock()
	s := Stats{Stats: ks.front.Stats(), Budget: ks.budget.Load(), Evicted: ks.evictedBytes.Load(), Misses: ks.fills.requests.Load(), Cold: !ks.front.AllComplete()}
	for _, sp := range ks.mu.dbs[Databases:] {
		s.Notes += sp.Len()
	}
	for db, sp := range ks.mu.dbs[:Databases] {
		s.Keys[db], s.Timed[db], s.Fields[db] = ks.visibleLen(db), sp.Timed(), sp.TimedFields()
		s.Nodes += sp.Nodes.Len()
		d := &ks.due.ttlStats[db]
		s.Due[db] = instant.Shift(d.meanDeadline.Load(), ks.ClockOffset())
		s.Stale += d.lastExpired.Load()
		s.Looked += d.lastSeen.Load()
	}
	s.Freeing += int64(len(ks.mu.toFree))
	s.Freed += ks.mu.freedCollections
	return s
}
