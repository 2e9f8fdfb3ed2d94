// Package scrub finds damage in data that no client reads. Once per scrub-interval, and on request, two goroutines run:
//
//   - VerifyFiles verifies the checksums of the node's tables, value files and log segments (files.go).
//   - CompareReplicas compares the digests of the replicas of the shards that the node leads (digests.go).
//
// Their progress is saved in the data directory, so that a restart does not begin again. Losing the file costs only that
// progress. The package reports damage to the node, which repairs it.
package scrub

import (
	"context"
	"log/slog"
	"sync/atomic"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/sys/uncached"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/work"
)

// Node is what a Scrubber needs of its node.
type Node interface {
	// ID returns the node's ID.
	ID() string
	// Shard returns the open shard with the given ID, or nil.
	Shard(id uint32) *Shard
	// Shards returns the open shards, without the meta group.
	Shards() []*Shard
	// Groups returns the open shards and the meta group.
	Groups() []*Shard
	// NewTask returns a task of the node's scheduler.
	NewTask(work.Kind) *work.Task
	// DiskUsage returns the size of the node's files in bytes.
	DiskUsage() int64
	// ScrubNodeFiles verifies node.json and raft.db, and rewrites damaged ones from memory.
	ScrubNodeFiles() (damage, err error)
	// ScrubLog verifies the next segment of the log.
	ScrubLog(*uncached.Cursor, uncached.Pace) (more bool, damage, err error)
	// ReplaceLog checkpoints the shards, and replaces the segments of the log.
	ReplaceLog(context.Context) error
	// RemoteDigest sends a step of a comparison to another node.
	RemoteDigest(context.Context, metadata.NodeID, control.DigestRequest) (control.DigestResponse, error)
}

// Shard is the node's replica of a shard.
type Shard struct {
	*local.Shard
	// ReportDamage starts the repair of the replica.
	ReportDamage func(error)

	waitingJob atomic.Pointer[digestJob] // waits for its marker; whoever removes a job from here must send to its captured
	latestJob  atomic.Pointer[digestJob]
}

// Options holds the fixed properties of a Scrubber's node.
type Options struct {
	Config *config.Config
	Log    *slog.Logger
	// Release is the node's version. Only replicas of one release are compared.
	Release string
	// Simulated keeps the pace independent of the machine's CPU time.
	Simulated bool
}
