package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/larder-db/larder/server/config"
)

// Where nodes found a cluster together (gather.go), the founder restores what restore-from names before there is a cluster. The others have
// promised not to found one, and join the founder's once it is whole. Whatever ends the founder meanwhile, its next start goes on:
//
//	gathered   all nodes that are expected back the founder; the next start gathers again, with the same outcome
//	node.json  "restoring": the next start goes on with the restore
//	restore    fills the folder (Options.Restore, which is package recovery's Together)
//	node.json  "restoring" is gone: this node is the first one of the new cluster
//
// If the backup cannot be read or restored, the founder does not start, and nobody founds a cluster. If the founder hears of a cluster before
// the last step, it drops what it has restored, and joins.

// RestoresForAll says whether restore-from is for nodes that found a cluster together.
func RestoresForAll(v *config.Values) bool {
	return v.Backup.Founding() != "" && v.Cluster.Join != "" && v.Cluster.Expect > 0
}

// restoreWish is what a new cluster is to begin with, as nodes tell one another; "": nothing.
func restoreWish(v *config.Values) string {
	if v.Backup.Founding() == "" || v.Backup.RestoreAt == "" {
		return v.Backup.Founding()
	}
	return v.Backup.Founding() + " at " + v.Backup.RestoreAt
}

// restoreForAll makes this node the first one of a new cluster that begins with a backup. founds is false if there is a cluster already.
func (m *Member) restoreForAll(ctx context.Context, v *config.Values) (founds bool, err error) {
	m.gathering.end()
	m.gathering.restoring.Store(true)
	defer m.gathering.restoring.Store(false)
	if _, member := m.askAddresses(ctx, v, false); member != "" {
		return false, m.dropRestored(v, member)
	}
	n := m.node
	if n.options.Restore == nil {
		return false, errors.New("restore-from: this program cannot restore backups")
	}
	if err := n.closeFiles(); err != nil { // a restore opens them for itself
		return false, err
	}
	id, err := n.options.Restore(ctx, n.config, n.options, m.ID, m.self(), n.log)
	if err != nil {
		return false, err
	}
	if _, member := m.askAddresses(ctx, v, false); member != "" {
		return false, m.dropRestored(v, member)
	}
	id.Restoring, id.Goal = "", nil
	if err := id.Save(v.Dir); err != nil {
		return false, err
	}
	if err := n.openFiles(); err != nil {
		return false, err
	}
	m.ID.Cluster, m.ID.Seed, m.ID.Founder, m.ID.Backs, m.ID.Restoring, m.ID.Goal = id.Cluster, id.Seed, true, "", "", nil
	m.cluster.Store(&id.Cluster)
	n.log.Info("the backup is restored: the other nodes can join", "cluster", id.Cluster)
	return true, nil
}

// dropRestored makes this node one that is about to join a cluster, of which a member is at the address.
func (m *Member) dropRestored(v *config.Values, member string) error {
	n := m.node
	if m.ID.Restoring == "" && n.AOF != nil { // it has restored nothing
		return nil
	}
	n.log.Warn("there is a cluster already: what this node has restored is dropped, and it joins that cluster", "member", member)
	if err := errors.Join(n.closeFiles(), EmptyFolder(v.Dir)); err != nil {
		return fmt.Errorf("what was restored cannot be dropped: %w", err)
	}
	m.ID.Cluster, m.ID.Seed, m.ID.Founder, m.ID.Backs, m.ID.Restoring, m.ID.Goal = "", 0, false, "", "", nil
	if err := m.ID.Save(v.Dir); err != nil {
		return err
	}
	return n.openFiles()
}
