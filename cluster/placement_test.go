package cluster

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/keyspace"
)

var dbs = keyspace.DatabasesOf

// finishPlacement executes a move or a spread, and returns its migrations.
func (c *sizedCluster) finishPlacement(o Op) (pieces []Migration) {
	c.t.Helper()
	for c.apply(o); c.d.Reshard != nil; c.finishMigrations() {
		if c.settle(); len(c.d.Migrations) == 0 {
			if wait := c.step(reshardInputs{}); wait != "" {
				c.t.Fatal(wait)
			}
		}
		pieces = append(pieces, c.d.Migrations...)
		text, _ := c.d.Encode()
		if again, err := Decode(text); err != nil || !reflect.DeepEqual(again, c.d) {
			c.t.Fatalf("the metadata does not survive its encoding: %v", err)
		}
	}
	return pieces
}

func (c *sizedCluster) expectPlacements(want string) {
	c.t.Helper()
	var parts []string
	for _, p := range c.d.AllPlacements() {
		parts = append(parts, fmt.Sprint(p.Databases, p.Shards()))
	}
	if got := fmt.Sprint(strings.Join(parts, "; "), " of ", len(c.d.Shards)); got != want {
		c.t.Fatalf("got %s, want %s", got, want)
	}
}

func TestDatabasesMoveSpreadAndReturn(t *testing.T) {
	c := newSmallCluster(t, 6, 1, 0.3)
	c.finishPlacement(MoveDatabases{Databases: dbs(1)})
	c.finishPlacement(MoveDatabases{Databases: dbs(2, 3), To: 2})
	c.expectPlacements("0,4-127 [1]; 1-3 [2] of 2")
	if pieces := c.finishPlacement(MoveDatabases{Databases: dbs(0)}); len(pieces) != 1 {
		t.Fatalf("a whole database has moved in %d pieces", len(pieces))
	}
	c.expectPlacements("0 [3]; 1-3 [2]; 4-127 [1] of 3")
	if pieces := c.finishPlacement(SpreadDatabases{Databases: dbs(0), Shards: 4, SplitTransactions: true}); len(pieces) <= 3 {
		t.Fatalf("a large database was spread in %d pieces", len(pieces))
	}
	c.expectPlacements("0 [1 2 3 4]; 1-3 [2]; 4-127 [1] of 4")
	c.finishPlacement(SpreadDatabases{Databases: dbs(0), Shards: 5})
	if c.d.SplitTransactions != dbs(0) {
		t.Errorf("after a further spread, transactions are split in %q", c.d.SplitTransactions)
	}
	c.finishPlacement(MoveDatabases{Databases: dbs(0), To: 1})
	c.expectPlacements("0,4-127 [1]; 1-3 [2] of 2")
	c.finishPlacement(MoveDatabases{Databases: keyspace.AllDatabases(), To: 2})
	c.expectPlacements("0-127 [2] of 1")
	if c.apply(SpreadDatabases{Databases: dbs(0), Shards: 2}); !c.d.SplitTransactions.IsZero() {
		t.Error("a new spread has inherited the option of the last one")
	}
}

func TestDatabaseIsWholeUntilASpreadBegins(t *testing.T) {
	c := newSmallCluster(t, 3, 1, 0.1)
	expect := func(db int, want uint32) {
		t.Helper()
		if got, whole := c.d.WholeShard(db); got != want || whole != (want != 0) {
			t.Fatalf("database %d is whole on shard %d: %t; want shard %d", db, got, whole, want)
		}
	}
	c.apply(MoveDatabases{Databases: dbs(1)})
	c.startPiece()
	expect(1, 1)
	c.finishMigrations()
	expect(1, 2)
	c.step(reshardInputs{})
	c.apply(SpreadDatabases{Databases: dbs(0), Shards: 2})
	expect(0, 0)
	expect(2, 1)
	c.startPiece()
	c.apply(CancelReshard{})
	c.finishMigrations()
	c.step(reshardInputs{})
	expect(0, 1)
}

