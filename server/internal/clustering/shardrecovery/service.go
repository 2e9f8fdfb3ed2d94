// Package shardrecovery is a node's part in the recovery of shards that have lost their quorum. cluster/DESIGN.md has the
// safety argument.
//
//	fences       the fence of each replica, and the fences that the node knows
//	remains      what the node's replicas and its backup location have of a shard
//	found        building the first replica of a shard's new group
//	slots        making its slots match the metadata
//	definitions  the functions, indexes and feeds of a shard that starts empty, and their copy in the metadata
//
// A replica is open only if its fence is at least the one that the node knows for its shard. The files of a replica with a lower
// fence belong to this package, which raises the fence as its last step. Every earlier step can therefore be repeated.
package shardrecovery

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/backoff"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/work"
)

// Node is what a Service needs of its node.
type Node interface {
	// Self returns the node's entry in the metadata.
	Self() metadata.Node
	// ClusterID returns the ID of the node's cluster, and Origin the cluster which it has replaced, as far as the node knows it.
	ClusterID() string
	Origin() metadata.Origin
	// View returns the node's copy of the cluster metadata, or nil if it has none yet.
	View() *metadata.View
	// Meta returns nil until the meta group is open. HasLatestMetadata reports whether that group follows a leader closely.
	Meta() *control.Meta
	HasLatestMetadata() bool
	Client() *control.Client
	// NewTask returns a task of the node's scheduler.
	NewTask(work.Kind) *work.Task

	Dir() datadir.Dir
	Log() *aof.Log
	Stable(group uint32) raft.StableStore
	// WithEngine opens the store in a subdirectory without Raft, calls use, and closes it.
	WithEngine(name string, use func(*engine.Engine) error) error
	// OpenLocation opens backup-to for reading. The error wraps metadata.ErrRefused if that is not set.
	OpenLocation(ctx context.Context) (*backup.Location, error)

	// Replicas returns the open shards, without the meta group.
	Replicas() []*local.Shard
	// CloseReplica closes an open shard.
	CloseReplica(ctx context.Context, shard uint32) error
	// ResetFeeds appends a reset record to the feeds of a shard that the node leads.
	ResetFeeds(ctx context.Context, shard uint32) error
	// Checkpoint takes a checkpoint of all that an open shard has applied. It logs a failure.
	Checkpoint(shard uint32)
	// Wake makes the node call Reconcile, and then open the replicas that MayOpen allows.
	Wake()
}

// Service fences a node's replicas, and prepares the shards that the node has to recover. It implements control.Recoveries.
type Service struct {
	node    Node
	log     *slog.Logger
	running sync.WaitGroup

	// These are semaphores for one goroutine.
	recording  chan struct{} // held while the known fences are changed
	announcing chan struct{} // guards announced
	loading    chan struct{} // held while a backup is loaded, which bounds the memory
	announced  uint64        // the highest fence of which all reachable nodes have been notified

	mu struct {
		lock.Leaf
		known    map[uint32]uint64 // by shard; nil until Load, and never modified in place
		jobs     map[uint32]*job
		troubles map[uint32]string
	}
}

// job is the work on one shard for one fence. It is repeated until it succeeds or is canceled.
type job struct {
	fence  uint64
	cancel context.CancelFunc
}

// New returns a Service that answers no request before Load.
func New(node Node, log *slog.Logger) *Service {
	s := &Service{node: node, log: log, recording: make(chan struct{}, 1), announcing: make(chan struct{}, 1), loading: make(chan struct{}, 1)}
	s.mu.jobs, s.mu.troubles = map[uint32]*job{}, map[uint32]string{}
	return s
}

// Wait waits for the jobs, after the context of Reconcile has ended.
func (s *Service) Wait() { s.running.Wait() }

// Troubles implements control.Recoveries.
func (s *Service) Troubles() map[uint32]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.mu.troubles)
}

