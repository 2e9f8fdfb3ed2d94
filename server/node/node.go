package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/certs"
	"github.com/larder-db/larder/server/config"
)

// Node is what this process keeps on disk: the log, the stable store, and its shards, which open and close while it runs (shard.go).
// This file has what all shards share.
//
//	dir/LOCK       held while the process runs
//	dir/log/       the log of all shards
//	dir/raft.db    terms and votes of all shards
//	dir/node.json  the identity of this node
//	dir/admin.token admits the server's own user to the admin API
//	dir/reserve/   room for the case that the disk is full (reserve.go)
//	dir/meta/      the store of the meta group
//	dir/shard-<n>/ the store of shard n
//	dir/gone-…/    what is left of a store that is being deleted
type Node struct {
	config  *config.Config
	log     *slog.Logger
	Fatal   func(error)
	options Options

	lock      io.Closer
	AOF       *aof.Log
	stable    *raftfsm.StableFile
	cache     *store.Cache
	Tables    int64 // of the stores that it keeps open
	Threads   int   // event loops
	Clustered bool  // slots decide which shard runs a command, and clients are redirected
	front     atomic.Pointer[Sessions]
	Shards    atomic.Pointer[[]*Shard] // those that are open, by number, but for the meta group's; the list is replaced, never changed
	Routing   atomic.Pointer[Routing]
	Opening   lock.Mutex[openingLock] // held while a shard opens or closes
	events    events

	Member       *Member
	Certificates certs.Settings
	AdminCalled  atomic.Pointer[func(r *http.Request, status int)] // is told of each call of the admin API; nil: nobody is

	Console atomic.Pointer[Console] // nil: there is none
	// DefaultMayCall is cluster.Access.Default; nil until the users are known.
	DefaultMayCall atomic.Pointer[func(changes bool) *cluster.Refusal]

	WarnedDatabases atomic.Bool // noteDatabases has warned

	backupPlace atomic.Pointer[openedPlace] // nil: it has not been opened
	archives    archives
	pacer       backup.Pacer // of what goes there
	asking      atomic.Int32 // requests that wait for backup-to
	standby     standby
	claims      claims

	stop   context.CancelFunc
	joined sync.WaitGroup

	cacheShare   cacheShare
	historyBytes atomic.Int64 // that the shards use to remember the use of cold keys

	policy     atomic.Pointer[evictionPolicy]
	checkNow   chan struct{} // wakes keepCheckpoints
	evictNow   chan struct{} // wakes evictData
	Scheduled  atomic.Bool   // BGREWRITEAOF waits for the checkpoint under way
	ExpireOff  atomic.Bool   // DEBUG SET-ACTIVE-EXPIRE 0
	importsEnd atomic.Bool   // CONFIG SET import-mode no came since the start, and no yes after it
	Replicated atomic.Bool   // some shard here has another replica
	Peers      atomic.Int32  // other nodes of the cluster
	paces      paceBudget    // of background work
	Moving     atomic.Bool   // slots or replicas are on their way between nodes: it rests longer
	hurry      atomic.Bool   // it may not rest: memory is short, or compactions are behind
	loopsHeld  atomic.Bool   // an event loop waits for memory
	Disk       disk
	reserve    diskReserve // of the disk
	warnedFull bool        // noteRoom has logged that the disk is full
	Expiry     expiry
	Expired    atomic.Int64 // keys that were removed because their time had come
	Evicted    atomic.Int64 // keys
	exceeded   exceeded
	memoryPeak atomic.Int64 // the most that memory() has seen in use
	StartHeap  int64        // on Go's heap when the data had been opened
	Latency    LatencyMonitor
	Wall       WallClock
	clock      raftfsm.NodeClock
	DiskStall  diskStall
	Pause      pause
}

// LogPolicy is the log's name for the configured appendfsync.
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
	n := &Node{config: c, log: log, Fatal: fatal, Threads: eventLoops(c.Load()), Clustered: c.Load().Cluster.Enabled, checkNow: make(chan struct{}, 1), evictNow: make(chan struct{}, 1)}
	n.Disk.wake, n.Disk.compactNow = make(chan struct{}, 1), make(chan struct{}, 1)
	n.archives.wake, n.archives.sending = make(chan struct{}, 1), new(atomic.Int32)
	n.standby.wake, n.standby.progress = make(chan struct{}, 1), make(chan struct{}, 1)
	n.pacer.Rate, n.pacer.Clock = func() int64 { return c.Load().Backup.Bandwidth }, time.Now
	n.Shards.Store(&[]*Shard{})
	n.Serve(nobodyServed{})
	n.SetRouting(soleRouting(nil))
	n.watchImports()
	return n
}

// Open opens everything and waits until the shard can be read and written.
func Open(ctx context.Context, c *config.Config, log *slog.Logger, fatal func(error)) (*Node, error) {
	return OpenWith(ctx, c, log, fatal, Options{})
}

