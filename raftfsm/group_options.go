package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"reflect"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/link"
	"github.com/larder-db/larder/internal/sys/diskwatch"
	"github.com/larder-db/larder/raftfsm/condition"
	"github.com/larder-db/larder/raftfsm/reads"
)

// Timeouts configures a group's timing. It cannot be changed while the group runs.
type Timeouts struct {
	// Heartbeat is how long a follower waits for its leader before it starts an election, and how long a candidate waits for votes.
	Heartbeat time.Duration
	// Beat is how long heartbeats are skipped after a message that the follower acknowledged. If negative, none are
	// skipped, and Raft's own timers send them.
	Beat time.Duration
	// Lease is how long a leader continues without contact to a quorum.
	Lease time.Duration
	// Commit is the idle time after which the leader sends followers the commit index. Raft waits one to two times this
	// long.
	Commit time.Duration
	// Stuck is the age at which the reaper starts to wait on a proposal's Raft future.
	Stuck time.Duration
	// Proposal is the age at which a proposal fails with ErrIndeterminate, even if it commits later. On a leader, it counts from the last
	// change of Options.EntryProgress if that is later.
	Proposal time.Duration
	// Drain is how long a snapshot install waits for proposals in flight and then for long reads.
	Drain time.Duration
	// Stall is how long a snapshot transfer may make no progress before it is aborted. It must exceed Drain.
	Stall time.Duration
	// Proof is how long Prove waits for a quorum. A leader without one steps down earlier, when its lease expires.
	Proof time.Duration
	// Disk is how long a write to the log or the stable store may take before the disk counts as stalled.
	Disk time.Duration
	// Nearby is the round trip below which a follower gets no releases (read_release.go). If negative, all followers get them.
	Nearby time.Duration
}

// LinkOptions connects a group to the links of its node.
type LinkOptions struct {
	// Hub dials the address of a replica in the group's configuration. Replicas have the IDs of their nodes.
	Hub *link.Hub
	// Service is the group's number at all hubs.
	Service uint32
	// Leases makes the replica ask for leases as a follower, and grant them as a leader. It needs Options.LeaseReads.
	Leases bool
	Host   reads.Host
}

