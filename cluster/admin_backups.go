package cluster

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/larder-db/larder/raftfsm"
)

// The meta group's leader takes the cluster's backups (server/internal/storage/archiver/scheduler.go). Other nodes forward backup requests
// from their admin API to it, and receive the backup status from it every second (Pong).

// BackupStatus is the status of the cluster's automatic backups.
type BackupStatus struct {
	To      string          `json:"to" doc:"The backup location"`
	Last    string          `json:"last,omitempty" doc:"Name of the newest known complete backup"`
	LastOK  int64           `json:"last_ok,omitempty" doc:"Start time of that backup in Unix milliseconds; 0 if none is known"`
	Late    bool            `json:"late,omitempty" doc:"The next backup is overdue by a quarter of backup-interval"`
	Error   string          `json:"error,omitempty" doc:"Error of the last attempt"`
	Running *BackupProgress `json:"running,omitempty" doc:"The backup in progress"`
	Queued  string          `json:"queued,omitempty" doc:"Name of the requested backup that starts after the one in progress"`
	Gaps    *ArchiveGaps    `json:"gaps,omitempty" doc:"Absent until the backup location has been listed"`

	Unfinished string `json:"unfinished,omitempty" doc:"Name of the newest backup that was started or queued, until it or a retry is complete"`
}

// ArchiveGaps lists the gaps in the archived logs that no backup covers.
type ArchiveGaps struct {
	Needs map[uint32]uint64 `json:"needs,omitempty" doc:"By shard, the index that the next backup must reach"`
}

// BackupProgress is the progress of a running backup.
type BackupProgress struct {
	Name   string `json:"name"`
	Begun  int64  `json:"begun" doc:"Unix milliseconds"`
	Shards int    `json:"shards" doc:"Total number of shards"`
	Done   int    `json:"done" doc:"Number of shards stored so far"`
	Bytes  int64  `json:"bytes" doc:"Bytes stored so far"`

	Estimate *Estimate `json:"estimate,omitempty"`
}

// ArchivedLog is the archiving status of a shard's log.
type ArchivedLog struct {
	Shard  uint32 `json:"shard"`
	Index  uint64 `json:"index" doc:"Index of the last archived entry"`
	Time   int64  `json:"time,omitempty" doc:"Time of that entry in Unix milliseconds"`
	Behind int64  `json:"behind" doc:"Age of the oldest unarchived write in seconds; 0 if all are archived"`
	Term   uint64 `json:"term,omitempty" doc:"Term of the leader that archives the log; 0 until it has started"`
	Needs  uint64 `json:"needs,omitempty" doc:"The archive has a gap before this entry; later writes can be restored only after the next backup"`
	Error  string `json:"error,omitempty" doc:"Error of the last attempt"`
}

// BackupReport describes a backup at the backup location.
type BackupReport struct {
	Name     string          `json:"name"`
	Begun    int64           `json:"begun,omitempty" doc:"Unix milliseconds"`
	Shards   int             `json:"shards"`
	Keys     int64           `json:"keys"`
	Bytes    int64           `json:"bytes" doc:"Bytes stored"`
	State    string          `json:"state" enum:"whole,running,faulty,ended"`
	Fault    string          `json:"fault,omitempty"`
	Progress *BackupProgress `json:"progress,omitempty"`
}

// Backups is a node's interface to the cluster's backups.
type Backups interface {
	// Status returns the backup status as this node knows it, or nil if the cluster takes no backups.
	Status() *BackupStatus
	// List returns the backups at the backup location, oldest first.
	List(ctx context.Context) ([]BackupReport, error)
	// Begin starts a backup, or queues it behind the running one, and returns its name. Remove cancels the running backup or deletes
	// a stored one. Both return raftfsm.ErrNotLeader unless this node leads the meta group.
	Begin(ctx context.Context) (name string, err error)
	Remove(ctx context.Context, name string) error
	// Logs returns the archiving status of the shards that this node leads.
	Logs() []ArchivedLog
}

// ErrNoBackups is returned when no backup location is configured.
var ErrNoBackups = refuse("the cluster has no backup location: set backup-to")

// BackupRequest asks the meta group's leader to remove the named backup, or to start one if Remove is empty.
type BackupRequest struct {
	Remove string `json:"remove,omitempty"`
}

// BackupBegun is the response to starting a backup.
type BackupBegun struct {
	Name string `json:"name"`
}

func (s *Server) handleBackup(ctx context.Context, q BackupRequest) (BackupBegun, error) {
	if q.Remove != "" {
		return BackupBegun{}, s.Backups.Remove(ctx, q.Remove)
	}
	name, err := s.Backups.Begin(ctx)
	return BackupBegun{Name: name}, err
}

