package datadir

import (
	"os"
	"path/filepath"

	"github.com/larder-db/larder/server/config"
)

// appliedUsersFile holds the digest of the aclfile that this node last applied to the cluster. Without it, the node applies
// its aclfile again.
const appliedUsersFile = "aclfile-applied"

// AppliedUsers returns the digest that SetAppliedUsers has saved in a data directory, or "".
func AppliedUsers(dir string) string {
	digest, _ := os.ReadFile(filepath.Join(dir, appliedUsersFile)) // an unreadable file counts as missing
	return string(digest)
}

// SetAppliedUsers saves the digest of the aclfile that the node has applied.
func SetAppliedUsers(dir, digest string) error {
	return config.ReplaceFile(filepath.Join(dir, appliedUsersFile), digest)
}
