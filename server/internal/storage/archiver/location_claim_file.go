package archiver

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/sys/fsutil"
	"github.com/larder-db/larder/server/config"
)

// ClaimFile is the file in the data directory that holds the node's last claim.
const ClaimFile = "backup-claim.json"

// savedClaim is the content of ClaimFile. Release 0.14.0 reads and writes only the Claim.
type savedClaim struct {
	backup.Claim
	// Location and Cluster are the backup-to and the cluster ID for which the claim was made.
	Location string `json:"location,omitempty"`
	Cluster  string `json:"cluster,omitempty"`
	// Holder is the holderOf the directory in which a process renews the claim. It is "" after a clean stop.
	Holder string `json:"holder,omitempty"`
	// ForkedNode is the node ID that this copy had before it took a new cluster ID. Fork is the backup.Location.NewestClaim of that
	// node, at the first time afterwards at which it could be read.
	ForkedNode string `json:"forked_node,omitempty"`
	Fork       string `json:"fork,omitempty"`
}

// holderOf identifies a directory on a running machine. Its lock admits only one process at a time.
func holderOf(dir string) string {
	var st syscall.Stat_t
	_ = syscall.Stat(dir, &st) // the caller's access to the directory fails too
	return fmt.Sprintf("%s %d %d", fsutil.BootID(), st.Dev, st.Ino)
}

// mayBeHeldElsewhere reports whether the node in another directory may still be renewing the claim.
func (c savedClaim) mayBeHeldElsewhere(dir, clusterID, to string) bool {
	return c.Location == to && c.Cluster == clusterID && c.Holder != "" && c.Holder != holderOf(dir)
}

// loadClaim reads the claim of a data directory. It returns the zero value if there is none.
func loadClaim(dir string) (c savedClaim, err error) {
	path := filepath.Join(dir, ClaimFile)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return c, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &c)
	}
	if err != nil {
		return c, fmt.Errorf("read %s: %w", path, err)
	}
	return c, nil
}

func (c savedClaim) save(dir string) error {
	text, err := json.Marshal(c)
	if err != nil {
		return err
	}
	return config.ReplaceFile(filepath.Join(dir, ClaimFile), string(text))
}

// update calls change with the claim of a data directory, and saves the result if that returns true.
func (c *claims) update(dir string, change func(*savedClaim) bool) (savedClaim, error) {
	c.fileMu.Lock()
	defer c.fileMu.Unlock()
	saved, err := loadClaim(dir)
	if err != nil || !change(&saved) {
		return saved, err
	}
	return saved, saved.save(dir)
}

// StoppedNode is the data directory of a node that is about to start.
type StoppedNode struct {
	Dir, Cluster, Node string
	// IsCopy is set if the directory's files are known to have been copied.
	IsCopy bool
}

// HasForked reports whether another copy of the directory has written to the location named to, or was running when this one was
// made. location is nil if it cannot be opened. The running node checks its claim again before it writes there.
func (n StoppedNode) HasForked(ctx context.Context, location *backup.Location, to string) bool {
	saved, err := loadClaim(n.Dir)
	if err != nil {
		return false // the running node reports it
	}
	if n.IsCopy && saved.mayBeHeldElsewhere(n.Dir, n.Cluster, to) {
		return true
	}
	return location != nil && errors.Is(location.CheckClaim(ctx, n.Cluster, n.Node, saved.Claim), backup.ErrOtherWriter)
}

// SaveFork records that the directory has left the history of its previous cluster. The running node publishes where.
func (n StoppedNode) SaveFork() error {
	saved, err := loadClaim(n.Dir)
	if err != nil {
		return err
	}
	saved.ForkedNode, saved.Fork = n.Node, ""
	return saved.save(n.Dir)
}
