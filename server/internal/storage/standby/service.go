package standby

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/work"
)

// Node is the node that a Service runs on. Its methods must be safe for concurrent use.
type Node interface {
	// View returns the node's copy of the cluster metadata, or nil if it has none yet.
	View() *metadata.View
	// Meta returns the node's access to the meta group.
	Meta() *control.Meta
	// LeadsMeta reports whether the node leads the meta group.
	LeadsMeta() bool
	// Statuses returns the statuses of the other nodes in v that answer in time.
	Statuses(ctx context.Context, v *metadata.View) []status.NodeStatus

	// Shards returns the open shards sorted by ID, without the meta group.
	Shards() []Shard
	// LeaderLog returns a handle for proposing to a shard, on whichever node leads it.
	LeaderLog(shard uint32) control.ShardLog

	// NewTask returns a task of the node's scheduler.
	NewTask(work.Kind) *work.Task
	// OpenBucket opens the bucket for a backup location.
	OpenBucket(location string) (backup.Bucket, error)
	// Network returns the network over which a source node is reached, or nil for the OS network.
	Network() peer.Network
	// RequestBackup starts a backup of this cluster.
	RequestBackup(ctx context.Context) error
	// Uptime returns the monotonic time since the process started.
	Uptime() time.Duration
}

// Shard is a shard replica on the node.
type Shard interface {
	// ID returns the shard's ID.
	ID() uint32
	// Keys returns the replica's keyspace.
	Keys() *keyspace.Keyspace
	// Leads reports whether the replica believes that it is the leader.
	Leads() bool
	// Leadership is raftfsm.Group.Leadership.
	Leadership() (term uint64, ok bool)
	// AwaitWrites waits until writes no longer have to wait for background work, the shard closes, or ctx ends.
	AwaitWrites(ctx context.Context) error
	// ProposeAndWait proposes a batch and waits for its outcome, even if ctx ends.
	ProposeAndWait(ctx context.Context, b *engine.Batch) error

	// Context returns a context that ends when the shard begins to close.
	Context() context.Context
	// Use keeps the shard open until Unuse is called. It returns false if the shard is closing.
	Use() bool
	Unuse()
}

// Service is a node's state in a standby cluster. It implements control.Standby. Every node runs its three loops, Follow,
// Coordinate and WatchMetadata, which are idle unless the cluster is a standby.
//
// The node works in rounds; see advanceAndSearch. A promotion starts with a hold, which makes every node search once more
// and then keep its position.
type Service struct {
	node   Node
	config *config.Config
	log    *slog.Logger

	rounds   sync.WaitGroup
	busy     atomic.Bool   // a round is running
	wake     chan struct{} // wakes Follow: the metadata has a new restore point, or a promotion begins
	progress chan struct{} // wakes Coordinate: a local shard has progress to report

	applying       atomic.Bool            // entries from a directly followed node are being applied (direct.go)
	ending         atomic.Bool            // endFollowing is running
	fetching       atomic.Bool            // fetchRestorePoint is running
	lastFailure    atomic.Pointer[string] // error of the last round; nil if it succeeded
	stalled        atomic.Bool            // that error is errNoRestorePoints, which needs no backoff
	location       atomic.Pointer[sourceLocation]
	lastWarning    atomic.Value // about its endpoint; a string
	direct         atomic.Pointer[directClient]
	directCaughtUp atomic.Pointer[backup.RestorePoint] // the last time at which a directly followed node had nothing after this position

	overdueRequests atomic.Int32  // see requests.go
	appliedBatches  atomic.Uint64 // number of batches of source entries applied

	mu struct {
		lock.Leaf
		holds      uint64            // number of the latest hold
		heldUntil  time.Duration     // uptime at which that hold expires
		holdFailed bool              // its last round failed
		checked    map[uint32]uint64 // by shard: the last hold during which a search succeeded

		nextRestorePoints map[uint32]int64 // metadata.StandbyShard.Next by shard
		earlierThan       int64            // if they are dated before the restore point from which the search began, its time; otherwise 0
		unreachable       string           // metadata.StandbyShard.Unreachable
		usersProblem      string           // metadata.StandbyShard.UsersError
		stalledSince      time.Duration    // uptime since which restore points exist but none is reachable; otherwise 0

		restorePointTime  int64         // of the metadata's restore point at the last search
		restorePointSince time.Duration // uptime at which a search first saw it
		hasAdvanced       bool          // a search has seen another one before
		lastStepSearch    time.Duration // see startStepSearch
	}
}

// New returns the Service of a node. It does not call the node.
func New(node Node, c *config.Config, log *slog.Logger) *Service {
	return &Service{node: node, config: c, log: log, wake: make(chan struct{}, 1), progress: make(chan struct{}, 1)}
}
