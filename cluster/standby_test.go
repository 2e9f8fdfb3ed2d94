package cluster

import (
	"errors"
	"strings"
	"testing"
)

// TestStandbyMetadataFollowsShardReports advances a standby's metadata from one restore point to the next, through changes of shards
// and slots, and then promotes it.
func TestStandbyMetadataFollowsShardReports(t *testing.T) {
	first := Node{ID: NodeID(strings.Repeat("a", 40)), Client: "127.0.0.1:1", Peer: "127.0.0.1:2", FeatureLevel: 1}
	d, err := Found(strings.Repeat("b", 40), 1, first, 2, 1)
	if err != nil {
		t.Fatal(err)
	}
	d.Source, d.RestorePoint = strings.Repeat("c", 40), &StandbyRestorePoint{Cut{Time: 5}, 5}
	report := func(id uint32, moment, next int64, slots ...Range) StandbyShard {
		return StandbyShard{Shard: id, Moment: moment, Next: next, Slots: slots}
	}
	reports := map[uint32]StandbyShard{1: report(1, 5, 7, d.Shards[0].Slots...), 2: report(2, 5, 0, d.Shards[1].Slots...)}
	apply := func(what string) {
		t.Helper()
		o := d.FollowShards(reports)
		if o == nil || d.NextRestorePoint(reports) != 0 {
			t.Fatalf("%s: want a change that blocks the next restore point", what)
		}
		d = mustApply(t, d, o)
	}
	expectNoChange := func(what string) {
		t.Helper()
		if o, next := d.FollowShards(reports), d.NextRestorePoint(reports); o != nil || next != 0 {
			t.Fatalf("%s: %+v, next restore point %d", what, o, next)
		}
	}
	expectNoChange("the log of shard 2 has no newer restore point")
	reports[2] = report(2, 5, 6, d.Shards[1].Slots...)
	if next := d.NextRestorePoint(reports); next != 6 {
		t.Fatalf("the next restore point is %d, want 6", next)
	}
	early, _ := d.promoteOp(reports)
	point := FollowRestorePoint{StandbyRestorePoint{Cut{6, map[uint32]Position{1: {}, 4: {}}}, 5}} // shard 2 is removed, and so is the new shard 3
	if d = mustApply(t, d, point); len(d.Shards) != 3 || d.Shard(4) == nil {
		t.Fatalf("want shard 4 added: %+v", d.Shards)
	}
	for _, o := range []Op{early, point} {
		if _, err := o.Apply(d); !errors.Is(err, ErrRefused) {
			t.Errorf("stale operation %+v was not refused: %v", o, err)
		}
	}
	half := d.Shards[0].Slots[0].To
	reports[1], reports[4] = report(1, 6, 7, Range{To: half - 100}), StandbyShard{Shard: 4, Ended: true}
	expectNoChange("the new shard does not follow yet")
	if o, unready := d.promoteOp(reports); unready == "" || o.Promotion != (Promotion{Moment: 5, Force: true}) {
		t.Errorf("between restore points, the promotion is %+v: %q", o, unready)
	}
	reports[4] = report(4, 6, 7, Range{From: half - 99, To: Slots - 1})
	apply("slots have moved")
	delete(reports, 2)
	if s := d.Shard(4).Slots; len(s) != 1 || s[0].From != half-99 || d.Shard(2) != nil {
		t.Errorf("want shard 2 removed and its slots on shard 4: %+v", d.Shards)
	}
	o, unready := d.promoteOp(reports)
	if d = mustApply(t, d, o); unready != "" || *d.Promoted != (Promotion{Moment: 6}) {
		t.Errorf("at a restore point, the promotion is %+v: %q", o, unready)
	}
	expectNoChange("some shards still follow")
	for id, s := range reports {
		s.Ended, s.LastID = true, 7
		reports[id] = s
	}
	s := reports[4]
	s.Imports = []StandbyImport{{Migration: 7, Attempt: 3, Slots: []Range{{From: 5, To: 9}}}}
	reports[4] = s
	apply("all shards have stopped following")
	if m := d.Migration(7); d.Source != "" || d.NextID != 8 || m == nil || m.State != MigrationCanceled || m.From != 1 || m.To != 4 {
		t.Errorf("want no source and the import canceled: %+v", d)
	}
}