// OpenWith is Open with options.
func OpenWith(ctx context.Context, c *config.Config, log *slog.Logger, fatal func(error), o Options) (_ *Node, err error) {
	n := newNode(c, log, fatal)
	n.options, n.DiskStall.delay = o, o.Late
	defer func() {
		if err != nil {
			err = errors.Join(err, n.Close(ctx, false))
		}
	}()
	if err := n.openFiles(); err != nil {
		return nil, err
	}
	n.SetEviction(c.Load())
	if err := n.openMember(ctx); err != nil {
		return nil, err
	}
	n.warnOfLoss()
	if err := n.AOF.ClearForgotten(); err != nil { // each replica has noted it for itself
		return nil, err
	}
	if !slices.ContainsFunc(n.Local(), func(sh *Shard) bool { return sh.Engine.Behind() }) {
		n.freeMemory() // what the replay has left behind
	}
	background, stop := context.WithCancel(context.Background())
	n.stop = stop
	n.joined.Go(func() { n.keepCheckpoints(background) })
	n.joined.Go(func() { n.keepMemory(background) })
	n.joined.Go(func() { n.adaptCache(background) })
	n.joined.Go(func() { n.returnMemory(background) })
	n.joined.Go(func() { n.expireKeys(background) })
	n.joined.Go(func() { n.evictData(background) })
	n.joined.Go(func() { n.watchDisk(background) })
	n.joined.Go(func() { n.evictForDisk(background) })
	n.joined.Go(func() { n.reclaimDisk(background) })
	n.joined.Go(func() { n.keepWhole(background) })
	n.joined.Go(func() { n.archiveLogs(background) })
	n.joined.Go(func() { n.keepHot(background) })
	n.joined.Go(func() { n.followSource(background) })
	n.joined.Go(func() { n.renewClaims(background) })
	return n, nil
}

// openFiles opens what all shards share.
func (n *Node) openFiles() (err error) {
	v := n.config.Load()
	if err := MakeFolder(v.Dir); err != nil {
		return fmt.Errorf("the data folder cannot be made: %w", err)
	}
	if n.options.Files != nil {
		if err := makeFolder(n.options.Files, v.Dir); err != nil {
			return err
		}
	}
	n.measureDisk(v.Dir)
	if n.lock == nil {
		if n.lock, err = LockFolder(v.Dir); err != nil {
			return err
		}
	}
	if err = n.clearGone(v.Dir); err != nil {
		return err
	}
	n.openReserve(v.Dir)
	logFolder := LogFolder(n.files(), v.Dir)
	n.AOF, err = aof.Open(aof.Options{NoRoom: n.reserve.release, FS: stallingFS{n.files(), &n.DiskStall}, Dir: logFolder, Policy: LogPolicy(v.AppendFsync), SegmentSize: n.segmentSize(v), Logger: n.log, Fatal: n.Fatal,
		Synced: func(took time.Duration) { n.Delayed(EventSync, took) }, Rest: func() { time.Sleep(fillRest) }})
	if err != nil {
		return err
	}
	n.closeToOthers(logFolder)
	if n.stable, err = n.openStable(v.Dir); err != nil {
		return err
	}
	limit, _ := FileLimit(0)
	n.Tables = TableFiles(limit, v.MaxClients)
	n.openCache(v.MaxMemory.Bytes)
	return nil
}

// closeFiles closes what openFiles has opened, but for the folder's lock. No shard is open.
func (n *Node) closeFiles() (err error) {
	if n.cache != nil {
		n.cache.Close()
	}
	if n.stable != nil {
		err = errors.Join(err, n.stable.Close())
	}
	if n.AOF != nil {
		err = errors.Join(err, n.AOF.Close())
	}
	n.cache, n.stable, n.AOF = nil, nil, nil
	return err
}

// LockFolder keeps other processes from a data folder until the lock is closed.
func LockFolder(dir string) (io.Closer, error) {
	lock, err := vfs.Default.Lock(filepath.Join(dir, lockFile))
	if err != nil {
		return nil, fmt.Errorf("the data folder %s is in use by another server, or cannot be written: %w", dir, err)
	}
	return lock, nil
}

// lockFile is below the data folder.
const lockFile = "LOCK"

// Local lists the shards that are open here, by number.
func (n *Node) Local() []*Shard { return *n.Shards.Load() }

// Shard finds a shard that is open here; nil: it is not.
func (n *Node) Shard(id uint32) *Shard {
	for _, sh := range n.Local() {
		if sh.ID == id {
			return sh
		}
	}
	return nil
}

// All lists the shards that are open here, the meta group's included.
func (n *Node) All() []*Shard {
	if m := n.Member; m != nil && m.system.Load() != nil {
		return append(slices.Clone(n.Local()), m.system.Load())
	}
	return n.Local()
}

// Each calls visit for every shard that is open, which does not close meanwhile.
func (n *Node) Each(visit func(sh *Shard)) {
	for _, sh := range n.Local() {
		if sh.Use() {
			visit(sh)
			sh.Unuse()
		}
	}
}

// Sole is the node's only shard, or nil.
func (n *Node) Sole() *Shard {
	if local := n.Local(); len(local) == 1 {
		return local[0]
	}
	return nil
}

