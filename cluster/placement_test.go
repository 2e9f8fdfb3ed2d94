package cluster

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/engine/keyspace"
)

var dbs = keyspace.DatabasesOf

// finishPlacement executes a move or a spread, and returns its migrations.
func (c *sizedCluster) finishPlacement(o metadata.Op) (pieces []metadata.Migration) {
	c.t.Helper()
	for c.apply(o); c.d.Reshard != nil; c.finishMigrations() {
		if c.settle(); len(c.d.Migrations) == 0 {
			if wait := c.step(plan.ReshardInputs{}); wait != "" {
				c.t.Fatal(wait)
			}
		}
		pieces = append(pieces, c.d.Migrations...)
		text, _ := c.d.Encode()
		if again, err := metadata.Decode(text); err != nil || !reflect.DeepEqual(again, c.d) {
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
	c.finishPlacement(metadata.MoveDatabases{Databases: dbs(1)})
	c.finishPlacement(metadata.MoveDatabases{Databases: dbs(2, 3), To: 2})
	c.expectPlacements("0,4-127 [1]; 1-3 [2] of 2")
	if pieces := c.finishPlacement(metadata.MoveDatabases{Databases: dbs(0)}); len(pieces) != 1 {
		t.Fatalf("a whole database has moved in %d pieces", len(pieces))
	}
	c.expectPlacements("0 [3]; 1-3 [2]; 4-127 [1] of 3")
	if pieces := c.finishPlacement(metadata.SpreadDatabases{Databases: dbs(0), Shards: 4, SplitTransactions: true}); len(pieces) <= 3 {
		t.Fatalf("a large database was spread in %d pieces", len(pieces))
	}
	c.expectPlacements("0 [1 2 3 4]; 1-3 [2]; 4-127 [1] of 4")
	c.finishPlacement(metadata.SpreadDatabases{Databases: dbs(0), Shards: 5})
	if c.d.SplitTransactions != dbs(0) {
		t.Errorf("after a further spread, transactions are split in %q", c.d.SplitTransactions)
	}
	c.finishPlacement(metadata.MoveDatabases{Databases: dbs(0), To: 1})
	c.expectPlacements("0,4-127 [1]; 1-3 [2] of 2")
	c.finishPlacement(metadata.MoveDatabases{Databases: keyspace.AllDatabases(), To: 2})
	c.expectPlacements("0-127 [2] of 1")
	if c.apply(metadata.SpreadDatabases{Databases: dbs(0), Shards: 2}); !c.d.SplitTransactions.IsZero() {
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
	c.apply(metadata.MoveDatabases{Databases: dbs(1)})
	c.startPiece()
	expect(1, 1)
	c.finishMigrations()
	expect(1, 2)
	c.step(plan.ReshardInputs{})
	c.apply(metadata.SpreadDatabases{Databases: dbs(0), Shards: 2})
	expect(0, 0)
	expect(2, 1)
	c.startPiece()
	c.apply(metadata.CancelReshard{})
	c.finishMigrations()
	c.step(plan.ReshardInputs{})
	expect(0, 1)
}

func TestInvalidPlacementsAreRefused(t *testing.T) {
	c := newSmallCluster(t, 3, 1, 0.6)
	c.finishPlacement(metadata.MoveDatabases{Databases: dbs(1)})
	for o, want := range map[metadata.Op]string{
		metadata.MoveDatabases{To: 1}:                          "no database",
		metadata.MoveDatabases{Databases: dbs(1), To: 9}:       "there is no shard 9",
		metadata.MoveDatabases{Databases: dbs(0, 1)}:           "one at a time",
		metadata.SpreadDatabases{Databases: dbs(0), Shards: 1}: "move-database",
		metadata.StartReshard{Shards: 1}:                       "move-database or spread-database",
		metadata.RemoveShard{Shard: 2}:                         "shard 2 holds database 1",
	} {
		if _, err := o.Apply(c.d); !errors.Is(err, metadata.ErrRefused) || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %q", o, err, want)
		}
	}
	// Unlike the pieces of a spread, a whole database needs room for all of its second copy.
	d := clustertest.MustApply(t, c.d, metadata.MoveDatabases{Databases: dbs(0), To: 2})
	if _, err := plan.RehearseReshard(d, c.sizes(true)); !errors.Is(err, metadata.ErrRefused) || !strings.Contains(err.Error(), "of disk space") {
		t.Errorf("a move that does not fit: %v", err)
	}
	d = clustertest.MustApply(t, c.d, metadata.SpreadDatabases{Databases: dbs(0), Shards: 2})
	if _, err := plan.RehearseReshard(d, c.sizes(true)); err != nil {
		t.Errorf("a spread that fits: %v", err)
	}
}
