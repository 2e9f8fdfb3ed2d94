package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/waiting"
)

// Shard is this node's replica of one shard. It opens and closes while the server runs:
//
//	open    loops and background find it in the node's list and keep what they need for it (loopShard, jobs)
//	closed  it is out of the list, every loop has dropped what it kept, and nobody uses it any more; only then the group
//	        is closed, which answers what is in flight, and after that the engine
//
// A loop needs no leave to use a shard, since it drops it by itself; all others take one for as long (use).
type Shard struct {
	Node  *Node
	ID    uint32
	Place int // in the loops' lists; no other open shard has it

	Engine  *engine.Engine
	Group   *raftfsm.Group
	part    *aof.ShardLog
	Watches *waiting.Watches
	Waiters *waiting.Waiters
	Leases  *waiting.Leases
	Lanes   []atomic.Bool // by loop: a transaction may wait there (sessions.Wake)
	Writer  atomic.Uint64 // the client whose command Apply runs now, while clients track keys; 0: another node's, or nobody's

	incoming net.Listener   // of snapshots; nil: none come
	serving  sync.WaitGroup // goroutines that serve snapshots and log slow entries

	Ctx  context.Context // ends when the shard is about to close
	stop context.CancelFunc
	uses struct {
		lock.RWMutex[usesLock]      // held shared by users of the shard, exclusive to close it
		over                   bool // nobody uses it any more
	}
	jobs [jobKinds]atomic.Bool

	LockHad atomic.Uint64 // how often the watchdog's job had the key space's lock

	archive *logArchive // the log at backup-to; nil for the meta group's

	compactsLater        atomic.Bool // the store's compactions wait until all of the log is applied (settle)
	Checkpoints          checkpoints
	warmup               warmup
	lastCheck            lastCheck   // keepCheckpoints'
	heldForMemory        atomic.Bool // writes wait for room in memory
	brake                brake
	marks                atomic.Pointer[memoryMarks]
	nothingToEvict       atomic.Bool // there is no key that the policy lets go
	nothingToEvictOnDisk atomic.Bool // the same, as the disk's evictions found
	victims              *keyspace.Victims
	diskVictims          *keyspace.Victims
	compaction           roomCompaction
	pinnedGarbage        atomic.Int64 // estimated bytes of evicted keys that an open view keeps in tables
	garbageBackoff       garbageBackoff
}

// Watcher is a client that watches keys of a shard.
type Watcher struct {
	*waiting.Watcher
	Shard *Shard
}

// Watch returns a client that watches nothing yet, in this term of leadership.
func (sh *Shard) Watch(term uint64) *Watcher { return &Watcher{sh.Watches.NewWatcher(term), sh} }

// Unwatch ends what the client watches.
func (w *Watcher) Unwatch() { w.Shard.Watches.Remove(w.Watcher) }

// ShardOptions say how a shard is opened.
type ShardOptions struct {
	ID        uint32
	folder    string        // below the data folder; "": shard-<id>
	system    bool          // it holds no clients' data: no event loop knows it, and maxmemory is not for it
	shards    int           // of the cluster, about
	Self      raft.ServerID // this node's name in the group
	Bootstrap []raft.Server // the first configuration of a new group; nil: there is one, which this node joins
	takeOver  bool          // this node is made the group's only voter
	Transport raftfsm.Transport
	snapshots raftfsm.SnapshotDialer // how another replica is sent this one's state; nil: none is
	incoming  net.Listener           // of snapshots for this one, which the shard closes; nil: none come
	Seed      func() uint64          // draws the hash seed of a new shard; nil: at random
}

// metaCommit is how soon all nodes are to know what the document says: redirections go by it.
const metaCommit = 50 * time.Millisecond

