package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/slotstats"
	"github.com/larder-db/larder/internal/tables"
	"github.com/larder-db/larder/internal/tick"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/search/budget"
	"github.com/larder-db/larder/server/certs"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/access/adminport"
	"github.com/larder-db/larder/server/internal/clustering/clock"
	eventlog "github.com/larder-db/larder/server/internal/clustering/events"
	"github.com/larder-db/larder/server/internal/clustering/health"
	"github.com/larder-db/larder/server/internal/forwarding/ledger"
	"github.com/larder-db/larder/server/internal/limits/diskspace"
	"github.com/larder-db/larder/server/internal/limits/eviction"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/limits/memory"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/observe/waits"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/internal/storage/archiver"
	"github.com/larder-db/larder/server/internal/storage/scrub"
	"github.com/larder-db/larder/server/internal/storage/standby"
)

// Node owns a data directory: the shared log, Raft's stable store, and the shard replicas, which open and close while
// it runs (shard.go). It opens, wires and closes the components that work on them.
type Node struct {
	// reports an error that must terminate the process
	Fatal func(error)

	AOF         *aof.Log
	QueryMemory budget.Pool              // of searches
	Tables      int64                    // limit on the stores' open tables and value files
	Threads     int                      // number of event loops
	Clustered   bool                     // cluster mode: commands are routed by slot, and clients are redirected
	Shards      atomic.Pointer[[]*Shard] // open shards except the meta group, sorted by ID; copy-on-write
	Routing     atomic.Pointer[Routing]
	Opening     lock.Mutex[openingLock] // held while a shard opens or closes

	ledgers      ledger.Node
	slotCounters slotstats.Counters
	Combined     metadata.CombinedDatabases

	Member       *Member
	Certificates certs.Settings
	AdminCalled  atomic.Pointer[func(r *http.Request, status int)] // called after each admin API request, if set

	Console atomic.Pointer[adminport.Console] // nil while the server is starting or stopping
	// DefaultMayCall is admin.Access.Default; nil until the users are known.
	DefaultMayCall atomic.Pointer[func(r *http.Request, changes bool) *admin.Refusal]

	scripts scriptControl

	WarnedDatabases atomic.Bool // NoteDatabases has logged its warning

	Scheduled   atomic.Bool  // a BGREWRITEAOF is waiting for the running checkpoint
	ExpireOff   atomic.Bool  // DEBUG SET-ACTIVE-EXPIRE 0
	Replicated  atomic.Bool  // some local shard has another replica
	Peers       atomic.Int32 // number of other nodes in the cluster
	Moving      atomic.Bool  // slots or replicas are moving between nodes, so background work slows down
	WriteDelays WriteDelays
	Expiry      expiry
	Expired     atomic.Int64 // number of expired keys that this node has deleted as a leader

	ExpiredIn, EvictedIn local.RemovedKeys

	Evicted   atomic.Int64 // number of keys evicted
	StartHeap int64        // size of the Go heap after the data was opened
	Latency   LatencyMonitor
	Wall      process.WallClock
	DiskStall diskStall

	blockedSyncTime atomic.Int64 // see BlockedSyncTime
	Pause           pause

	config   *config.Config
	log      *slog.Logger
	options  Options
	data     dataDir
	clock    raftfsm.NodeClock
	sessions sessionLink
	events   events

	deliveries deliveries
	waits      waits.Recorder

	skipsFairness atomic.Bool

	activity tick.Activity    // the fronts change, or writes are stalled
	tasks    background.Group // the background loops, and the jobs of all shards
	pacer    workPacer
	checkNow chan struct{} // wakes scheduleCheckpoints

	space   *diskspace.Manager
	memory  *memory.Manager
	evictor *eviction.Evictor
	// for observers; the evictor itself reads current sizes
	databaseUsage background.Published[[keyspace.Databases]eviction.DatabaseUsage]
	databases     *eviction.Settings
	services      services
}

// services are the components that the control API and the admin API expose.
type services struct {
	backups  *archiver.Service
	standby  *standby.Service
	scrubber *scrub.Scrubber
	clock    *clock.Monitor
	health   *health.Tracker
	events   *eventlog.Log
}

type openingLock struct{} // Node.Opening

