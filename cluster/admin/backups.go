package admin

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/raftfsm"
)

// runBackupRequest executes a request on the meta group's leader, retrying for up to ChangeTimeout while there is none.
func (a server) runBackupRequest(ctx context.Context, s control.BackupRequest) (done control.BackupBegun, err error) {
	ctx, cancel := context.WithTimeout(ctx, control.RequestTimeout)
	defer cancel()
	retrying, stopRetrying := context.WithTimeout(ctx, control.ChangeTimeout)
	defer stopRetrying()
	for {
		if done, err = control.BackupRoute.Serve(ctx, a.Local, s); errors.Is(err, raftfsm.ErrNotLeader) {
			var at string
			if at, err = a.Meta.LeaderAddress(); err == nil {
				done, err = control.BackupRoute.Call(ctx, a.Client, at, s)
			}
		}
		if _, unsent := errors.AsType[control.DialError](err); !unsent && !errors.Is(err, raftfsm.ErrNotLeader) && !errors.Is(err, control.ErrNoLeader) {
			return done, err
		}
		select {
		case <-time.After(control.LeaderRetryDelay):
		case <-retrying.Done():
			return done, err
		}
	}
}

type backupPath struct {
	Backup string `path:"backup" doc:"Name of the backup"`
}

// BackupPath returns the admin API path of a backup.
func BackupPath(name string) string { return "/v1/backups/" + url.PathEscape(name) }

func (a server) registerBackups() {
	register(a, http.MethodGet, "/v1/backup-status", "backup-status", "Get the status of backups and log archiving",
		func(ctx context.Context, _ *noInput) (*body[status.BackupsReport], error) {
			r, err := a.survey(ctx)
			if err != nil {
				return nil, err
			}
			return &body[status.BackupsReport]{r.BackupsReport}, nil
		})
	register(a, http.MethodGet, "/v1/backups", "list-backups", "List the backups at backup-to",
		func(ctx context.Context, _ *noInput) (*body[[]status.BackupReport], error) {
			list, err := a.listBackups(ctx)
			if err != nil {
				return nil, err
			}
			return &body[[]status.BackupReport]{list}, nil
		})
	register(a, http.MethodGet, "/v1/backups/{backup}", "watch-backup", "Get a backup, with its progress if it is running",
		func(ctx context.Context, in *backupPath) (*body[status.BackupReport], error) {
			list, err := a.listBackups(ctx)
			if err != nil {
				return nil, err
			}
			if b := metadata.Find(list, func(b *status.BackupReport) bool { return b.Name == in.Backup }); b != nil {
				return &body[status.BackupReport]{*b}, nil
			}
			return nil, huma.NewError(http.StatusNotFound, "there is no such backup")
		})
	register(a, http.MethodPost, "/v1/backups", "begin-backup", "Start a backup, or queue it behind the running one",
		func(ctx context.Context, _ *noInput) (*body[control.BackupBegun], error) {
			done, err := a.runBackupRequest(ctx, control.BackupRequest{})
			if err != nil {
				return nil, apiError(err)
			}
			return &body[control.BackupBegun]{done}, nil
		})
	register(a, http.MethodDelete, "/v1/backups/{backup}", "remove-backup", "Delete a backup, or cancel the running one",
		func(ctx context.Context, in *backupPath) (*struct{}, error) {
			if _, err := a.runBackupRequest(ctx, control.BackupRequest{Remove: in.Backup}); err != nil {
				return nil, apiError(err)
			}
			return nil, nil
		})
	register(a, http.MethodPost, "/v1/backups/{backup}/cancel", "cancel-backup", "Cancel a backup, unless it has finished",
		func(ctx context.Context, in *backupPath) (*struct{}, error) {
			if _, err := a.runBackupRequest(ctx, control.BackupRequest{Cancel: in.Backup}); err != nil {
				return nil, apiError(err)
			}
			return nil, nil
		})
}

// backupStatus returns the current backup status. It asks the meta group's leader if possible, because the local copy
// may be a second old and miss a backup that has just started.
func (a server) backupStatus(ctx context.Context) *status.BackupStatus {
	if at, err := a.Meta.LeaderAddress(); err == nil {
		ctx, cancel := context.WithTimeout(ctx, control.SurveyTimeout)
		defer cancel()
		if p, err := a.Client.Ping(ctx, at); err == nil && p.Leads {
			return p.Backups
		}
	}
	return a.Local.Backups.Status()
}

// listBackups returns the stored backups, including the running one with its progress.
func (a server) listBackups(ctx context.Context) ([]status.BackupReport, error) {
	list, err := a.Local.Backups.List(ctx)
	if err != nil {
		return nil, apiError(err)
	}
	s := a.backupStatus(ctx)
	if s != nil && s.Queued != "" {
		list = append(list, status.BackupReport{Name: s.Queued, State: "running"})
	}
	if s == nil || s.Running == nil || s.Running.Name == "" {
		return list, nil
	}
	b := metadata.Find(list, func(b *status.BackupReport) bool { return b.Name == s.Running.Name })
	if b == nil {
		list = append(list, status.BackupReport{Name: s.Running.Name})
		b = &list[len(list)-1]
	}
	if b.State != "whole" {
		b.State, b.Fault, b.Begun, b.Shards, b.Bytes, b.Progress = "running", "", s.Running.Begun, s.Running.Shards, s.Running.Bytes, s.Running
	}
	return list, nil
}

// BackupStatus fetches the status of backups and log archiving.
func (c *Client) BackupStatus(ctx context.Context) (r status.BackupsReport, err error) {
	err = c.Call(ctx, http.MethodGet, "/v1/backup-status", nil, &r)
	return r, err
}
