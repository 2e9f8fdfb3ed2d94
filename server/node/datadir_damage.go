package node

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/fsutil"
	"github.com/larder-db/larder/raftfsm"
)

// A store or a log that cannot be opened is renamed, and the node starts with an empty one, which other replicas fill.
// The damaged directory is deleted only after that. If no other replica has the data, the node leaves the directory as
// it is and does not start.

// damagedPrefix marks a directory that has been set aside. Its name is "damaged-" and the original name, followed by
// ".2" and so on if that name is taken.
const damagedPrefix = "damaged-"

// setAside renames a subdirectory of the data directory, and returns its new path.
func (n *Node) setAside(path string) (string, error) {
	dir, name := filepath.Split(path)
	aside := filepath.Join(dir, damagedPrefix+name)
	for i := 2; n.exists(aside); i++ {
		aside = filepath.Join(dir, fmt.Sprintf("%s%s.%d", damagedPrefix, name, i))
	}
	if err := n.files().Rename(path, aside); err != nil {
		return "", err
	}
	return aside, fsutil.SyncDir(n.files().OpenDir, dir)
}

func (n *Node) exists(path string) bool {
	_, err := n.files().Stat(path)
	return err == nil
}

// openEngine opens the shard's engine, on an empty store if its own is too damaged to open and other replicas exist.
func (sh *Shard) openEngine(o engine.Options) (*engine.Engine, error) {
	n, dir := sh.Node, o.Store.Dir
	o.Store.Damaged = sh.ReportDamage
	if err := n.takeBackStore(o); err != nil {
		return nil, err
	}
	e, err := engine.Open(o)
	if !errors.Is(err, store.ErrCorrupt) || n.damage.offline || raftfsm.StoredMembership(n.stable.Group(sh.ID)) < raftfsm.HasLearners {
		return e, err
	}
	aside, renameErr := n.setAside(dir)
	if renameErr != nil {
		return nil, errors.Join(err, renameErr)
	}
	n.log.Error("the store cannot be opened; keeping it until another replica has sent a new one", "shard", sh.ID, "kept_in", aside, "error", err)
	sh.ReportDamage(err)
	return engine.Open(o)
}

// takeBackStore undoes setAside if the repair has not completed. The cause may have been temporary, and the store may
// be the last copy.
func (n *Node) takeBackStore(o engine.Options) error {
	dir, name := filepath.Split(o.Store.Dir)
	aside := filepath.Join(dir, damagedPrefix+name)
	if !n.exists(aside) {
		return nil
	}
	e, err := engine.Open(o)
	if err != nil {
		return nil // the caller meets the same error
	}
	_, _, _, _, repaired := e.Durable()
	if err := e.Close(); err != nil || repaired {
		return err
	}
	if err := deleteDir(n.files(), o.Store.Dir, n.files().RemoveAll); err != nil {
		return err
	}
	return errors.Join(n.files().Rename(aside, o.Store.Dir), fsutil.SyncDir(n.files().OpenDir, dir))
}

// openLog opens the node's log, which may have damaged entries. If it is so damaged that its entries are not even known,
// and other voters have them, openLog opens an empty one.
func (n *Node) openLog(o aof.Options) (*aof.Log, error) {
	log, err := aof.Open(o)
	if !errors.Is(err, aof.ErrDamaged) && !store.IsMediaError(err) {
		return log, err
	}
	if refusal := n.markLogLost(); refusal != nil {
		return nil, fmt.Errorf("%w; %w", err, refusal)
	}
	aside, renameErr := n.setAside(o.Dir)
	if renameErr != nil {
		return nil, errors.Join(err, renameErr)
	}
	n.log.Error("the log is damaged; this node does not vote until the leaders have sent its entries again", "kept_in", aside, "error", err)
	return aof.Open(o)
}

var errOnlyLog = errors.New("no other voter has its entries: run `larder repair` with this server's configuration")

// markLogLost makes all replicas abstain from elections. It fails if one of them is its group's only voter.
func (n *Node) markLogLost() (err error) {
	if n.damage.offline {
		return errOnlyLog
	}
	shards, err := n.storedShardIDs()
	if err != nil {
		return err
	}
	stable, err := raftfsm.OpenStable(filepath.Join(n.config.Load().Dir, "raft.db"), n.reserve.retryWithReserve)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stable.Close()) }()
	if raftfsm.StoredMembership(stable.Group(cluster.MetaGroup)) != raftfsm.HasVoters || slices.ContainsFunc(shards, func(id uint32) bool {
		m := raftfsm.StoredMembership(stable.Group(id))
		return m == raftfsm.Alone || m == raftfsm.HasLearners
	}) {
		return errOnlyLog
	}
	for _, id := range append(shards, cluster.MetaGroup) {
		if err := raftfsm.MarkLogLost(stable.Group(id)); err != nil {
			return err
		}
	}
	return nil
}

// removeDamagedFiles deletes the directories that were set aside once their replicas are intact, until ctx ends.
func (n *Node) removeDamagedFiles(ctx context.Context) {
	for {
		allIntact := true
		for _, sh := range n.All() {
			if sh.Group.Damage().Damaged {
				allIntact = false
			} else if _, _, _, _, ok := sh.Engine.Durable(); ok {
				n.removeSetAside(groupDirName(sh.ID))
			}
		}
		if allIntact {
			n.removeSetAside("raft.db")
			n.removeSetAside(filepath.Base(LogFolder(n.files(), n.config.Load().Dir)))
		}
		select {
		case <-n.damage.repaired:
		case <-ctx.Done():
			return
		}
	}
}

// removeSetAside deletes the damaged copies of a subdirectory. A failure is only logged, since it merely wastes space.
func (n *Node) removeSetAside(name string) {
	dir := n.config.Load().Dir
	names, err := n.files().List(dir)
	for _, found := range names {
		if found == damagedPrefix+name || strings.HasPrefix(found, damagedPrefix+name+".") {
			err = errors.Join(err, n.files().RemoveAll(filepath.Join(dir, found)))
		}
	}
	if err != nil {
		n.log.Warn("cannot delete damaged files that are no longer needed", "error", err)
	}
}
