package archiver

import (
	"context"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/status"
)

// Status implements control.Backups. Nodes other than the meta group's leader return the status that they last received
// from it.
func (s *Service) Status() *status.BackupStatus {
	if s.node.LeadsMeta() {
		return s.scheduler.status()
	}
	return s.leaderStatus.Load()
}

// Pending implements agent.Options.BackupPending. It must be called only while no slots are migrating.
func (s *Service) Pending() bool { return s.scheduler.pending() }

// SetLeaderStatus records the status that the meta group's leader has reported. It is nil without backups.
func (s *Service) SetLeaderStatus(current *status.BackupStatus) {
	s.leaderStatus.Store(current)
	s.scheduler.noteLeaderStatus(current)
}

// List implements control.Backups.
func (s *Service) List(ctx context.Context) ([]status.BackupReport, error) {
	b := s.scheduler
	if b.config().To == "" {
		return nil, control.ErrNoBackups
	}
	ctx, done, err := s.beginLocationRequest(ctx)
	if err != nil {
		return nil, err
	}
	defer done()
	location, _, err := b.openLocation(ctx)
	if err != nil {
		return nil, err
	}
	found, err := location.List(ctx, b.clusterID())
	if err != nil {
		return nil, err
	}
	list := []status.BackupReport{}
	for _, entry := range found {
		r := status.BackupReport{Name: entry.Name, Bytes: entry.Stored, State: "whole"}
		if m := entry.Manifest; m != nil {
			r.Begun, r.Shards, r.Keys = m.Begun, len(m.Shards), m.Keys()
		}
		if entry.Fault != nil {
			r.State, r.Fault = "faulty", entry.Fault.Error()
		}
		if !entry.Ended.IsZero() {
			r.State = "ended"
		}
		list = append(list, r)
	}
	return list, nil
}

// Begin implements control.Backups.
func (s *Service) Begin(ctx context.Context) (string, error) {
	return s.scheduler.requestBackup(ctx)
}

// Remove implements control.Backups.
func (s *Service) Remove(ctx context.Context, name string) error {
	ctx, done, err := s.beginLocationRequest(ctx)
	if err != nil {
		return err
	}
	defer done()
	return s.scheduler.remove(ctx, name)
}

// Cancel implements control.Backups.
func (s *Service) Cancel(name string) error { return s.scheduler.cancel(name) }

// Logs implements control.Backups.
func (s *Service) Logs() (list []status.ArchivedLog) {
	for _, l := range s.ArchivedLogs() {
		out := status.ArchivedLog{Shard: l.Shard, Index: l.Index, Term: l.term, Needs: l.Needs, Behind: l.lagSeconds(), Error: l.Error}
		if !l.Time.IsZero() {
			out.Time = l.Time.UnixMilli()
		}
		list = append(list, out)
	}
	return list
}
