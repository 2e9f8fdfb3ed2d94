package cluster

import (
	"errors"
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/cluster/status"
)

func (c *sizedCluster) setNoBackup(db int, noBackup bool) {
	c.t.Helper()
	c.apply(metadata.ConfigureDatabase{DB: db, NoBackup: &noBackup})
}

// BeginBackupMove starts the first move that the settings require.
func (c *sizedCluster) beginBackupMove() {
	c.t.Helper()
	c.change(func(d metadata.Cluster) (metadata.Cluster, error) {
		return plan.BeginBackupMove(d, plan.MisplacedGroups(&d)[0], c.sizes(true), 0)
	})
}

// finishBackupMoves executes all moves that the settings require, and checks which databases are omitted then.
func (c *sizedCluster) finishBackupMoves(want string) {
	c.t.Helper()
	for c.finishPlacement(metadata.Look{}); len(plan.MisplacedGroups(&c.d)) > 0; c.finishPlacement(metadata.Look{}) {
		c.beginBackupMove()
	}
	if got := c.d.OmittedDatabases().String(); got != want || plan.IsBackupSettingPending(&c.d, 0) || status.BackupSettingWarning(&c.d) != "" {
		c.t.Fatalf("backups omit %q, want %q; the warning is %q", got, want, status.BackupSettingWarning(&c.d))
	}
}

func TestDatabasesWithoutBackupGetShardsOfTheirOwn(t *testing.T) {
	c := newSmallCluster(t, 3, 1, 0.1)
	c.setNoBackup(0, true)
	if !plan.IsBackupSettingPending(&c.d, 0) || plan.IsBackupSettingPending(&c.d, 1) || !c.d.OmittedDatabases().IsZero() {
		t.Fatal("the setting alone must change only what is pending")
	}
	c.finishBackupMoves("0")
	c.setNoBackup(3, true)
	c.finishBackupMoves("0,3")
	c.expectPlacements("0,3 [2]; 1-2,4-127 [1] of 2")

	for _, o := range []metadata.Op{
		metadata.MoveDatabases{Databases: dbs(1), To: 2},
		metadata.MoveDatabases{Databases: dbs(0), To: 1},
		metadata.MigrateSlots{From: 2, To: 1, Slots: []metadata.Range{{From: 0, To: 9}}},
	} {
		if _, err := o.Apply(c.d); !errors.Is(err, metadata.ErrRefused) || !strings.Contains(err.Error(), "BACKUP no") {
			t.Errorf("%+v: got the error %v, want a refusal", o, err)
		}
	}
	c.finishPlacement(metadata.SpreadDatabases{Databases: dbs(1), Shards: 2})
	c.finishPlacement(metadata.SpreadDatabases{Databases: dbs(0), Shards: 2})
	c.finishBackupMoves("0,3")
	c.expectPlacements("0 [2 4]; 1 [1 3]; 2,4-127 [1]; 3 [2] of 4")

	c.setNoBackup(0, false)
	c.setNoBackup(3, false)
	c.finishBackupMoves("")
	c.expectPlacements("0-1 [1 3]; 2-127 [1] of 2")
}

func TestChangingBackupBackCancelsTheMove(t *testing.T) {
	c := newSmallCluster(t, 3, 1, 0.1)
	c.setNoBackup(0, true)
	c.beginBackupMove()
	piece := c.startPiece()
	c.setNoBackup(0, false)
	if !plan.IsBackupSettingPending(&c.d, 0) || !plan.HasForbiddenMoves(&c.d) {
		t.Fatal("the database counts as backed up while it is moving out")
	}
	c.change(func(d metadata.Cluster) (metadata.Cluster, error) { return plan.CancelForbiddenMoves(d), nil })
	if _, err := (metadata.OwnMigration{Migration: piece.ID}).Apply(c.d); err == nil {
		t.Fatal("the migration can still commit")
	}
	c.finishBackupMoves("")
	c.expectPlacements("0-127 [1] of 1")
}

func TestNoPieceMovesOutOfTheBackupsAgainstTheSetting(t *testing.T) {
	c := newSmallCluster(t, 3, 1, 0.1)
	c.setNoBackup(0, true)
	c.beginBackupMove()
	c.step(plan.ReshardInputs{})
	c.settle()
	c.setNoBackup(0, false)
	if wait := c.step(plan.ReshardInputs{}); len(c.d.Migrations) > 0 || !strings.Contains(wait, "BACKUP no") {
		t.Fatalf("got the migrations %+v, and the reason %q", c.d.Migrations, wait)
	}
}

func TestBackupMoveThatDoesNotFitIsReported(t *testing.T) {
	c := newSmallCluster(t, 3, 1, 0.9)
	c.setNoBackup(0, true)
	if _, err := plan.BeginBackupMove(c.d, dbs(0), c.sizes(true), 0); !errors.Is(err, metadata.ErrRefused) {
		t.Errorf("got the error %v, want a refusal", err)
	}
	if got, want := status.BackupSettingWarning(&c.d), "move-database 0 --to new"; !strings.Contains(got, want) {
		t.Errorf("got the warning %q, want one with %q", got, want)
	}
}

func TestShrinkingMergesOnlyShardsOfOneKind(t *testing.T) {
	c := newSmallCluster(t, 6, 1, 0.1)
	c.setNoBackup(0, true)
	c.finishBackupMoves("0")
	c.finishPlacement(metadata.MoveDatabases{Databases: dbs(1)})
	leaving := []metadata.NodeID{c.d.Nodes[3].ID, c.d.Nodes[4].ID, c.d.Nodes[5].ID}
	if surplus := plan.SurplusShards(c.d, leaving, c.sizes(true)); len(surplus) != 1 || c.d.Shard(surplus[0]).OmitsKeys {
		t.Errorf("got the surplus shards %v of %+v, want one of the two that backups include", surplus, c.d.Shards)
	}
}