// runBackupRequest executes a request on the meta group's leader, retrying for up to changeTimeout while there is none.
func (a admin) runBackupRequest(ctx context.Context, s BackupRequest) (done BackupBegun, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	retrying, stopRetrying := context.WithTimeout(ctx, changeTimeout)
	defer stopRetrying()
	for {
		if done, err = BackupRoute.Serve(ctx, a.Local, s); errors.Is(err, raftfsm.ErrNotLeader) {
			var at string
			if at, err = a.Meta.leaderAddress(); err == nil {
				done, err = BackupRoute.Call(ctx, a.Client, at, s)
			}
		}
		if _, unsent := errors.AsType[dialError](err); !unsent && !errors.Is(err, raftfsm.ErrNotLeader) && !errors.Is(err, ErrNoLeader) {
			return done, err
		}
		select {
		case <-time.After(leaderRetryDelay):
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

// BackupsReport is the status of backups and log archiving.
type BackupsReport struct {
	Backups *BackupStatus `json:"backups,omitempty" doc:"Absent if the cluster takes no automatic backups"`
	Logs    []ArchivedLog `json:"logs" doc:"Log archiving status of the shards whose leaders answer"`
}

func (a admin) registerBackups() {
	register(a, http.MethodGet, "/v1/backup-status", "backup-status", "Get the status of backups and log archiving",
		func(ctx context.Context, _ *noInput) (*body[BackupsReport], error) {
			r, err := a.survey(ctx)
			if err != nil {
				return nil, err
			}
			return &body[BackupsReport]{r.BackupsReport}, nil
		})
	register(a, http.MethodGet, "/v1/backups", "list-backups", "List the backups at backup-to",
		func(ctx context.Context, _ *noInput) (*body[[]BackupReport], error) {
			list, err := a.listBackups(ctx)
			if err != nil {
				return nil, err
			}
			return &body[[]BackupReport]{list}, nil
		})
	register(a, http.MethodGet, "/v1/backups/{backup}", "watch-backup", "Get a backup, with its progress if it is running",
		func(ctx context.Context, in *backupPath) (*body[BackupReport], error) {
			list, err := a.listBackups(ctx)
			if err != nil {
				return nil, err
			}
			if b := find(list, func(b *BackupReport) bool { return b.Name == in.Backup }); b != nil {
				return &body[BackupReport]{*b}, nil
			}
			return nil, huma.NewError(http.StatusNotFound, "there is no such backup")
		})
	register(a, http.MethodPost, "/v1/backups", "begin-backup", "Start a backup, or queue it behind the running one",
		func(ctx context.Context, _ *noInput) (*body[BackupBegun], error) {
			done, err := a.runBackupRequest(ctx, BackupRequest{})
			if err != nil {
				return nil, adminError(err)
			}
			return &body[BackupBegun]{done}, nil
		})
	register(a, http.MethodDelete, "/v1/backups/{backup}", "remove-backup", "Delete a backup, or cancel the running one",
		func(ctx context.Context, in *backupPath) (*struct{}, error) {
			if _, err := a.runBackupRequest(ctx, BackupRequest{Remove: in.Backup}); err != nil {
				return nil, adminError(err)
			}
			return nil, nil
		})
}

// backupStatus returns the current backup status. It asks the meta group's leader if possible, because the local copy
// may be a second old and miss a backup that has just started.
func (a admin) backupStatus(ctx context.Context) *BackupStatus {
	if at, err := a.Meta.leaderAddress(); err == nil {
		ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
		defer cancel()
		if p, err := a.Client.Ping(ctx, at); err == nil && p.Leads {
			return p.Backups
		}
	}
	return a.Local.Backups.Status()
}

// listBackups returns the stored backups, including the running one with its progress.
func (a admin) listBackups(ctx context.Context) ([]BackupReport, error) {
	list, err := a.Local.Backups.List(ctx)
	if err != nil {
		return nil, adminError(err)
	}
	s := a.backupStatus(ctx)
	if s != nil && s.Queued != "" {
		list = append(list, BackupReport{Name: s.Queued, State: "running"})
	}
	if s == nil || s.Running == nil || s.Running.Name == "" {
		return list, nil
	}
	b := find(list, func(b *BackupReport) bool { return b.Name == s.Running.Name })
	if b == nil {
		list = append(list, BackupReport{Name: s.Running.Name})
		b = &list[len(list)-1]
	}
	if b.State != "whole" {
		b.State, b.Fault, b.Begun, b.Shards, b.Bytes, b.Progress = "running", "", s.Running.Begun, s.Running.Shards, s.Running.Bytes, s.Running
	}
	return list, nil
}

// BackupStatus fetches the status of backups and log archiving.
func (c *AdminClient) BackupStatus(ctx context.Context) (r BackupsReport, err error) {
	err = c.Call(ctx, http.MethodGet, "/v1/backup-status", nil, &r)
	return r, err
}