// OpenShard opens a shard. It does not wait until it can be read: see waitReady.
func (n *Node) OpenShard(o ShardOptions) (_ *Shard, err error) {
	n.Opening.Lock()
	defer n.Opening.Unlock()
	if slices.ContainsFunc(n.Local(), func(other *Shard) bool { return other.ID == o.ID }) {
		return nil, fmt.Errorf("shard %d is open already", o.ID)
	}
	if o.folder == "" {
		o.folder = ShardFolder(o.ID)
	}
	if o.Seed == nil {
		o.Seed = n.Random
	}
	sh := &Shard{Node: n, ID: o.ID, Place: n.freePlace(), part: n.AOF.Shard(uint64(o.ID)), Lanes: make([]atomic.Bool, n.Threads)}
	sh.Ctx, sh.stop = context.WithCancel(context.Background())
	defer func() {
		if err != nil {
			sh.stop()
		}
	}()
	pace := n.newHurriedPace() // one for both: a checkpoint calls both in turn
	sh.Engine, err = engine.Open(engine.Options{
		Store:     n.sizeFiles(store.Options{FS: reservingFS{n.files(), &n.reserve}, Dir: filepath.Join(n.config.Load().Dir, o.folder), Cache: n.cache, Logger: n.log, Fatal: n.Fatal, HoldCompactions: true, Yield: pace, TableSize: tableSize(n.config.Load())}),
		Random:    o.Seed,
		Budget:    LeastFront,
		Reserve:   n.addressSpace(o),
		SpillDir:  n.spillDir(),
		Logger:    n.log,
		Pace:      pace,
		Clock:     Monotonic,
		ScriptLog: n.logScript,
	})
	if err != nil {
		return nil, err
	}
	n.closeToOthers(filepath.Join(n.config.Load().Dir, o.folder))
	keys := sh.Engine.Keys()
	keys.SetRecencyClock(uint32(time.Now().Unix()))
	sh.victims, sh.diskVictims = keys.NewVictims(n.Random), keys.NewVictims(n.Random)
	sh.Waiters, sh.Leases = waiting.NewWaiters(keys), waiting.NewLeases(keys, n.Random, Monotonic)
	sh.Checkpoints.mu.last = time.Now()
	if !o.system {
		n.divide(append(n.Local()[:len(n.Local()):len(n.Local())], sh)) // what is replayed needs room
	}
	last, err := sh.part.LastIndex()
	if err != nil {
		return nil, errors.Join(fmt.Errorf("last index of the log of shard %d: %w", sh.ID, err), sh.Engine.Close())
	}
	sh.serving.Go(func() { logSlowEntries(sh.Ctx, n.log, uint32(sh.ID), sh.Engine.Running) }) // before the replay begins
	timeouts, opening := raftfsm.Timeouts{Heartbeat: testHeartbeat()}, n.Random()
	if o.system {
		timeouts.Commit = metaCommit
	}
	sh.Group, err = raftfsm.Open(raftfsm.Options{
		ID: o.Self, Group: o.ID, Opening: opening,
		Bootstrap:    o.Bootstrap,
		TakeOver:     o.takeOver,
		Engine:       raftfsm.ForEngine(sh.Engine, n.Member.ID.Cluster, o.ID),
		Log:          sh.part,
		Stable:       stallingStable{n.stable.Group(o.ID), &n.DiskStall},
		Transport:    o.Transport,
		DialSnapshot: o.snapshots,
		MaxEntry:     MostEntry,
		MaxInFlight:  min(1000, max(120, 4*n.Threads+100)), // what all loops may have, and jobs that propose by themselves
		RetainLimits: n.retainLimits,
		Sync:         n.AOF.Sync,
		DiskFull:     n.reserve.full.Load,
		Forgot:       n.AOF.MayHaveForgotten(),
		Clock:        time.Now,
		WallShift:    n.Wall.Offset,
		NodeClock:    &n.clock,
		Uptime:       n.uptime,
		Random:       n.Random,
		Level:        n.level,
		Fatal:        n.Fatal,
		OnLanded:     sh.wakeSessions,
		OnApplied:    sh.Waiters.Serve,
		Timeouts:     timeouts,
		Logger:       n.log,
	})
	if err != nil {
		return nil, errors.Join(err, sh.Engine.Close())
	}
	if !o.system && sh.Group.IsSoleVoter() { // others serve meanwhile where there are any, and a replica may be read before it is up to date
		sh.Engine.PutOff(last, opening)
	}
	sh.Watches = waiting.NewWatches(sh.Ctx, keys, sh.Group)
	sh.Waiters.SetGroup(sh.Group)
	if sh.incoming = o.incoming; sh.incoming != nil {
		sh.serving.Go(func() { sh.Group.ServeSnapshots(sh.incoming) })
	}
	if o.system {
		return sh, nil
	}
	sh.warmup.loading.Store(true) // keepMemory begins it
	sh.openArchive()              // before the first checkpoint, which would cut the log
	n.events.begin(sh)
	n.list(func(list []*Shard) []*Shard { return append(list, sh) })
	return sh, nil
}

