package node

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"sync/atomic"

	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/storage/archiver"
	"github.com/larder-db/larder/server/internal/storage/standby"
	"github.com/larder-db/larder/server/internal/storage/warmup"
)

// This file connects the node to package datadir.

// RandomID returns a random 64-bit number.
func RandomID() uint64 { return rand.Uint64() }

// RepairLog reads the damaged log of a stopped node, and returns what remains for each group that has no other voter.
// With replace, it replaces the log by those entries. The caller holds the directory's lock.
func RepairLog(c *config.Config, log *slog.Logger, replace bool) ([]datadir.LogLoss, error) {
	return newNode(c, log, nil).dir().RepairLog(replace)
}

// dataDir is the state of an open data directory.
type dataDir struct {
	lock          io.Closer
	stable        *raftfsm.StableFile
	offline       bool          // no replica can be repaired, so no file is set aside
	rolledBack    bool          // see SuspectReplicas; guarded by Node.Opening
	everDamaged   atomic.Bool   // some replica has been damaged since startup
	repaired      chan struct{} // wakes removeDamagedFiles
	usedDatabases atomic.Int32  // see HiddenDatabases
}

// dir returns the node's data directory.
func (n *Node) dir() datadir.Dir {
	return datadir.Dir{Path: n.config.Load().Dir, FS: n.files(), Log: n.log, RetryWithReserve: n.space.Reserve.Retry, Offline: n.data.offline}
}

// resetIfRemoved implements cluster-rejoin.
func (n *Node) resetIfRemoved() (err error) {
	v := n.config.Load()
	if !v.Cluster.Rejoin {
		return nil
	}
	if v.Cluster.Join == "" {
		return errors.New("cluster-rejoin needs cluster-join: the addresses through which a removed node joins again")
	}
	n.data.lock, err = n.dir().ResetIfRemoved(describesData)
	return err
}

// describesData reports whether a component keeps the named file beside the node's data.
func describesData(name string) bool {
	return name == archiver.ClaimFile || name == standby.FollowFromFile || warmup.IsFile(name)
}

// restrictPermissions removes the permissions of other users from a directory that holds data. Its parent may be
// world-readable, because another program may have created it.
func (n *Node) restrictPermissions(path string) {
	if n.options.Files != nil {
		return
	}
	info, err := os.Stat(path)
	if err == nil && info.Mode().Perm()&0o007 != 0 {
		err = os.Chmod(path, info.Mode().Perm()&^0o007)
	}
	if err != nil {
		n.log.Warn("other users of this machine may be able to read the data", "dir", path, "error", err)
	}
}

// removeDamagedFiles deletes the directories that were set aside once their replicas are intact, until ctx ends.
func (n *Node) removeDamagedFiles(ctx context.Context) {
	for {
		allIntact := true
		for _, sh := range n.All() {
			if sh.Group.Damage().Damaged {
				allIntact = false
			} else if _, _, _, _, ok := sh.Engine.Durable(); ok {
				n.dir().RemoveSetAside(datadir.GroupName(sh.ID))
			}
		}
		if allIntact {
			n.dir().RemoveSetAsideShared()
		}
		select {
		case <-n.data.repaired:
		case <-ctx.Done():
			return
		}
	}
}

// warnOfLostWrites warns after a power loss that acknowledged writes may be missing, if this node is the only voter of
// all its groups. Other replicas recover the writes from their peers, and log that themselves (raftfsm/vote_memory.go).
func (n *Node) warnOfLostWrites() {
	if !n.AOF.MayHaveForgotten() || slices.ContainsFunc(n.All(), func(sh *Shard) bool { return !sh.Group.IsSoleVoter() }) {
		return
	}
	lost := "writes acknowledged in the last second before the crash may be missing"
	if n.config.Load().AppendFsync == config.FsyncNo {
		lost = "writes acknowledged shortly before the crash may be missing"
	}
	n.log.Warn("the machine crashed or lost power, or its volume failed or was mounted again, and appendfsync acknowledges writes before they are on disk: " + lost)
}