var _ = lock.Order(openingLock{})

// LogPolicy converts an appendfsync value to the log's sync policy.
func LogPolicy(f config.Fsync) aof.SyncPolicy {
	switch f {
	case config.FsyncEverySec:
		return aof.EverySec
	case config.FsyncNo:
		return aof.No
	}
	return aof.Always
}

func newNode(c *config.Config, log *slog.Logger, fatal func(error)) *Node {
	recent := eventlog.New()
	log = recent.Logger(log)
	n := &Node{config: c, log: log, Fatal: fatal, Threads: eventLoopCount(c.Load()), Clustered: c.Load().Cluster.Enabled, checkNow: make(chan struct{}, 1)}
	n.initPacer()
	n.space = diskspace.New(diskHost{n}, diskspace.Options{Config: c, Log: log, Planned: n.releaseEndedHolds})
	n.databases = &eviction.Settings{Node: evictionHost{n}, Config: c, Log: log}
	n.evictor = eviction.New(evictionHost{n}, eviction.Options{Config: c, Log: log, Space: n.space, Settings: n.databases, Activity: &n.activity, Evicted: &n.Evicted, EvictedIn: &n.EvictedIn})
	n.databaseUsage.Init(n.evictor.DatabaseUsage, n.HasBusyShard)
	n.memory = &memory.Manager{Node: memoryHost{n}, Config: c, Policy: n.evictor.Policy, QueryMemory: &n.QueryMemory, Log: log}
	n.services.backups, n.services.standby = archiver.New(serviceHost{n}, c, log, Version), standby.New(serviceHost{n}, c, log)
	n.services.health = n.newHealthTracker()
	n.services.events = recent
	n.services.clock = n.newClockMonitor(log)
	n.services.health.WrongClock = n.services.clock.Disagrees
	n.data.repaired, n.Expiry.searchNow = make(chan struct{}, 1), make(chan struct{}, 1)
	n.scripts.portsOpen = make(chan struct{})
	n.Shards.Store(&[]*Shard{})
	n.Serve(noSessions{})
	n.SetRouting(soleRouting(nil))
	n.watchImports()
	return n
}

// OpenWith opens the data directory, bootstraps or joins the cluster, and starts the background work. It waits until the
// shards whose only voter is this node can serve reads and writes. fatal is called for errors that must terminate the
// process.
func OpenWith(ctx context.Context, c *config.Config, log *slog.Logger, fatal func(error), o Options) (_ *Node, err error) {
	n := newNode(c, log, fatal)
	if n.options = o; o.Late != nil {
		n.DiskStall.BeforeVote = func() { o.Late(PointVote) }
	}
	n.space.LookupPolicy = o.lookupPolicy()
	if err := n.chooseLeaseClock(); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, n.Close(ctx, false))
		}
	}()
	if err := n.resetIfRemoved(); err != nil {
		return nil, err
	}
	if err := background.LogIfSlow(log, "verifying the log in the data directory", n.openFiles); err != nil {
		return nil, err
	}
	n.SetEviction(c.Load())
	n.openScrubber()
	n.Wall.Set(time.Now(), o.ClockError, 0)
	if err := n.services.clock.Resume(ctx, n.clockDir()); err != nil {
		return nil, err
	}
	if err := n.openMember(ctx); err != nil {
		return nil, err
	}
	if n.Member.metaShard.Load().Group.IsSoleVoter() {
		n.databases.SyncAtStartup(ctx)
	}
	n.evictor.RefreshPolicy()
	n.warnOfLostWrites()
	if err := n.AOF.ClearForgotten(); err != nil { // each replica has recorded the possible loss by now
		return nil, err
	}
	n.markOriginal()
	if !slices.ContainsFunc(n.Local(), func(sh *Shard) bool { return sh.Engine.Behind() }) {
		n.freeMemory() // garbage from the replay
	}
	n.tasks.Start(
		n.scheduleCheckpoints, n.admitWrites, n.expireKeys, n.resolveDeliveries, n.removeDamagedFiles, n.paceDisk,
		n.sampleThrottling,
		n.manageMemory, n.memory.AdaptCache, n.returnIdleMemory, n.memory.KeepAllInMemory, n.saveHotListsPeriodically,
		n.space.WatchUsage, n.space.WatchFreeSpace, n.space.FreeGarbage, n.space.ServeCompactions,
		n.evictor.EvictForMemory, n.evictor.EvictForDisk, n.evictor.RenewCeilings, n.evictor.LimitDatabases, n.evictor.MeasureShards, n.databases.Sync,
		n.services.scrubber.CompareReplicas, n.services.standby.Follow,
		n.afterImport(n.services.scrubber.VerifyFiles), n.afterImport(n.services.backups.ArchiveLogs), n.afterImport(n.services.backups.RenewClaims),
	)
	return n, nil
}