// TestForcedPromotionGivesEachSlotOneOwner covers shards that stopped at different points in time, leaving one slot with two owners
// and another with none.
func TestForcedPromotionGivesEachSlotOneOwner(t *testing.T) {
	first := Node{ID: NodeID(strings.Repeat("a", 40)), Client: "127.0.0.1:1", Peer: "127.0.0.1:2", FeatureLevel: 1}
	d, err := Found(strings.Repeat("b", 40), 1, first, 2, 1)
	if err != nil {
		t.Fatal(err)
	}
	d.Source, d.Promoted = strings.Repeat("c", 40), &Promotion{Moment: 6, Force: true}
	half := d.Shards[0].Slots[0].To
	said := map[uint32]StandbyShard{
		1: {Shard: 1, Ended: true, Slots: []Range{{From: 1, To: half}}},
		2: {Shard: 2, Ended: true, Slots: []Range{{From: half, To: Slots - 1}}, Imports: []StandbyImport{{Migration: 7, Attempt: 2, Slots: []Range{{}}}}},
	}
	o := d.FollowShards(said)
	if o == nil || len(o.Orphans) != 2 || o.Orphans[0].Shard != 2 || o.Orphans[0].Migration != 7 || o.Orphans[1].Shard != 1 || o.Orphans[1].Migration != 0 {
		t.Fatalf("want two orphaned slot ranges: %+v", o)
	}
	said[2] = StandbyShard{Shard: 2, Ended: true, Slots: []Range{{}, {From: half, To: Slots - 1}}} // it owns slot 0 now
	if o = d.FollowShards(said); o == nil || !o.End {
		t.Fatalf("want following to end: %+v", o)
	}
	next, _, err := applyChange(d, o.Apply)
	if err != nil || next.Source != "" || len(without([]Range{{}}, next.Shard(2).Slots)) > 0 || len(without([]Range{{From: half, To: half}}, next.Shard(1).Slots)) > 0 {
		t.Errorf("wrong slot owners after the promotion: %v, %+v", err, next.Shards)
	}
}

func TestStandbyFollowsAClockThatWasSetBack(t *testing.T) {
	first := Node{ID: NodeID(strings.Repeat("a", 40)), Client: "127.0.0.1:1", Peer: "127.0.0.1:2", FeatureLevel: MinLevel}
	d, err := Found(strings.Repeat("b", 40), 1, first, 2, 1)
	if err != nil {
		t.Fatal(err)
	}
	cut := func(time int64, index uint64) Cut {
		return Cut{time, map[uint32]Position{1: {index, 1}, 2: {index, 1}}}
	}
	d.Source, d.RestorePoint = strings.Repeat("c", 40), &StandbyRestorePoint{cut(100, 10), 90}
	reports := map[uint32]StandbyShard{}
	for i, s := range d.Shards {
		if next := d.NextRestorePoint(reports); next != 0 {
			t.Errorf("after %d reports, the next restore point is %d, want none", i, next)
		}
		reports[s.ID] = StandbyShard{Shard: s.ID, Moment: 100, Next: 50, NextIsEarlier: true, Slots: s.Slots}
	}
	if next := d.NextRestorePoint(reports); next != 50 || d.isCaughtUp(reports) {
		t.Errorf("the next restore point is %d and isCaughtUp is %t, want 50 and false", next, d.isCaughtUp(reports))
	}
	for index, want := range map[uint64]bool{9: false, 10: false, 11: true} {
		if _, err := (FollowRestorePoint{StandbyRestorePoint{cut(50, index), 100}}).Apply(d); (err == nil) != want {
			t.Errorf("an earlier date at entry %d: got %v, want success: %t", index, err, want)
		}
	}
}