// Options configures a Group.
type Options struct {
	// ID identifies this replica in the group's configuration.
	ID raft.ServerID
	// Group is the shard's number.
	Group uint32
	// Opening is a random number, drawn for each call of Open, that tags the entries which this Group proposes. A
	// replica may be removed and added again within one process. It then receives its own earlier entries, and must not
	// mistake them for current proposals.
	Opening uint64
	// Bootstrap is the first configuration of a new group, or nil if this replica joins an existing group. It is
	// ignored once there is a log or a checkpoint.
	Bootstrap []raft.Server
	// TakeOver makes this replica the group's only voter (group_recover.go).
	TakeOver bool

	Engine    Engine
	Log       Log
	Stable    raft.StableStore
	Transport Transport
	// Forgot indicates that the log may have lost entries that this replica acknowledged (vote_memory.go).
	Forgot bool
	// RolledBack indicates that the replica's files may be an older copy; see Group.NoteRollback.
	RolledBack bool
	// OnRollback, if set, is called on a new leader whose group may have lost committed entries. It returns a batch that
	// the leader commits before it serves, or nil (vote_rollback.go).
	OnRollback func() *engine.Batch
	// IsVacant, if set, reports whether no client depends on the group. Its elections are then not logged as failovers.
	IsVacant func() bool
	// IsReplicated, if set, reports whether the group is meant to have several copies of each write. Its only voter then waits
	// for a learner (follower_second.go). It must not block.
	IsReplicated func() bool
	// Sync blocks until everything appended to the log is on stable storage.
	Sync func() error

	// Repair, if set, makes the replica repair damage instead of calling Fatal (repair.go).
	Repair *RepairOptions

	// DirectCommits lets the group commit entries without Raft while it has only one member (direct.go).
	DirectCommits bool

	// DiskFull, if set, reports whether the disk is full. While it is, a follower rejects command entries and catches
	// up later. On a leader, the caller is expected to stop proposing.
	DiskFull func() bool
	// ShortOfSpace, if set, reports whether the disk is full or nearly full. The leader learns of it; see FollowerSpace.
	ShortOfSpace func() bool
	// OnSnapshotNoSpace, if set, is called if the disk has no room for an incoming snapshot. index and term are those of
	// the snapshot's last entry. It must not block.
	OnSnapshotNoSpace func(index, term uint64)

	// Disk times the writes to the log and the stable store. The default is a monitor for this group alone.
	Disk *diskwatch.Monitor
	// Stalled reports whether the replica must step aside because of its disk (leader_disk.go). It is called for every read.
	// By default it reports whether a write has exceeded Timeouts.Disk.
	Stalled func() bool
	// Resigning, if set, reports whether the node is giving up its leaderships. The replica then accepts no transfer, and
	// completes its own even if the batches in flight are slow.
	Resigning func() bool
	// NodeCondition, if set, returns the further flags that all replicas of the node share. It must not block.
	NodeCondition func() condition.Set
	// IsUnreachable, if set, reports whether this node's requests to another one fail. It must not block.
	IsUnreachable func(raft.ServerID) bool
	// RankSuccessors, if set, is consulted before every leadership transfer. It returns those of the voters that may take over,
	// fittest first and otherwise in the given order, or an error if there are none. damaged is true if this replica is.
	RankSuccessors func(ctx context.Context, voters []raft.ServerID, damaged bool) ([]raft.ServerID, error)

	// Clock is the wall clock, with a monotonic reading if it has one.
	Clock func() time.Time
	// Uptime returns monotonic time since an origin that all groups of the node share. The default is the time since
	// Open, by Clock.
	Uptime func() time.Duration
	// Patience measures the pauses of the process, and extends Timeouts.Heartbeat and Timeouts.Lease (leader_timeout.go). The
	// default sees no pauses, and extends nothing.
	Patience *StarvationMeter
	// NewSendStep returns the pacing function of one task that copies data to another replica, catches up on the log after a copy,
	// or writes an Export. The function may sleep. It is called after each frame, and with 0 bytes after each entry and during the
	// work on a frame. urgent reports that the log retained for the follower is growing too large. By default nothing is throttled.
	NewSendStep func(export bool) func(bytes int, urgent bool)
	// HasSpareCPUs reports whether a snapshot may be compressed on several CPUs now, whose time no pacing function would
	// see. By default it never is.
	HasSpareCPUs func() bool
	// LeaseReads makes this replica promise its leader not to vote for a heartbeat timeout after each heartbeat, and
	// hold a read lease while it leads (lease_holder.go).
	LeaseReads bool
	// Link, if set, gives each follower a stream to its leader, for pipelined entries and for its own linearizable reads.
	Link *LinkOptions
	// LeaseClock returns monotonic time for leases and promises. It must keep running while the process or the machine
	// is suspended. The default is Uptime.
	LeaseClock func() time.Duration
	// WallShift, if set, returns how far the wall clock is ahead of Clock at the given time. It lets the wall clock
	// jump without affecting monotonic time, which a time.Time cannot express.
	WallShift func(time.Time) time.Duration
	// ClockResets, if set, returns how often the Engine's clock has been reset.
	ClockResets func() uint64
	// ClockCorrections, if set, lets the shard's dates follow steps of the wall clock (clock_offset.go).
	ClockCorrections ClockCorrections
	// SkippedTime, if set, returns time that the shard's clock has skipped, without slewing. It must never decrease.
	SkippedTime func() time.Duration
	// NodeClock provides the initial value of the replica's clock, and is shared by all groups of the node. The default
	// starts at the wall clock.
	NodeClock *NodeClock
	// Random returns seeds for entries. It must be safe for concurrent use.
	Random func() uint64
	// Level returns the feature level for new entries, which all replicas must be able to apply. The default is this
	// build's newest level.
	Level func() uint8
	// Fatal is called when the replica cannot continue, and should end the process. If it returns after a failed Apply,
	// no further entry is applied.
	Fatal func(error)
	// OnLeadership, if set, is called sequentially for each change of CanRead. It must not block on the group.
	OnLeadership func(leader bool)

	// HoldCommands, if set, is called before a leadership transfer blocks new batches. It keeps the callers of Propose from
	// starting batches until release is called, and waits for those that they have started, or until ctx ends.
	HoldCommands func(ctx context.Context) (release func())

	// OnLanded, if set, is called whenever a batch is applied, recalled or failed by Raft while SetWatched is on. It
	// must not block.
	OnLanded func()
	// OnApplied, if set, is called on the applying goroutine after each applied entry. It may call Propose, and must not
	// block.
	OnApplied func()

	Timeouts Timeouts
	// EntryProgress, if set, returns a counter that increases while the engine works on a long entry.
	EntryProgress func() uint64
	// Scripts, if set, makes long scripts end as their verdicts say. It needs Repair, and all replicas must agree on it.
	Scripts ScriptHost

	// MaxInFlight limits the batches in flight across all event loops. It must be between 1 and 1000.
	MaxInFlight int
	// RetainLimits, if set, lowers maxKeepBytes and maxPinBytes (log_retain.go). Its results may change while the group runs.
	RetainLimits func() (keep, pin int64)
	// CatchUpLimits, if set, returns how much more log may be retained for a member that needs it (log_retain.go).
	CatchUpLimits func() CatchUpLimits
	// DialSnapshot connects to a replica that needs a snapshot. If nil, this node cannot send snapshots.
	DialSnapshot SnapshotDialer
	// Files, if set, lets a replica receive the files of a store instead of a snapshot.
	Files *FileOptions
	// ReadAhead limits the bytes of entries that have been read from the log but not yet applied. The default is MaxReadAhead.
	ReadAhead int64
	// MaxEntry limits the size of a batch's entry in bytes. The default and maximum is the constant MaxEntry.
	MaxEntry int
	Logger   *slog.Logger
}

