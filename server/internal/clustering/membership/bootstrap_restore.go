package membership

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/larder-db/larder/internal/redact"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
)

// When nodes bootstrap a cluster together (bootstrap.go) and restore-from is set, the founder restores the
// backup before the cluster exists. The others have promised not to create a cluster, and join once the restore is
// complete. If the founder is interrupted in any of these steps, its next start resumes:
//
//	election   all expected nodes back the founder; a restart repeats this with the same outcome
//	node.json  "restoring" is set, so that a restart continues the restore
//	restore    Node.Restore (Together in package recovery) fills the data directory
//	node.json  "restoring" is cleared; the node is now the first member of the new cluster
//
// If the backup cannot be restored, the founder fails to start and no cluster is created. If the founder discovers a
// cluster before the last step, it discards the restored data and joins that cluster.

// RestoresForAll reports whether the configuration bootstraps a cluster from a backup with cluster-expect.
func RestoresForAll(v *config.Values) bool {
	return v.Backup.Founding() != "" && v.Cluster.Join != "" && v.Cluster.Expect > 0
}

// restoreSpec describes the backup that a new cluster starts from, or returns "" for an empty cluster. Bootstrapping
// nodes compare these strings.
func restoreSpec(v *config.Values) string {
	if v.Backup.Founding() == "" || v.Backup.RestoreAt == "" {
		return v.Backup.Founding()
	}
	return v.Backup.Founding() + " at " + v.Backup.RestoreAt
}

// redactRestoreSpec returns a result of restoreSpec as the log may show it.
func redactRestoreSpec(spec string) string {
	if at := strings.LastIndex(spec, " at "); at >= 0 {
		return redact.Location(spec[:at]) + spec[at:]
	}
	return redact.Location(spec)
}

// bootstrapFromBackup restores the configured backup and makes this node the first member of a new cluster. It returns
// false if it discovers an existing cluster, which the caller must then join.
func (m *Member) bootstrapFromBackup(ctx context.Context, v *config.Values) (founds bool, err error) {
	m.bootstrap.finish()
	m.bootstrap.restoring.Store(true)
	defer m.bootstrap.restoring.Store(false)
	if _, member := m.meetPeers(ctx, v, false); member != "" {
		return false, m.discardRestore(v, member, false)
	}
	id, err := m.node.Restore(ctx, m.ID, m.selfAsFounder())
	if err != nil {
		return false, err
	}
	if _, member := m.meetPeers(ctx, v, false); member != "" {
		return false, m.discardRestore(v, member, true)
	}
	id.Restoring, id.Goal = "", nil
	if err := id.Save(v.Dir); err != nil {
		return false, err
	}
	if err := m.node.OpenFiles(); err != nil {
		return false, err
	}
	m.ID.Cluster, m.ID.Seed, m.ID.Founder, m.ID.Backs, m.ID.Restoring, m.ID.Goal = id.Cluster, id.Seed, true, "", "", nil
	m.clusterID.Store(&id.Cluster)
	m.log.Info("the backup is restored: the other nodes can join", "cluster", id.Cluster)
	return true, nil
}

// discardRestore deletes any restored data and resets the node's identity, so that it can join an existing cluster.
// member is the address of a node in that cluster, for the log. restored reports whether this start has restored data.
func (m *Member) discardRestore(v *config.Values, member string, restored bool) error {
	if m.ID.Restoring == "" && !restored {
		return nil
	}
	m.log.Warn("a cluster already exists: this node discards the restored data and joins it", "member", member)
	if err := errors.Join(m.node.CloseFiles(), datadir.Empty(v.Dir)); err != nil {
		return fmt.Errorf("cannot discard the restored data: %w", err)
	}
	m.ID.Cluster, m.ID.Seed, m.ID.Founder, m.ID.Backs, m.ID.Restoring, m.ID.Goal = "", 0, false, "", "", nil
	if err := m.ID.Save(v.Dir); err != nil {
		return err
	}
	return m.node.OpenFiles()
}