// Reconcile closes the replicas that are fenced, and starts the jobs that v demands. v may be outdated. Only the goroutine that
// opens the node's replicas may call it.
func (s *Service) Reconcile(ctx context.Context, v *metadata.View) error {
	if err := s.LearnFences(v); err != nil || len(s.known()) == 0 {
		return err
	}
	for _, id := range s.openFencedReplicas() {
		s.log.Warn("the shard is being recovered, or has been recovered without this replica: closing it", "shard", id)
		if err := s.node.CloseReplica(ctx, id); err != nil && !aof.IsNoSpace(err) {
			return err
		}
	}
	s.cancelObsoleteJobs(v)
	stored, err := s.node.Dir().ShardIDs()
	if err != nil {
		return err
	}
	self := s.node.Self().ID
	for id, known := range s.known() {
		shard, hasFiles := v.Shard(id), slices.Contains(stored, id)
		switch {
		case shard == nil:
			if hasFiles && id <= v.Metadata.LastShard && !s.MayOpen(id) { // it has been removed since
				s.start(ctx, id, known, func(context.Context) error { return s.replaceReplica(id, known) })
			}
		case shard.Fence < known: // the metadata is outdated
		case shard.Recovery != nil: // the other nodes keep their files, in case the founder fails too
			if shard.Founder == self {
				s.start(ctx, id, known, func(ctx context.Context) error { return s.recover(ctx, v, shard) })
			}
		case !s.MayOpen(id) && (hasFiles || slices.Contains(shard.Replicas, self)):
			s.start(ctx, id, known, func(context.Context) error { return s.replaceReplica(id, known) })
		}
	}
	return nil
}

// cancelObsoleteJobs cancels the jobs whose recovery has been replaced, or whose shard was removed during it.
func (s *Service) cancelObsoleteJobs(v *metadata.View) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, j := range s.mu.jobs {
		if j.fence < s.mu.known[id] || v.Shard(id) == nil {
			j.cancel()
		}
	}
}

// A failed job is repeated after a delay in this range.
const (
	minRetryDelay = 100 * time.Millisecond
	maxRetryDelay = 30 * time.Second
)

// maxSilentWait is how long a job waits for another goroutine or node before it reports that as its trouble.
const maxSilentWait = 10 * time.Second

// start starts a job, unless the shard has one.
func (s *Service) start(ctx context.Context, shard uint32, fence uint64, attempt func(context.Context) error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.jobs[shard] != nil {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	s.mu.jobs[shard] = &job{fence, cancel}
	s.running.Go(func() {
		defer cancel()
		s.repeat(ctx, shard, attempt)
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.mu.jobs, shard)
		delete(s.mu.troubles, shard)
	})
}

// errNotYet is returned by a step that waits for another goroutine or node.
var errNotYet = errors.New("the step is not possible yet")

// repeat calls attempt until it succeeds or ctx ends.
func (s *Service) repeat(ctx context.Context, shard uint32, attempt func(context.Context) error) {
	var delay, waited time.Duration
	for {
		err := attempt(ctx)
		if err == nil || ctx.Err() != nil {
			return
		}
		if errors.Is(err, errNotYet) {
			delay = minRetryDelay
			if waited += delay; waited > maxSilentWait {
				s.noteTrouble(shard, err)
			}
		} else {
			delay = backoff.Next(delay, minRetryDelay, maxRetryDelay)
			s.noteTrouble(shard, err)
		}
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return
		}
	}
}

// noteTrouble records the error of a job, and logs it unless it repeats the previous one.
func (s *Service) noteTrouble(shard uint32, err error) {
	text := background.OneLine(strings.ToValidUTF8(err.Error(), ""))
	s.mu.Lock()
	repeats := s.mu.troubles[shard] == text
	s.mu.troubles[shard] = text
	s.mu.Unlock()
	if !repeats {
		s.log.Error("a step of the shard's recovery has failed; retrying", "shard", shard, "error", err)
	}
}

// endWait forgets a job's trouble if that is a wait.
func (s *Service) endWait(shard uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if strings.HasPrefix(s.mu.troubles[shard], errNotYet.Error()) {
		delete(s.mu.troubles, shard)
	}
}

// replica returns an open shard that the caller must Unuse, or nil.
func (s *Service) replica(id uint32) *local.Shard {
	for _, sh := range s.node.Replicas() {
		if sh.ID == id && sh.Use() {
			return sh
		}
	}
	return nil
}

// acquire takes a semaphore, unless ctx ends first.
func acquire(ctx context.Context, semaphore chan struct{}) (release func(), err error) {
	select {
	case semaphore <- struct{}{}:
		return func() { <-semaphore }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
