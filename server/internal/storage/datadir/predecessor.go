package datadir

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/larder-db/larder/server/config"
)

// predecessorFile holds the ID of a restored or recovered cluster and that of the cluster it came from, separated by a
// space. Only the cluster's first node has the file. Its name makes it part of the node's data (IsData).
const predecessorFile = IdentityFile + "-predecessor"

// SavePredecessor records in a data directory from which cluster its cluster was created.
func SavePredecessor(dir, clusterID, predecessorID string) error {
	if err := config.ReplaceFile(filepath.Join(dir, predecessorFile), clusterID+" "+predecessorID); err != nil {
		return fmt.Errorf("cannot record the cluster's predecessor: %w", err)
	}
	return nil
}

// LoadPredecessor returns the ID that SavePredecessor has recorded for a cluster, or "" if there is none.
func LoadPredecessor(dir, clusterID string) string {
	text, _ := os.ReadFile(filepath.Join(dir, predecessorFile)) // most nodes have no such file
	if predecessor, ok := strings.CutPrefix(string(text), clusterID+" "); ok && isHex40(predecessor) {
		return predecessor
	}
	return ""
}