// barrierSlots is the capacity of Raft's queue beyond MaxInFlight. It leaves room for a barrier, and for one from an
// earlier term that is still queued.
const barrierSlots = 8

// defaultHeartbeat dominates the time to replace a silent leader, because a follower waits at least this long before it
// starts an election. Raft's default of one second would make clients wait for seconds. Several other timeouts are
// derived from it.
//
// Heartbeats, which need no disk access, are due every quarter of this timeout (follower_heartbeat.go). They are skipped for
// 60 ms after another acknowledged message (follower.go). A follower therefore gets a message at least every
// 160 ms, and a busy machine can add 240 ms of delay before a healthy leader is deposed.
//
// The lease has its maximum value, the heartbeat timeout. Reads do not rely on this lease,
// which only makes a leader without a quorum step down. With a shorter lease a leader would step down after pauses that
// its followers do not notice.
const defaultHeartbeat = 400 * time.Millisecond

// defaultCommit determines how long followers without a stream may take to apply the last write of a burst. Normally the next entry
// carries the commit index. Without one Raft sends a separate message, which idle shards repeat after a pause (follower_pause.go).
const defaultCommit = 200 * time.Millisecond

// defaultDiskHeartbeats is the default of Timeouts.Disk in heartbeat timeouts. Healthy disks sometimes pause for a few
// hundred milliseconds. A leader whose disk is unresponsive for this long stops sending, and is deposed one to two
// heartbeat timeouts later: by default 1.2 to 1.6 s after the disk stalled.
const defaultDiskHeartbeats = 2

// EnsureDefaults sets unset options to their defaults.
func (o *Options) EnsureDefaults() {
	orDefault(&o.Timeouts.Heartbeat, defaultHeartbeat)
	orDefault(&o.Timeouts.Beat, o.Timeouts.Heartbeat*3/20)
	orDefault(&o.Timeouts.Lease, o.Timeouts.Heartbeat)
	orDefault(&o.Timeouts.Commit, defaultCommit)
	orDefault(&o.Timeouts.Stuck, 100*time.Millisecond)
	orDefault(&o.Timeouts.Proposal, 10*time.Second)
	orDefault(&o.Timeouts.Drain, 20*time.Second)
	orDefault(&o.Timeouts.Stall, 2*o.Timeouts.Drain)
	orDefault(&o.Timeouts.Proof, 5*o.Timeouts.Heartbeat)
	orDefault(&o.Timeouts.Disk, defaultDiskHeartbeats*o.Timeouts.Heartbeat)
	orDefault(&o.Timeouts.Nearby, defaultNearby)
	orDefault(&o.MaxInFlight, 120)
	orDefault(&o.MaxEntry, MaxEntry)
	orDefault(&o.ReadAhead, MaxReadAhead)
	if o.Uptime == nil && o.Clock != nil {
		clock, start := o.Clock, o.Clock()
		o.Uptime = func() time.Duration { return clock().Sub(start) }
	}
	orDefault(&o.Patience, NewStarvationMeter(o.Timeouts.Heartbeat, o.Uptime))
	orDefault(&o.NodeClock, new(NodeClock))
	orDefault(&o.Logger, slog.New(slog.DiscardHandler))
	if o.Disk == nil {
		o.Disk = diskwatch.New(o.Uptime)
	}
	disk, diskTimeout := o.Disk, o.Timeouts.Disk
	orDefault(&o.Stalled, func() bool { return disk.Oldest(diskwatch.Append) > diskTimeout })
	for _, f := range []*func() bool{&o.IsVacant, &o.IsReplicated, &o.DiskFull, &o.ShortOfSpace, &o.Resigning, &o.HasSpareCPUs} {
		orDefault(f, func() bool { return false })
	}
	orDefault(&o.IsUnreachable, func(raft.ServerID) bool { return false })
	orDefault(&o.NodeCondition, func() condition.Set { return 0 })
	orDefault(&o.LeaseClock, o.Uptime)
	orDefault(&o.Level, func() uint8 { return engine.FeatureLevel })
	orDefault(&o.EntryProgress, func() uint64 { return 0 })
	orDefault(&o.RetainLimits, func() (keep, pin int64) { return maxKeepBytes, maxPinBytes })
	orDefault(&o.CatchUpLimits, func() CatchUpLimits { return CatchUpLimits{} })
	orDefault(&o.NewSendStep, func(bool) func(int, bool) { return func(int, bool) {} })
	orDefault(&o.DialSnapshot, func(context.Context, raft.ServerID, raft.ServerAddress) (io.ReadWriteCloser, error) {
		return nil, errors.New("this node has no cluster port")
	})
	orDefault(&o.HoldCommands, func(context.Context) func() { return func() {} })
	orDefault(&o.OnSnapshotNoSpace, func(index, term uint64) {})
	orDefault(&o.OnLeadership, func(bool) {})
	orDefault(&o.OnLanded, func() {})
	orDefault(&o.OnApplied, func() {})
}

