package standby

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/redact"
	"github.com/larder-db/larder/server/config"
)

// Only a new cluster can become a standby. A node that ignored follow-from would accept writes while its operator
// believes it to be a standby, so it rejects the directive. The exception is a promoted standby whose configuration
// still names its former source.

// FollowFromFile is the file in the data directory that records the follow-from value with which the node was last a
// standby.
const FollowFromFile = "follow-from"

// GuardFollowFrom calls checkFollowFrom now, if the node has the metadata, and registers it to reject later changes of
// follow-from.
func (s *Service) GuardFollowFrom() error {
	s.config.OnChange(func(_, v *config.Values) error { return s.checkFollowFrom(v, s.node.View()) }, "follow-from")
	if view := s.node.View(); view != nil {
		return s.checkFollowFrom(s.config.Load(), view)
	}
	return nil
}

// CheckFollowFromLater waits for the cluster metadata on a node that started without it, and then checks follow-from. It
// returns nil if ctx ends first.
func (s *Service) CheckFollowFromLater(ctx context.Context) error {
	for view := range s.node.Meta().Views(ctx, time.Hour) {
		return s.checkFollowFrom(s.config.Load(), view)
	}
	return nil
}

// checkFollowFrom returns an error if follow-from is set but would have no effect. It records an accepted value in
// FollowFromFile.
func (s *Service) checkFollowFrom(v *config.Values, view *metadata.View) error {
	from := v.Backup.FollowFrom
	if from == "" {
		return nil
	}
	if view == nil {
		return control.ErrNoMetadata
	}
	path := filepath.Join(v.Dir, FollowFromFile)
	recorded, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	const remedy = "remove follow-from to keep serving this data, or start all nodes with new data directories to create a standby"
	switch d := view.Metadata; {
	case d.Source != "":
	case d.Promoted == nil:
		return fmt.Errorf("follow-from is set, but %s belongs to cluster %.8s, which is not a standby: %s", v.Dir, d.ClusterID, remedy)
	case len(recorded) > 0 && string(recorded) != from: // without a record, the node joined after the promotion or had an earlier release
		return fmt.Errorf("follow-from is set, but %s belongs to a cluster that followed %s and was promoted: %s", v.Dir, redact.Location(string(recorded)), remedy)
	default:
		s.log.Warn("follow-from has no effect, because this cluster was promoted and accepts writes: remove the directive")
	}
	if string(recorded) != from {
		if err := config.ReplaceFile(path, from); err != nil { // a full disk must not prevent a start
			s.log.Warn("follow-from cannot be recorded in the data directory", "error", err)
		}
	}
	return nil
}