// openFiles creates and locks the data directory, and opens the resources that all shards share: the disk reserve, the
// log, raft.db and the block cache.
func (n *Node) openFiles() (err error) {
	v := n.config.Load()
	if err := datadir.Create(v.Dir); err != nil {
		return fmt.Errorf("the data directory cannot be created: %w", err)
	}
	if n.options.Files != nil {
		if err := datadir.MakeDirSynced(n.options.Files, v.Dir); err != nil {
			return err
		}
	}
	n.space.Measure(v.Dir, n.options.Files)
	if n.data.lock == nil {
		if n.data.lock, err = datadir.Lock(v.Dir); err != nil {
			return err
		}
		n.dir().RemoveTemporaryFiles(describesData)
	}
	if err = n.dir().FinishDeletions(); err != nil {
		return err
	}
	if !n.options.OneOfMany {
		n.space.OpenReserve(v.Dir)
	}
	logDir := datadir.LogPath(n.files(), v.Dir)
	allocate := diskspace.AllocateSegment
	if n.options.Files != nil {
		allocate = nil
	}
	n.AOF, err = n.dir().OpenLog(aof.Options{NoRoom: n.space.Reserve.Release, NoRoomForLarge: n.space.Reserve.ReleaseForLargeAppend, BootID: n.options.BootID,
		FS: n.services.health.Disk.Wrap(process.WrapLog(n.logFiles(), &n.DiskStall)), Dir: logDir, Policy: LogPolicy(v.AppendFsync), SegmentSize: n.space.SegmentSize(v), Logger: n.log, Fatal: n.Fatal, Allocate: allocate,
		Synced: n.logSynced, BeforeSync: n.beforeLogSync, BeforeFill: n.pacer.disk.BeforeWrite, Rest: func() { time.Sleep(segmentFillDelay) }})
	if err != nil {
		return err
	}
	n.space.AOF = n.AOF
	n.restrictPermissions(logDir)
	if n.data.stable, err = n.dir().OpenStable(n.AOF); err != nil {
		return err
	}
	if n.options.Embedded != nil {
		n.data.stable.SkipSyncs()
	}
	limit, _ := FileLimit(0)
	n.Tables = TableFiles(limit-governor.LoopFiles(n.Threads), v.MaxClients)
	n.memory.OpenCache(v.MemoryBudget(), n.Tables)
	n.pacer.cpu.Open(n.options.Files != nil)
	return nil
}

// closeFiles closes the resources of openFiles, but keeps the directory lock. No shard may be open.
func (n *Node) closeFiles() (err error) {
	n.memory.CloseCache()
	if n.data.stable != nil {
		err = errors.Join(err, n.data.stable.Close())
	}
	if n.AOF != nil {
		err = errors.Join(err, n.AOF.Close())
	}
	err = errors.Join(err, n.pacer.cpu.Close(), n.deliveries.closeTrail())
	n.data.stable, n.AOF = nil, nil
	return err
}

// Local returns the open shards sorted by ID, without the meta group. The caller must not modify the slice.
func (n *Node) Local() []*Shard { return *n.Shards.Load() }

// Shard returns the open shard with the given ID, or nil.
func (n *Node) Shard(id uint32) *Shard {
	for _, sh := range n.Local() {
		if sh.ID == id {
			return sh
		}
	}
	return nil
}

// All returns the open shards including the meta group.
func (n *Node) All() []*Shard {
	if m := n.Member; m != nil && m.metaShard.Load() != nil {
		return append(slices.Clone(n.Local()), m.metaShard.Load())
	}
	return n.Local()
}