// orDefault sets *v, which may be a function, to d if it is zero.
func orDefault[T any](v *T, d T) {
	if reflect.ValueOf(v).Elem().IsZero() {
		*v = d
	}
}

// Validate returns an error that lists every invalid option.
func (o *Options) Validate() error {
	var errs []error
	need := func(ok bool, problem string) {
		if !ok {
			errs = append(errs, fmt.Errorf("raftfsm options: %s", problem))
		}
	}
	need(o.ID != "", "ID is empty")
	need(o.Engine != nil, "no Engine")
	need(o.Log != nil, "no Log")
	need(o.Stable != nil, "no Stable store")
	need(o.Transport != nil, "no Transport")
	need(o.Sync != nil, "no Sync")
	need(o.Clock != nil, "no Clock")
	need(o.Random != nil, "no Random")
	need(o.Fatal != nil, "no Fatal")
	need(o.Scripts == nil || o.Repair != nil, "Scripts is set without Repair")
	need(o.MaxInFlight > 0 && o.MaxInFlight <= 1000, "MaxInFlight is not between 1 and 1000")
	need(o.MaxEntry > 0 && o.MaxEntry <= MaxEntry, "MaxEntry is not between 1 and the log's maximum entry size")
	need(o.Timeouts.Stuck > 0 && o.Timeouts.Proposal > 0 && o.Timeouts.Proof > 0 && o.Timeouts.Disk > 0,
		"a timeout is negative")
	if o.ID != "" {
		if err := raft.ValidateConfig(o.raftConfig()); err != nil {
			errs = append(errs, fmt.Errorf("raftfsm options: %w", err))
		}
	}
	return errors.Join(errs...)
}

// neverSnapshot is a snapshot interval and threshold that Raft never reaches, so that all checkpoints are explicit.
const neverSnapshot = 1 << 62

// raftConfig returns the configuration for hashicorp/raft.
//
// BatchApplyCh buffers the queue between the event loops and Raft's main goroutine. Without it, a proposing loop would
// block while the main goroutine syncs an earlier batch. With it, the loop continues, and the batches that accumulate
// are stored and synced together. Raft warns that a proposal's timeout then excludes the time in the queue, but no such
// timeout is used here.
//
// MaxAppendEntries also sets the queue's capacity and the size of an allocation per commit (8 bytes per slot), so it is
// no larger than MaxInFlight requires.
func (o *Options) raftConfig() *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = o.ID
	c.HeartbeatTimeout = o.Timeouts.Heartbeat
	c.ElectionTimeout = o.Timeouts.Heartbeat
	c.LeaderLeaseTimeout = o.Timeouts.Lease
	c.CommitTimeout = o.Timeouts.Commit
	c.BatchApplyCh = true
	c.MaxAppendEntries = o.MaxInFlight + barrierSlots
	c.ShutdownOnRemove = false
	c.TrailingLogs = 0 // retention below a checkpoint is decided in log_retain.go
	c.SnapshotInterval = neverSnapshot
	c.SnapshotThreshold = neverSnapshot
	c.NoSnapshotRestoreOnStart = true
	c.NoLegacyTelemetry = true
	c.Logger = newRaftLogger(o.Logger.With("shard", o.Group))
	return c
}
