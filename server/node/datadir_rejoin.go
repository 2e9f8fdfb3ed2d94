package node

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/backups"
	"github.com/larder-db/larder/server/internal/standby"
)

// removedFile holds the ID of a node that has learned of its removal from the cluster. A cluster removes only nodes
// without replicas, so the data directory then has nothing that the cluster needs.
const removedFile = "removed"

// exitRemoved records the node's removal for resetIfRemoved, and reports it as a fatal error.
func (m *Member) exitRemoved(cause error) {
	if err := config.ReplaceFile(filepath.Join(m.node.config.Load().Dir, removedFile), m.ID.Node); err != nil {
		m.node.log.Warn("cannot record the node's removal in the data directory", "error", err)
	}
	m.node.Fatal(cause)
}

// resetIfRemoved implements cluster-rejoin: it deletes the data of a removed node, which then starts as a new one. The
// identity is deleted last, so the next start resumes an interrupted reset.
func (n *Node) resetIfRemoved() (err error) {
	v := n.config.Load()
	if !v.Cluster.Rejoin {
		return nil
	}
	if v.Cluster.Join == "" {
		return errors.New("cluster-rejoin needs cluster-join: the addresses through which a removed node joins again")
	}
	path := filepath.Join(v.Dir, removedFile)
	removed, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	if n.dirLock, err = LockFolder(v.Dir); err != nil {
		return err
	}
	id, known, err := LoadIdentity(v.Dir)
	if err != nil {
		return err
	}
	if !known || id.Node != string(removed) {
		return nil // the file is from an earlier node in this directory
	}
	n.log.Warn("this node was removed from its cluster: deleting its data to join as a new node", "node", id.Node)
	if err := deleteNodeFiles(v.Dir); err != nil {
		return fmt.Errorf("cannot delete the data of the removed node: %w", err)
	}
	return os.Remove(path)
}

// deleteNodeFiles is EmptyFolder, and also deletes the files that describe the data.
func deleteNodeFiles(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		name := e.Name()
		shard, isHot := strings.CutPrefix(name, hotPrefix)
		if name == backups.ClaimFile || name == standby.FollowFromFile || isHot && strings.Trim(shard, "0123456789") == "" {
			if err := os.Remove(filepath.Join(dir, name)); err != nil {
				return err
			}
		}
	}
	return EmptyFolder(dir)
}
