package datadir

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/larder-db/larder/cluster/metadata"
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

// originFile holds the ID of a clone and, after a space, the positions at which its shards have left the predecessor's logs. The
// metadata has those only at feature level 14 and above.
const originFile = IdentityFile + "-origin"

// SaveOriginPositions records the metadata.Origin.Shards of a cluster.
func SaveOriginPositions(dir, clusterID string, positions map[uint32]metadata.Position) error {
	text, err := json.Marshal(positions)
	if err == nil {
		err = config.ReplaceFile(filepath.Join(dir, originFile), clusterID+" "+string(text))
	}
	if err != nil {
		return fmt.Errorf("cannot record the cluster's origin: %w", err)
	}
	return nil
}

// LoadOrigin returns what SavePredecessor and SaveOriginPositions have recorded for a cluster. It returns the zero value if the
// positions cannot be read, because the predecessor alone would mean that the shards have continued their logs.
func LoadOrigin(dir, clusterID string) metadata.Origin {
	o := metadata.Origin{Cluster: LoadPredecessor(dir, clusterID)}
	text, err := os.ReadFile(filepath.Join(dir, originFile))
	if os.IsNotExist(err) {
		return o
	}
	owner, positions, _ := strings.Cut(string(text), " ")
	if isHex40(owner) && owner != clusterID { // the cluster has been recovered again
		return o
	}
	if owner != clusterID || json.Unmarshal([]byte(positions), &o.Shards) != nil {
		return metadata.Origin{}
	}
	return o
}