func TestInvalidPlacementsAreRefused(t *testing.T) {
	c := newSmallCluster(t, 3, 1, 0.6)
	c.finishPlacement(MoveDatabases{Databases: dbs(1)})
	for o, want := range map[Op]string{
		MoveDatabases{To: 1}:                          "no database",
		MoveDatabases{Databases: dbs(1), To: 9}:       "there is no shard 9",
		MoveDatabases{Databases: dbs(0, 1)}:           "one at a time",
		SpreadDatabases{Databases: dbs(0), Shards: 1}: "move-database",
		StartReshard{Shards: 1}:                       "move-database or spread-database",
		RemoveShard{2}:                                "shard 2 holds database 1",
	} {
		if _, err := o.Apply(c.d); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %q", o, err, want)
		}
	}
	// Unlike the pieces of a spread, a whole database needs room for all of its second copy.
	d := mustApply(t, c.d, MoveDatabases{Databases: dbs(0), To: 2})
	if _, err := d.rehearseReshard(c.sizes(true)); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "of disk space") {
		t.Errorf("a move that does not fit: %v", err)
	}
	d = mustApply(t, c.d, SpreadDatabases{Databases: dbs(0), Shards: 2})
	if _, err := d.rehearseReshard(c.sizes(true)); err != nil {
		t.Errorf("a spread that fits: %v", err)
	}
}

func TestStandbyFollowsPlacements(t *testing.T) {
	all := []Range{{To: Slots - 1}}
	d := mustApply(t, oneNodeCluster(t, 1, 1), AddShards{1})
	d.Source, d.RestorePoint = strings.Repeat("c", 40), &StandbyRestorePoint{Cut{Time: 5}, 5}
	reports := map[uint32]StandbyShard{
		1: {Shard: 1, Moment: 5, Slots: all, OtherSlots: []DatabaseSlots{{dbs(1), nil}}},
		2: {Shard: 2, Moment: 5, OtherSlots: []DatabaseSlots{{dbs(1), all}}},
	}
	d = mustApply(t, d, d.FollowShards(reports))
	if shard, _ := d.WholeShard(1); shard != 2 || d.FollowShards(reports) != nil {
		t.Fatalf("database 1 is on shard %d", shard)
	}

	// A forced promotion finds database 2 frozen on shard 1, and database 3 being copied.
	d.Promoted = &Promotion{Moment: 6, Force: true}
	imports := []StandbyImport{{7, 1, all, dbs(2)}, {8, 1, all, dbs(3)}}
	reports[1] = StandbyShard{Shard: 1, Ended: true, LastID: 8, Slots: all, OtherSlots: []DatabaseSlots{{dbs(1, 2), nil}}}
	reports[2] = StandbyShard{Shard: 2, Ended: true, Imports: imports, OtherSlots: []DatabaseSlots{{dbs(1), all}, {dbs(2), nil}, {dbs(3), nil}}}
	if o := d.FollowShards(reports); len(o.Orphans) == 0 || !reflect.DeepEqual(o.Orphans[0], Orphan{2, imports[0]}) {
		t.Fatalf("the candidates are %+v", o.Orphans)
	}
	reports[2] = StandbyShard{Shard: 2, Ended: true, Imports: imports[1:], OtherSlots: []DatabaseSlots{{dbs(1, 2), all}, {dbs(3), nil}}}
	d, _, err := applyChange(d, d.FollowShards(reports).Apply)
	if m := d.Migration(8); err != nil || d.PlacementOf(2).Databases != dbs(1, 2) || m == nil || m.Databases != dbs(3) || m.State != MigrationCanceled {
		t.Fatalf("after the promotion: %v, %+v, %+v", err, d.Placements, d.Migrations)
	}
}

func TestRestorePointNeedsAnOwnerInEveryDatabase(t *testing.T) {
	all := []Range{{To: Slots - 1}}
	results := restorePointResults{1: {Owned: all, Others: []DatabaseSlots{{dbs(1, 2), nil}}}, 2: {Others: []DatabaseSlots{{dbs(1), all}}}}
	if results.checkOwners() == nil {
		t.Error("database 2 has no owner, but the restore point is accepted")
	}
	results[3] = restorePointResult{Others: []DatabaseSlots{{dbs(2), all}}}
	if err := results.checkOwners(); err != nil {
		t.Error(err)
	}
}
