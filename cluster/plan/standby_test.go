package plan

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
)

// TestForcedPromotionGivesEachSlotOneOwner covers shards that stopped at different points in time, leaving one slot with two owners
// and another with none.
func TestForcedPromotionGivesEachSlotOneOwner(t *testing.T) {
	first := metadata.Node{ID: metadata.NodeID(strings.Repeat("a", 40)), Client: "127.0.0.1:1", Peer: "127.0.0.1:2", FeatureLevel: 1}
	d, err := metadata.Found(strings.Repeat("b", 40), 1, first, 2, 1)
	if err != nil {
		t.Fatal(err)
	}
	d.Source, d.Promoted = strings.Repeat("c", 40), &metadata.Promotion{Moment: 6, Force: true}
	half := d.Shards[0].Slots[0].To
	said := map[uint32]metadata.StandbyShard{
		1: {Shard: 1, Ended: true, Slots: []metadata.Range{{From: 1, To: half}}},
		2: {Shard: 2, Ended: true, Slots: []metadata.Range{{From: half, To: metadata.Slots - 1}}, Imports: []metadata.StandbyImport{{Migration: 7, Attempt: 2, Slots: []metadata.Range{{}}}}},
	}
	o := ShardsToFollow(&d, said)
	if o == nil || len(o.Orphans) != 2 || o.Orphans[0].Shard != 2 || o.Orphans[0].Migration != 7 || o.Orphans[1].Shard != 1 || o.Orphans[1].Migration != 0 {
		t.Fatalf("want two orphaned slot ranges: %+v", o)
	}
	said[2] = metadata.StandbyShard{Shard: 2, Ended: true, Slots: []metadata.Range{{}, {From: half, To: metadata.Slots - 1}}} // it owns slot 0 now
	if o = ShardsToFollow(&d, said); o == nil || !o.End {
		t.Fatalf("want following to end: %+v", o)
	}
	next, _, err := metadata.ApplyChange(d, o.Apply)
	if err != nil || next.Source != "" || len(metadata.SubtractRanges([]metadata.Range{{}}, next.Shard(2).Slots)) > 0 || len(metadata.SubtractRanges([]metadata.Range{{From: half, To: half}}, next.Shard(1).Slots)) > 0 {
		t.Errorf("wrong slot owners after the promotion: %v, %+v", err, next.Shards)
	}
}