// Each calls visit for every shard in Local, and keeps the shard open during the call. It skips shards that are
// closing.
func (n *Node) Each(visit func(sh *Shard)) {
	for _, sh := range n.Local() {
		if sh.Use() {
			visit(sh)
			sh.Unuse()
		}
	}
}

// Sole returns the only open shard, or nil if there is not exactly one.
func (n *Node) Sole() *Shard {
	if local := n.Local(); len(local) == 1 {
		return local[0]
	}
	return nil
}

// updateShards replaces the list of open shards with the result of applying change to a copy. The caller holds Opening.
func (n *Node) updateShards(change func(list []*Shard) []*Shard) {
	list := change(slices.Clone(n.Local()))
	slices.SortFunc(list, func(a, b *Shard) int { return cmp.Compare(a.ID, b.ID) })
	n.Shards.Store(&list)
}

// unusedShardIndex returns the lowest Shard.LoopIndex that no open shard has.
func (n *Node) unusedShardIndex() int {
	index := 0
	for slices.ContainsFunc(n.Local(), func(sh *Shard) bool { return sh.LoopIndex == index }) {
		index++
	}
	return index
}

// Sessions is the node's interface to the layer that serves clients.
type Sessions interface {
	// Forget makes all event loops drop their state for a shard that is about to close, and waits until they have.
	Forget(sh *Shard)
	// Room notifies the event loops that writes held back by Shard.HoldWrites may be retried.
	Room()
	// Wake makes the event loops retry the transactions that wait for a shard's watched keys; see Shard.Lanes.
	Wake(sh *Shard)
	// Idle reports whether no client is being served.
	Idle() bool
	// Unread returns the bytes of memory held by replies that clients have not read yet.
	Unread() int64
	// Mapped returns how many of those bytes are outside the Go heap.
	Mapped() int64
	// AwaitBatches waits until the event loops have no batches for the shard, or ctx ends.
	AwaitBatches(ctx context.Context, sh *Shard) error
	// RoutingChanged is called after a Sharded routing was installed or replaced. It must not block.
	RoutingChanged()
	// ConnectionMemory returns the bytes that the connections use.
	ConnectionMemory() int64
	// Tables returns the tables that grow with the clients' requests.
	Tables() []tables.Table
	// NeedsAllReads reports whether every read must reach the leader's sessions.
	NeedsAllReads() bool
	// Lookups returns the hits and the misses of each database.
	Lookups() (hits, misses [keyspace.Databases]uint64)
	// Traffic counts the requests that depend on the placement of databases.
	Traffic(q control.TrafficRequest) (control.NodeTraffic, error)
}

// sessionLink is the node's connection to its Sessions.
type sessionLink struct {
	atomic.Pointer[Sessions]
	resumed      atomic.Pointer[chan struct{}] // see nextResumption
	commandHolds atomic.Int32                  // number of leadership transfers for which commands wait
}

// noSessions is the no-op Sessions that a node uses until the server calls Serve.
type noSessions struct{}

func (noSessions) Forget(*Shard)           {}
func (noSessions) Room()                   {}
func (noSessions) Wake(*Shard)             {}
func (noSessions) Idle() bool              { return true }
func (noSessions) Unread() int64           { return 0 }
func (noSessions) Mapped() int64           { return 0 }
func (noSessions) RoutingChanged()         {}
func (noSessions) ConnectionMemory() int64 { return 0 }
func (noSessions) Tables() []tables.Table  { return nil }
func (noSessions) NeedsAllReads() bool     { return false }

func (noSessions) Lookups() (hits, misses [keyspace.Databases]uint64) { return hits, misses }

func (noSessions) AwaitBatches(context.Context, *Shard) error { return nil }

func (noSessions) Traffic(control.TrafficRequest) (control.NodeTraffic, error) {
	return control.NodeTraffic{}, errors.New("the node does not serve clients yet")
}

// Serve sets the layer that serves clients.
func (n *Node) Serve(s Sessions) { n.sessions.Store(&s) }

// Serving returns the Sessions that was last passed to Serve. It is never nil.
func (n *Node) Serving() Sessions { return *n.sessions.Load() }

