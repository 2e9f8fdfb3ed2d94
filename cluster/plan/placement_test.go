package plan

import (
	"reflect"
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/keyspace"
)

var dbs = keyspace.DatabasesOf

func TestStandbyFollowsPlacements(t *testing.T) {
	all := []metadata.Range{{To: metadata.Slots - 1}}
	d := clustertest.MustApply(t, clustertest.OneNode(t, 1, 1), metadata.AddShards{Count: 1})
	d.Source, d.RestorePoint = strings.Repeat("c", 40), &metadata.StandbyRestorePoint{Cut: metadata.Cut{Time: 5}, Before: 5}
	reports := map[uint32]metadata.StandbyShard{
		1: {Shard: 1, Moment: 5, Slots: all, OtherSlots: []metadata.DatabaseSlots{{Databases: dbs(1), Slots: nil}}},
		2: {Shard: 2, Moment: 5, OtherSlots: []metadata.DatabaseSlots{{Databases: dbs(1), Slots: all}}},
	}
	d = clustertest.MustApply(t, d, ShardsToFollow(&d, reports))
	if shard, _ := d.WholeShard(1); shard != 2 || ShardsToFollow(&d, reports) != nil {
		t.Fatalf("database 1 is on shard %d", shard)
	}

	// A forced promotion finds database 2 frozen on shard 1, and database 3 being copied.
	d.Promoted = &metadata.Promotion{Moment: 6, Force: true}
	imports := []metadata.StandbyImport{{Migration: 7, Attempt: 1, Slots: all, Databases: dbs(2)}, {Migration: 8, Attempt: 1, Slots: all, Databases: dbs(3)}}
	reports[1] = metadata.StandbyShard{Shard: 1, Ended: true, LastID: 8, Slots: all, OtherSlots: []metadata.DatabaseSlots{{Databases: dbs(1, 2), Slots: nil}}}
	reports[2] = metadata.StandbyShard{Shard: 2, Ended: true, Imports: imports, OtherSlots: []metadata.DatabaseSlots{{Databases: dbs(1), Slots: all}, {Databases: dbs(2), Slots: nil}, {Databases: dbs(3), Slots: nil}}}
	if o := ShardsToFollow(&d, reports); len(o.Orphans) == 0 || !reflect.DeepEqual(o.Orphans[0], metadata.Orphan{Shard: 2, StandbyImport: imports[0]}) {
		t.Fatalf("the candidates are %+v", o.Orphans)
	}
	reports[2] = metadata.StandbyShard{Shard: 2, Ended: true, Imports: imports[1:], OtherSlots: []metadata.DatabaseSlots{{Databases: dbs(1, 2), Slots: all}, {Databases: dbs(3), Slots: nil}}}
	d, _, err := metadata.ApplyChange(d, ShardsToFollow(&d, reports).Apply)
	if m := d.Migration(8); err != nil || d.PlacementOf(2).Databases != dbs(1, 2) || m == nil || m.Databases != dbs(3) || m.State != metadata.MigrationCanceled {
		t.Fatalf("after the promotion: %v, %+v, %+v", err, d.Placements, d.Migrations)
	}
}
