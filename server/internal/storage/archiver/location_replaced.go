package archiver

import (
	"context"
	"fmt"
	"path"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/engine/command"
)

// Refusal returns the error reply for writes while backup-to shows that a promoted standby has replaced the cluster, and otherwise "".
func (s *Service) Refusal() string {
	if text := s.refusal.Load(); text != nil && s.config.Load().Backup.To != "" {
		return *text
	}
	return ""
}

// checkReplacement updates Refusal. A location that cannot be read changes nothing.
func (s *Service) checkReplacement(ctx context.Context, location *backup.Location, clusterID string) {
	name, err := location.Replacement(ctx, clusterID)
	switch {
	case err != nil:
	case name == "":
		if s.refusal.Swap(nil) != nil {
			s.log.Info("the record of the standby's promotion has been deleted: the node accepts writes again")
		}
	default:
		text := fmt.Sprintf("%s Cluster %.8s has been promoted in its place. To undo that here, delete %s at backup-to.", command.ReadOnlyReplica, path.Base(name), name)
		if s.refusal.Swap(&text) == nil {
			s.log.Error("a standby has been promoted in place of this cluster: the node refuses writes until the record is deleted at backup-to", "record", name)
		}
	}
}
