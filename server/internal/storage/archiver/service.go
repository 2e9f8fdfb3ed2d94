package archiver

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/work"
)

// Node is the node that a Service runs on. Its methods must be safe for concurrent use.
type Node interface {
	// ID returns the node's ID.
	ID() string
	// ClusterID returns the cluster's ID, or "" while the cluster does not exist yet.
	ClusterID() string
	// Origin returns the cluster that this one was restored or recovered from, as far as the node knows it.
	Origin() metadata.Origin
	// Now returns the time with which backups and restore points are dated. It has no monotonic reading.
	Now() time.Time
	// NewToken returns a random ID.
	NewToken() string

	// View returns the node's copy of the cluster metadata, or nil if it has none yet.
	View() *metadata.View
	// LeadsMeta reports whether the node leads the meta group.
	LeadsMeta() bool
	// LatestView returns the cluster metadata, including all changes committed before the call.
	LatestView(ctx context.Context) (*metadata.View, error)
	// Statuses returns the statuses of the other nodes in v that answer in time.
	Statuses(ctx context.Context, v *metadata.View) []status.NodeStatus
	// Source returns the access to the cluster's shards and metadata that backups read from.
	Source() control.Source

	// EachArchive calls visit with the Archive of each open shard, and keeps that shard open during the call.
	EachArchive(visit func(*Archive))
	// UnarchivedLogLimit returns how many bytes of each shard's log may be retained for archiving.
	UnarchivedLogLimit() int64
	// NewTask returns a task of the node's scheduler.
	NewTask(work.Kind) *work.Task
	// OpenBucket opens the bucket for a backup location.
	OpenBucket(location string) (backup.Bucket, error)
}

// Service is a node's access to backup-to. It implements control.Backups. The node runs its four loops: ArchiveLogs,
// RenewClaims, ScheduleBackups and CreateRestorePoints.
type Service struct {
	node   Node
	config *config.Config
	log    *slog.Logger

	location         atomic.Pointer[openedLocation] // nil until the location is opened
	locationRequests atomic.Int32                   // admin API requests that are waiting for backup-to
	pacer            backup.Pacer                   // enforces backup-bandwidth
	lastWarning      atomic.Value                   // about the endpoint; a string
	claims           claims
	refusal          atomic.Pointer[string] // see Refusal

	archives     archives
	scheduler    *scheduler
	leaderStatus atomic.Pointer[status.BackupStatus] // see SetLeaderStatus
}

// New returns the Service of a node. release is the server's version, which backups record. New does not call the node.
func New(node Node, c *config.Config, log *slog.Logger, release string) *Service {
	s := &Service{node: node, config: c, log: log}
	s.archives.wake, s.archives.inFlight = make(chan struct{}, 1), new(atomic.Int32)
	s.pacer.Rate, s.pacer.Clock = func() int64 { return c.Load().Backup.Bandwidth }, time.Now
	s.scheduler = newScheduler(schedulerDeps{
		config: func() *config.Backup { return &c.Load().Backup },
		openLocation: func(ctx context.Context) (*backup.Location, backup.Bucket, error) {
			p, err := s.openLocation(ctx)
			if err != nil {
				return nil, nil, err
			}
			return p.Location, p.bucket, nil
		},
		omitted: s.omittedDatabases,
		source:  func() backup.Source { return pacedSource{new(node.Source()), node.NewTask(work.Backup).Step} },
		leads:   node.LeadsMeta, clusterID: node.ClusterID, collectLogs: s.collectArchivedLogs,
		clock: node.Now, random: rand.Uint64, release: release, log: log,
	})
	return s
}

// ScheduleBackups takes the cluster's backups while this node leads the meta group, until ctx ends.
func (s *Service) ScheduleBackups(ctx context.Context) { s.scheduler.run(ctx) }

// omittedDatabases returns the databases that a backup would omit. While slots are moving, it returns all: the backup that a
// returned database needs would fail.
func (s *Service) omittedDatabases() metadata.DatabaseSet {
	v := s.node.View()
	if v == nil || v.Metadata.Reshard != nil || len(v.Metadata.Migrations) > 0 {
		return keyspace.AllDatabases()
	}
	return v.Metadata.OmittedDatabases()
}