// logScript logs a message of redis.log.
func (n *Node) logScript(level int, message string) {
	n.log.Log(context.Background(), scriptLevels[min(level, len(scriptLevels)-1)], "a script says", "message", message)
}

// scriptLevels are the levels of redis.log, from 0 on.
var scriptLevels = [...]slog.Level{slog.LevelDebug, slog.LevelDebug, slog.LevelInfo, slog.LevelWarn}

// testHeartbeat is Raft's heartbeat time-out in servers that tests start, such as 5s. A machine that runs many tests may not run a server
// for longer than the default, which costs a healthy leader its place. 0 is the default, for all other servers.
func testHeartbeat() time.Duration {
	timeout, err := time.ParseDuration(os.Getenv("LARDER_TEST_HEARTBEAT"))
	if err != nil || timeout < 0 {
		return 0
	}
	return timeout
}

// settle applies the entries that the start has postponed. A client that needs a slot meanwhile applies that part itself.
func (sh *Shard) settle(ctx context.Context) {
	begun := time.Now()
	for more := true; more && ctx.Err() == nil; {
		var err error
		if more, err = sh.Engine.SettleSome(); err != nil {
			sh.Node.Fatal(err)
			return
		}
	}
	sh.Node.freeMemory() // what the log has taken up
	sh.Node.log.Info("all of the log is applied", "shard", sh.ID, "keys", sh.keyCount(), "took", time.Since(begun).Round(time.Millisecond))
}

// addressSpace is how much of it a shard's front may take: all fronts of the process together stay below what there is.
func (n *Node) addressSpace(o ShardOptions) int64 {
	if o.system || n.options.OneOfMany {
		return 1 << 34
	}
	return max((1<<45)/int64(max(o.shards, 32)), 1<<36)
}

// WaitReady waits until the shard can be read and written here.
func (sh *Shard) WaitReady(ctx context.Context) error {
	begun := time.Now()
	checkpoint, _, _, _, _ := sh.Engine.Durable()
	if err := sh.Group.WaitReady(ctx); err != nil {
		return fmt.Errorf("the shard did not become ready: %w", err)
	}
	sh.Node.log.Info("the data is recovered", "shard", sh.ID, "checkpoint_index", checkpoint, "entries_replayed", sh.Engine.AppliedIndex()-checkpoint,
		"took", time.Since(begun).Round(time.Millisecond))
	if sh.Engine.Behind() {
		sh.compactsLater.Store(true) // keepMemory goes on
	} else {
		sh.Engine.Store().AllowCompactions()
	}
	return nil
}

// CloseShard closes a shard, which answers what is in flight. No command is sent to it any more.
func (n *Node) CloseShard(ctx context.Context, sh *Shard) error {
	n.Opening.Lock()
	defer n.Opening.Unlock()
	n.list(func(list []*Shard) []*Shard {
		for i, other := range list {
			if other == sh {
				return append(list[:i], list[i+1:]...)
			}
		}
		return list
	})
	n.unroute(sh)
	n.events.end(sh)
	sh.stop()
	n.Serving().Forget(sh)
	sh.uses.Lock()
	sh.uses.over = true
	sh.uses.Unlock()
	if sh.incoming != nil {
		_ = sh.incoming.Close() // it only ends a wait
	}
	err := sh.Group.Close(ctx)
	sh.serving.Wait()
	err = errors.Join(err, sh.Engine.Close())
	n.divide(n.Local())
	return err
}

// Use keeps the shard open until unuse. It returns false if it is about to close.
func (sh *Shard) Use() bool {
	if !sh.uses.TryRLock() {
		return false
	}
	if sh.uses.over {
		sh.uses.RUnlock()
		return false
	}
	return true
}

// wakeSessions has transactions that wait looked at again.
func (sh *Shard) wakeSessions() { sh.Node.Serving().Wake(sh) }

func (sh *Shard) Unuse() { sh.uses.RUnlock() }

// jobKind is what the background does for a shard, at most one job of a kind at a time.
type jobKind int

const (
	jobCheckpoint jobKind = iota
	jobMemory
	jobExpire
	JobEvict
	JobLoad
	jobLock
	jobSettle
	jobHot
	jobWarm
	jobFollow
	jobKinds
)

