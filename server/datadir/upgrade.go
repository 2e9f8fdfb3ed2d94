package datadir

import (
	"encoding/json"
	"os"
	"path/filepath"
	"time"

	"github.com/larder-db/larder/server/config"
)

// upgradeFile holds an UpgradeState, after a line with its checksum. Releases up to 0.8.0 ignore it. Its name makes it part of
// the node's data (IsData).
const upgradeFile = IdentityFile + "-upgrade"

// UpgradeState is what a node must know of its cluster's upgrade before it has current metadata.
type UpgradeState struct {
	Origin string `json:"origin"` // see package arch
	Level  int    `json:"level"`  // the highest feature level that the cluster is known to have
	// Upgraded is how long the cluster has run while all nodes had this node's release, as of the metadata of Version.
	Upgraded time.Duration `json:"upgraded,omitempty"`
	Version  uint64        `json:"version,omitempty"`
	Target   int           `json:"target,omitempty"` // the feature level of that release; 0.9.0 omits it
}

// LoadUpgradeState returns the state in a data directory, or the zero value if it is missing or damaged.
func LoadUpgradeState(dir string) (s UpgradeState) {
	content, _ := os.ReadFile(filepath.Join(dir, upgradeFile))
	if json.Unmarshal(verifiedText(content), &s) != nil {
		return UpgradeState{}
	}
	return s
}

// Save atomically and durably writes the state to a data directory.
func (s UpgradeState) Save(dir string) error {
	text, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return config.ReplaceFile(filepath.Join(dir, upgradeFile), string(withChecksum(append(text, '\n'))))
}
