package node

import (
	"context"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/server/config"
)

// newBackups returns a backup scheduler that is wired to this node.
func (m *Member) newBackups() *backups {
	n := m.node
	return newBackups(backupDeps{
		config: func() *config.Backup { return &n.config.Load().Backup },
		leads: func() bool {
			meta := m.Meta.Load()
			return meta != nil && meta.Leads()
		},
		clusterID: func() string { return *m.clusterID.Load() },
		openLocation: func(ctx context.Context) (*backup.Place, backup.Bucket, error) {
			p, err := n.openBackupLocation(ctx)
			if err != nil {
				return nil, nil, err
			}
			return p.Place, p.bucket, nil
		},
		source: func() backup.Source {
			s := m.backupSource()
			return pacedSource{&s, n.newPace(lowPriorityCost)}
		},
		collectGaps: m.collectLogGaps, clock: time.Now, random: n.Random, log: n.log,
	})
}

// backupService implements cluster.Backups for the control and admin APIs.
type backupService struct{ member *Member }

// Status implements cluster.Backups. Nodes other than the meta group's leader return the status that they last received
// from it.
func (k backupService) Status() *cluster.BackupStatus {
	if k.member.backups.leads() {
		return k.member.backups.status()
	}
	return k.member.backupStatus.Load()
}

// List implements cluster.Backups.
func (k backupService) List(ctx context.Context) ([]cluster.BackupReport, error) {
	b := k.member.backups
	if b.config().To == "" {
		return nil, cluster.ErrNoBackups
	}
	ctx, done, err := k.member.node.beginLocationRequest(ctx)
	if err != nil {
		return nil, err
	}
	defer done()
	place, _, err := b.openLocation(ctx)
	if err != nil {
		return nil, err
	}
	found, err := place.List(ctx, b.clusterID())
	if err != nil {
		return nil, err
	}
	list := []cluster.BackupReport{}
	for _, one := range found {
		r := cluster.BackupReport{Name: one.Name, Bytes: one.Stored, State: "whole"}
		if m := one.Manifest; m != nil {
			r.Begun, r.Shards, r.Keys = m.Begun, len(m.Shards), m.Keys()
		}
		if one.Fault != nil {
			r.State, r.Fault = "faulty", one.Fault.Error()
		}
		if !one.Ended.IsZero() {
			r.State = "ended"
		}
		list = append(list, r)
	}
	return list, nil
}

// Begin implements cluster.Backups.
func (k backupService) Begin(ctx context.Context) (string, error) {
	return k.member.backups.requestBackup(ctx)
}

// Remove implements cluster.Backups.
func (k backupService) Remove(ctx context.Context, name string) error {
	ctx, done, err := k.member.node.beginLocationRequest(ctx)
	if err != nil {
		return err
	}
	defer done()
	return k.member.backups.remove(ctx, name)
}

// Logs implements cluster.Backups.
func (k backupService) Logs() (list []cluster.ArchivedLog) {
	for _, l := range k.member.node.ArchivedLogs() {
		out := cluster.ArchivedLog{Shard: l.Shard, Index: l.Index, Needs: l.Needs, Behind: l.lagSeconds(), Error: l.Error}
		if !l.Time.IsZero() {
			out.Time = l.Time.UnixMilli()
		}
		list = append(list, out)
	}
	return list
}

// BackupIsLate reports whether the cluster's next backup is overdue, as far as this node knows.
func (n *Node) BackupIsLate() bool {
	s := backupService{n.Member}.Status()
	return s != nil && s.Late
}

// BackupFigures returns the backup fields of INFO: the age of the last complete backup in seconds (-1 if none is
// known), the last error, and whether a backup is in progress.
func (n *Node) BackupFigures() (age int64, failed string, taking bool) {
	s := backupService{n.Member}.Status()
	if s == nil {
		return -1, "", false
	}
	age = -1
	if s.LastOK > 0 {
		age = max(int64(time.Since(time.UnixMilli(s.LastOK))/time.Second), 0)
	}
	return age, s.Error, s.Running != nil
}