// start runs a job of the background for the shard, unless one of its kind runs. Its context ends before the shard
// closes, which waits for it.
func (sh *Shard) start(kind jobKind, job func(ctx context.Context)) {
	if !sh.jobs[kind].CompareAndSwap(false, true) {
		return
	}
	sh.Node.joined.Go(func() {
		defer sh.jobs[kind].Store(false)
		if sh.Use() {
			defer sh.Unuse()
			job(sh.Ctx)
		}
	})
}

// Runs says whether a job of the kind runs.
func (sh *Shard) Runs(kind jobKind) bool { return sh.jobs[kind].Load() }

// keyCount is how many keys there are in all databases.
func (sh *Shard) keyCount() (total int64) {
	for _, keys := range sh.Engine.Keys().Stats().Keys {
		total += keys
	}
	return total
}

// HoldWrites says that batches should not be proposed now: memory is so short that writers have to wait until a
// checkpoint makes entries droppable, or evictions have made room. Or checkpoints are far behind (brake.go).
func (sh *Shard) HoldWrites() bool {
	if sh.heldForMemory.Load() {
		sh.Node.loopsHeld.Store(true)
		return true
	}
	return sh.isBraked() || sh.holdsForRoom() || sh.holdsForDisk()
}

// Refuse says why a write cannot be taken now, or "".
func (sh *Shard) Refuse(row *command.Command) string {
	if row.Flags&command.DenyOOM != 0 && sh.outOfMemory() {
		return command.OutOfMemory
	}
	if row.Flags&command.DenyOOM != 0 && sh.outOfDisk() {
		return command.OutOfDisk
	}
	if sh.savesNothing() || sh.Node.reserve.full.Load() && (row.Flags&command.DenyOOM != 0 || sh.Node.config.Load().StopWritesOnBgsaveError) {
		return command.Misconf
	}
	if row.Flags&command.Write != 0 && !sh.Node.allKnow(row) {
		return "ERR not all nodes of the cluster know " + row.Name + " yet: upgrade them to this release first"
	}
	return ""
}

func (sh *Shard) savesNothing() bool {
	return sh.Checkpoints.Failing.Load() && sh.Node.config.Load().StopWritesOnBgsaveError
}

// ScriptOptions are what a script has to be told of the shard.
func (sh *Shard) ScriptOptions() (o command.ScriptOptions) {
	if sh.outOfMemory() {
		o |= command.NoRoom
	} else if sh.outOfDisk() {
		o |= command.NoRoom | command.NoDisk
	}
	if sh.savesNothing() || sh.Node.reserve.full.Load() {
		o |= command.NoSaving
	}
	return o
}

// reload drops the front and rebuilds it from store and log. It waits for checkpoints and long reads under way. An
// error means that the state is gone.
func (sh *Shard) reload() error {
	for {
		err := sh.Engine.Reload(sh.replay)
		if !errors.Is(err, keyspace.ErrCheckpointing) && !errors.Is(err, keyspace.ErrViewed) {
			sh.Watches.TouchAll()
			return err
		}
		time.Sleep(time.Millisecond)
	}
}

func (sh *Shard) replay(from, to uint64, apply func(index, term uint64, entry []byte) error) error {
	var l raft.Log
	for i := from + 1; i <= to; i++ {
		if err := sh.part.GetLog(i, &l); err != nil {
			return err
		}
		if l.Type != raft.LogCommand {
			continue
		}
		if err := apply(l.Index, l.Term, l.Data); err != nil {
			return err
		}
	}
	return nil
}

// MostEntry bounds what a batch's entry takes; tests lower it.
var MostEntry = raftfsm.MaxEntry

// WaitProven waits until reads of the shard that arrived before may be answered. It returns false if they cannot be, since this
// node does not lead the shard. It must not be called on a loop.
func (sh *Shard) WaitProven() bool {
	if sh.Group.ServesAlone() {
		return true
	}
	done := make(chan error, 1)
	sh.Group.Prove(sh.Group.Uptime(), func(err error) { done <- err })
	return <-done == nil
}

// LockIsFree says whether the key space's lock can be had at once. If not, a job waits for it: others may hold it in turn at each
// look, and then it moves all the same (lockHad).
func (sh *Shard) LockIsFree() bool {
	keys := sh.Engine.Keys()
	if keys.TryRLock() {
		keys.RUnlock()
		return true
	}
	sh.start(jobLock, func(context.Context) {
		keys.RLock()
		sh.LockHad.Add(1)
		keys.RUnlock()
	})
	return false
}
