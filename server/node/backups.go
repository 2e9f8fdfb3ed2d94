package node

import (
	"context"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/internal/storage/archiver"
	"github.com/larder-db/larder/server/internal/storage/standby"
	"github.com/larder-db/larder/server/internal/work"
)

// This file connects the node to packages backups and standby.

// OpenBucket opens the bucket for a backup location. Tests replace it. Relative paths are rejected.
var OpenBucket = archiver.OpenBucket

// ArchivedLogs returns the archiving status of the shards that this node leads, or nil if archiving is disabled.
func (n *Node) ArchivedLogs() []archiver.ArchivedLog { return n.services.backups.ArchivedLogs() }

// ArchiveFigures returns the archive fields of INFO: the age in seconds of the oldest unarchived write (-1 if archiving
// is disabled), and the error of a shard whose last upload failed.
func (n *Node) ArchiveFigures() (behind int64, failed string) {
	return n.services.backups.ArchiveSummary()
}

// BackupIsLate reports whether the cluster's next backup is overdue, as far as this node knows.
func (n *Node) BackupIsLate() bool {
	s := n.services.backups.Status()
	return s != nil && s.Late
}

// BackupFigures returns the backup fields of INFO: the age of the last complete backup in seconds (-1 if none is
// known), the last error, and whether a backup is in progress.
func (n *Node) BackupFigures() (age int64, failed string, taking bool) {
	s := n.services.backups.Status()
	if s == nil {
		return -1, "", false
	}
	age = -1
	if s.LastOK > 0 {
		age = max(int64(time.Since(time.UnixMilli(s.LastOK))/time.Second), 0)
	}
	return age, s.Error, s.Running != nil
}

// Standby returns the node's standby status, or nil if no local shard follows another cluster.
func (n *Node) Standby() *standby.Status { return n.services.standby.Status() }

// serviceHost implements archiver.Node and standby.Node, which document its methods.
type serviceHost struct{ node *Node }

func (h serviceHost) ID() string                           { return h.node.Member.ID.Node }
func (h serviceHost) ClusterID() string                    { return h.node.Member.ClusterID() }
func (h serviceHost) Now() time.Time                       { return h.node.services.clock.Now() }
func (h serviceHost) NewToken() string                     { return datadir.RandomHex() }
func (h serviceHost) View() *metadata.View                 { return h.node.Member.View() }
func (h serviceHost) Meta() *control.Meta                  { return h.node.Member.Meta.Load() }
func (h serviceHost) Source() control.Source               { return h.node.Member.backupSource() }
func (h serviceHost) LeaderLog(id uint32) control.ShardLog { return h.node.Member.LeaderLog(id) }
func (h serviceHost) NewTask(k work.Kind) *work.Task       { return h.node.newTask(k) }
func (h serviceHost) Network() peer.Network                { return h.node.options.Network }
func (h serviceHost) Uptime() time.Duration                { return process.Uptime() }
func (h serviceHost) UnarchivedLogLimit() int64            { return h.node.unarchivedLogLimit() }

func (h serviceHost) Origin() metadata.Origin {
	var d *metadata.Cluster
	if v := h.View(); v != nil {
		d = v.Metadata
	}
	return d.KnownOrigin(datadir.LoadOrigin(h.node.config.Load().Dir, h.ClusterID()))
}

func (h serviceHost) OpenBucket(location string) (backup.Bucket, error) {
	bucket, err := OpenBucket(location)
	if dir, ok := bucket.(*backup.Folder); ok { // it may be on the disk of the log
		task := h.node.newTask(work.Upload)
		dir.PaceWrites(func(bytes int) {
			task.StepBytes(bytes)
			h.node.pacer.disk.BeforeWrite(bytes)
		})
	}
	if err == nil && h.node.options.WrapBucket != nil {
		bucket = h.node.options.WrapBucket(bucket)
	}
	return bucket, err
}

func (h serviceHost) LeadsMeta() bool {
	meta := h.Meta()
	return meta != nil && meta.Leads()
}

func (h serviceHost) LatestView(ctx context.Context) (*metadata.View, error) {
	return h.Meta().Latest(ctx)
}

func (h serviceHost) Statuses(ctx context.Context, v *metadata.View) []status.NodeStatus {
	return h.node.Member.CollectStatuses(ctx, v)
}

func (h serviceHost) RequestBackup(ctx context.Context) error {
	_, err := h.node.services.backups.Begin(ctx)
	return err
}

func (h serviceHost) EachArchive(visit func(*archiver.Archive)) {
	h.node.Each(func(sh *Shard) { visit(sh.archive) })
}

func (h serviceHost) Shards() (list []standby.Shard) {
	for _, sh := range h.node.Local() {
		list = append(list, standbyShard{sh})
	}
	return list
}

// standbyShard implements standby.Shard.
type standbyShard struct{ *Shard }

func (s standbyShard) ID() uint32                 { return s.Shard.ID }
func (s standbyShard) Keys() *keyspace.Keyspace   { return s.Engine.Keys() }
func (s standbyShard) Leadership() (uint64, bool) { return s.Group.Leadership() }
func (s standbyShard) Context() context.Context   { return s.Ctx }