// Random returns a random number. It is the random source that the node passes to lower layers.
func (n *Node) Random() uint64 { return rand.Uint64() }

// Close stops the background work, transfers leaderships, and closes the shards and files. If save is true, it first
// checkpoints each shard so that the next start has nothing to replay, unless that takes longer than maxStopCheckpoint.
func (n *Node) Close(ctx context.Context, save bool) (err error) {
	if n.tasks.Cancel() {
		for _, sh := range n.Local() {
			sh.stop()
		}
		defer n.abortStoreWork(save).Stop()
		n.tasks.Wait()
		n.pacer.urgency.set(urgentStop, true)
		n.saveHotListsAtStop()
	}
	defer n.databaseUsage.Close()
	if save {
		n.Each(func(sh *Shard) {
			e := sh.checkpoint()
			if errors.Is(e, raftfsm.ErrBehind) {
				n.log.Info("stopping without a checkpoint: the next start replays the log", "shard", sh.ID, "error", e)
				e = nil
			} else if e != nil && n.space.Reserve.Observe().OutOfSpace() {
				n.log.Warn("stopping without a checkpoint, for which the disk has no room: the next start replays the log", "shard", sh.ID, "error", e)
				e = nil
			}
			err = errors.Join(err, e)
		})
	}
	if n.Member != nil {
		if n.Member.close(); !n.options.Embedded.Killed() {
			n.HandOver()
		}
	}
	defer n.services.health.Close() // after the shards, whose closing ends its transfers
	ctx, cancel := withMinTimeout(ctx, minCloseTimeout)
	defer cancel()
	for _, sh := range n.Local() {
		err = errors.Join(err, n.CloseShard(ctx, sh))
	}
	if n.Member != nil {
		if system := n.Member.metaShard.Load(); system != nil {
			err = errors.Join(err, n.CloseShard(ctx, system))
		}
		err = errors.Join(err, n.Member.closeEndpoint())
	}
	if err == nil {
		err = n.abandonImport()
	}
	hasEmptyLog := n.Member != nil && n.AOF != nil && len(n.AOF.Shards()) == 0
	err = errors.Join(err, n.closeFiles())
	if hasEmptyLog {
		err = errors.Join(err, n.dir().RemoveEmptyLog())
	}
	if n.data.lock != nil {
		err = errors.Join(err, n.data.lock.Close())
	}
	return err
}

// maxStopCheckpoint is how long a stopping node spends on checkpoints. A checkpoint only shortens the next start, since
// the log has all writes, and service managers kill a process that is slow to stop (Docker after 10 s).
const maxStopCheckpoint = 3 * time.Second

// abortStoreWork aborts compactions and garbage collection immediately. It returns a timer that aborts checkpoints too:
// after maxStopCheckpoint if save is true, and otherwise at once. The caller stops the timer.
func (n *Node) abortStoreWork(save bool) *time.Timer {
	shards := n.Local()
	for _, sh := range shards {
		sh.Engine.Store().StopBackground()
	}
	delay := time.Duration(0)
	if save {
		delay = maxStopCheckpoint
	}
	return time.AfterFunc(delay, func() {
		for _, sh := range shards {
			sh.Group.StopCheckpoints()
		}
	})
}

// minCloseTimeout is the time that Raft gets to resolve proposals in flight, no matter how long checkpoints and
// leadership transfers have taken. A leader that reaches no follower fails its proposals when its lease expires.
const minCloseTimeout = 3 * time.Second

// withMinTimeout returns a context derived from ctx that has at least the given time left. If the deadline has to be
// extended, the result ignores the cancellation of ctx.
func withMinTimeout(ctx context.Context, least time.Duration) (context.Context, context.CancelFunc) {
	if until, ends := ctx.Deadline(); !ends || time.Until(until) >= least {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(context.WithoutCancel(ctx), least)
}

// Reload drops the fronts of all shards and rebuilds them from the stores and the log. After an error other than
// ErrNotReloaded, the state is unusable.
func (n *Node) Reload() (err error) {
	if n.Each(func(sh *Shard) { err = errors.Join(err, sh.prepareReload()) }); err != nil {
		return err
	}
	n.Each(func(sh *Shard) { err = errors.Join(err, sh.reload()) })
	return err
}
