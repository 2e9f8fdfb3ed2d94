package node

import (
	"context"
	"fmt"
	"time"

	"github.com/larder-db/larder/cluster/plan"
)

const (
	backupMovePollInterval = 100 * time.Millisecond
	// AwaitBackupSetting gives up after backupMoveTimeout, or after backupMoveIdleTimeout in which no slots were migrating.
	backupMoveTimeout     = 10 * time.Minute
	backupMoveIdleTimeout = 15 * time.Second
)

// IsBackupSettingPending reports whether the setting BACKUP of a database is not in force yet, as far as this node knows.
func (n *Node) IsBackupSettingPending(db int) bool {
	v := n.Member.View()
	return v != nil && plan.IsBackupSettingPending(v.Metadata, db)
}

// AwaitBackupSetting waits until a database has moved to the shards that its setting BACKUP requires, or stop is closed.
func (n *Node) AwaitBackupSetting(db int, stop <-chan struct{}) error {
	ctx, cancel := context.WithTimeout(context.Background(), backupMoveTimeout)
	defer cancel()
	lastBusy := time.Now()
	for v := range n.Member.Meta.Load().Views(ctx, backupMovePollInterval) {
		if !plan.IsBackupSettingPending(v.Metadata, db) {
			return nil
		}
		if len(v.Metadata.Migrations) > 0 {
			lastBusy = time.Now()
		}
		select {
		case <-stop:
			cancel()
		default:
		}
		if time.Since(lastBusy) > backupMoveIdleTimeout {
			break
		}
	}
	return fmt.Errorf("the setting is stored, but takes effect only when database %d has moved to other shards: see larder cluster status", db)
}