// list replaces the list of open shards by what change makes of a copy.
func (n *Node) list(change func(list []*Shard) []*Shard) {
	list := change(slices.Clone(n.Local()))
	slices.SortFunc(list, func(a, b *Shard) int { return cmp.Compare(a.ID, b.ID) })
	n.Shards.Store(&list)
}

// freePlace is the least place in the loops' lists that no open shard has.
func (n *Node) freePlace() int {
	place := 0
	for slices.ContainsFunc(n.Local(), func(sh *Shard) bool { return sh.Place == place }) {
		place++
	}
	return place
}

// Sessions is the part that serves clients, as far as the node needs it.
type Sessions interface {
	// Forget has everybody drop what they keep for a shard that is about to close, and returns once they have.
	Forget(sh *Shard)
	// Room says that writes which were held back for want of room may go on.
	Room()
	// Wake has the transactions looked at again that wait for a shard's watched keys (shard.lanes).
	Wake(sh *Shard)
	// Idle says whether no client is being served.
	Idle() bool
	// Unread is how much memory the replies take up that clients have not read yet, bytes.
	Unread() int64
	// Mapped is how much of that memory is outside of Go's heap, bytes.
	Mapped() int64
}

// nobodyServed is there until somebody serves clients.
type nobodyServed struct{}

func (nobodyServed) Forget(*Shard) {}
func (nobodyServed) Room()         {}
func (nobodyServed) Wake(*Shard)   {}
func (nobodyServed) Idle() bool    { return true }
func (nobodyServed) Unread() int64 { return 0 }
func (nobodyServed) Mapped() int64 { return 0 }

// Serve sets the part that serves clients.
func (n *Node) Serve(s Sessions) { n.front.Store(&s) }

func (n *Node) Serving() Sessions { return *n.front.Load() }

func (n *Node) Random() uint64 { return rand.Uint64() }

// began is what uptime counts from.
var began = time.Now()

// uptime is the monotonic time by which leadership is proven.
func (n *Node) uptime() time.Duration { return time.Since(began) }

// Close stops the background and the shards. With save set, a checkpoint of each is taken first, so that the next start
// has nothing to replay, unless that takes longer than maxStopCheckpoint.
func (n *Node) Close(ctx context.Context, save bool) (err error) {
	if n.stop != nil {
		n.stop()
		for _, sh := range n.Local() {
			sh.stop()
		}
		defer n.limitStop(save).Stop()
		n.joined.Wait()
		n.hurry.Store(true)
		n.noteHotNow()
	}
	if save {
		n.Each(func(sh *Shard) {
			e := sh.checkpoint()
			if errors.Is(e, raftfsm.ErrBehind) {
				n.log.Info("stopping without a checkpoint: the next start replays the log", "shard", sh.ID, "error", e)
				e = nil
			} else if e != nil && n.reserve.lacks() {
				n.log.Warn("stopping without a checkpoint, for which the disk has no room: the next start replays the log", "shard", sh.ID, "error", e)
				e = nil
			}
			err = errors.Join(err, e)
		})
	}
	if n.Member != nil {
		n.Member.close()
		n.HandOver()
	}
	ctx, cancel := leastTime(ctx, leastClose)
	defer cancel()
	for _, sh := range n.Local() {
		err = errors.Join(err, n.CloseShard(ctx, sh))
	}
	if n.Member != nil {
		if system := n.Member.system.Load(); system != nil {
			err = errors.Join(err, n.CloseShard(ctx, system))
		}
		err = errors.Join(err, n.Member.closeEndpoint())
	}
	err = errors.Join(err, n.closeFiles())
	if n.lock != nil {
		err = errors.Join(err, n.lock.Close())
	}
	return err
}

// leastClose is how long Raft has for its last answers, however long checkpoints and handing over have taken: a leader that reaches nobody
// gives up what it has proposed after its lease.
const leastClose = 3 * time.Second

// leastTime is ctx with at least so much time left.
func leastTime(ctx context.Context, least time.Duration) (context.Context, context.CancelFunc) {
	if until, ends := ctx.Deadline(); !ends || time.Until(until) >= least {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(context.WithoutCancel(ctx), least)
}

// HandOver has other nodes lead what this one leads, which is about to stop: they need not find out by its silence. That its
// agent and control API are closed keeps them from handing it back.
func (n *Node) HandOver() {
	var under sync.WaitGroup
	for _, sh := range n.All() {
		if sh.Group.CanRead() && len(sh.Group.Followers()) > 0 {
			under.Go(func() {
				if err := sh.Group.TransferToFurthest(); err != nil {
					n.log.Warn("nobody else leads the shard yet", "shard", sh.ID, "error", err)
				}
			})
		}
	}
	under.Wait()
}

// Reload drops the fronts and rebuilds them from store and log; see shard.reload.
func (n *Node) Reload() (err error) {
	n.Each(func(sh *Shard) { err = errors.Join(err, sh.reload()) })
	return err
}

// eventLoops is how many event loops there are.
func eventLoops(v *config.Values) int {
	if v.IOThreads == 0 {
		return runtime.GOMAXPROCS(0)
	}
	return v.IOThreads
}
