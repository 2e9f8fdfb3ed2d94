package control

import (
	"context"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
)

// Backups is a node's interface to the cluster's backups.
type Backups interface {
	// Status returns the backup status as this node knows it, or nil if the cluster takes no backups.
	Status() *status.BackupStatus
	// List returns the backups at the backup location, oldest first.
	List(ctx context.Context) ([]status.BackupReport, error)
	// Begin starts a backup, or queues it behind the running one, and returns its name. Remove cancels the running backup or deletes
	// a stored one, and Cancel does only the former. All return raftfsm.ErrNotLeader unless this node leads the meta group.
	Begin(ctx context.Context) (name string, err error)
	Remove(ctx context.Context, name string) error
	Cancel(name string) error
	// Logs returns the archiving status of the shards that this node leads.
	Logs() []status.ArchivedLog
}

// ErrNoBackups is returned when no backup location is configured.
var ErrNoBackups = metadata.Refuse("the cluster has no backup location: set backup-to")

// BackupRequest asks the meta group's leader to remove or to cancel the named backup, or to start one if it names none.
type BackupRequest struct {
	Remove string `json:"remove,omitempty"`
	Cancel string `json:"cancel,omitempty"`
}

// BackupBegun is the response to starting a backup.
type BackupBegun struct {
	Name string `json:"name"`
}

func (s *Server) handleBackup(ctx context.Context, q BackupRequest) (BackupBegun, error) {
	if q.Remove != "" {
		return BackupBegun{}, s.Backups.Remove(ctx, q.Remove)
	}
	if q.Cancel != "" {
		return BackupBegun{}, s.Backups.Cancel(q.Cancel)
	}
	name, err := s.Backups.Begin(ctx)
	return BackupBegun{Name: name}, err
}
