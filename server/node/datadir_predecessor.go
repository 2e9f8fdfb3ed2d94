package node

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/server/config"
)

// predecessorFile holds the ID of a restored or recovered cluster and that of the cluster it came from, separated by a
// space. Only the cluster's first node has the file. Its name makes it part of the node's data (IsData).
const predecessorFile = identityFile + "-predecessor"

// SavePredecessor records in a data directory from which cluster its cluster was created.
func SavePredecessor(dir, clusterID, predecessorID string) error {
	if err := config.ReplaceFile(filepath.Join(dir, predecessorFile), clusterID+" "+predecessorID); err != nil {
		return fmt.Errorf("cannot record the cluster's predecessor: %w", err)
	}
	return nil
}

// publishPredecessor stores the cluster's predecessor at a backup location, if this node knows it. A failure is logged,
// and the next renewal of the claim tries again.
func (n *Node) publishPredecessor(ctx context.Context, place *backup.Place, clusterID string) {
	if n.claims.published.Load() == place {
		return
	}
	text, _ := os.ReadFile(filepath.Join(n.config.Load().Dir, predecessorFile)) // most nodes have no such file
	if predecessor, ok := strings.CutPrefix(string(text), clusterID+" "); ok && isHex40(predecessor) {
		if err := place.PutPredecessor(ctx, clusterID, predecessor); err != nil {
			n.log.Warn("cannot record the cluster's predecessor at backup-to", "error", err)
			return
		}
	}
	n.claims.published.Store(place)
}
