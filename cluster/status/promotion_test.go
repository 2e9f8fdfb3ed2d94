package status

import (
	"errors"
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
)

// TestStandbyMetadataFollowsShardReports advances a standby's metadata from one restore point to the next, through changes of shards
// and slots, and then promotes it.
func TestStandbyMetadataFollowsShardReports(t *testing.T) {
	first := metadata.Node{ID: metadata.NodeID(strings.Repeat("a", 40)), Client: "127.0.0.1:1", Peer: "127.0.0.1:2", FeatureLevel: 1}
	d, err := metadata.Found(strings.Repeat("b", 40), 1, first, 2, 1)
	if err != nil {
		t.Fatal(err)
	}
	d.Source, d.RestorePoint = strings.Repeat("c", 40), &metadata.StandbyRestorePoint{Cut: metadata.Cut{Time: 5}, Before: 5}
	report := func(id uint32, moment, next int64, slots ...metadata.Range) metadata.StandbyShard {
		return metadata.StandbyShard{Shard: id, Moment: moment, Next: next, Slots: slots}
	}
	reports := map[uint32]metadata.StandbyShard{1: report(1, 5, 7, d.Shards[0].Slots...), 2: report(2, 5, 0, d.Shards[1].Slots...)}
	apply := func(what string) {
		t.Helper()
		o := plan.ShardsToFollow(&d, reports)
		if o == nil || plan.NextRestorePoint(&d, reports) != 0 {
			t.Fatalf("%s: want a change that blocks the next restore point", what)
		}
		d = clustertest.MustApply(t, d, o)
	}
	expectNoChange := func(what string) {
		t.Helper()
		if o, next := plan.ShardsToFollow(&d, reports), plan.NextRestorePoint(&d, reports); o != nil || next != 0 {
			t.Fatalf("%s: %+v, next restore point %d", what, o, next)
		}
	}
	expectNoChange("the log of shard 2 has no newer restore point")
	reports[2] = report(2, 5, 6, d.Shards[1].Slots...)
	if next := plan.NextRestorePoint(&d, reports); next != 6 {
		t.Fatalf("the next restore point is %d, want 6", next)
	}
	early, _ := PromoteOp(&d, reports)
	point := metadata.FollowRestorePoint{StandbyRestorePoint: metadata.StandbyRestorePoint{Cut: metadata.Cut{Time: 6, Shards: map[uint32]metadata.Position{1: {}, 4: {}}}, Before: 5}} // shard 2 is removed, and so is the new shard 3
	if d = clustertest.MustApply(t, d, point); len(d.Shards) != 3 || d.Shard(4) == nil {
		t.Fatalf("want shard 4 added: %+v", d.Shards)
	}
	for _, o := range []metadata.Op{early, point} {
		if _, err := o.Apply(d); !errors.Is(err, metadata.ErrRefused) {
			t.Errorf("stale operation %+v was not refused: %v", o, err)
		}
	}
	half := d.Shards[0].Slots[0].To
	reports[1], reports[4] = report(1, 6, 7, metadata.Range{To: half - 100}), metadata.StandbyShard{Shard: 4, Ended: true}
	expectNoChange("the new shard does not follow yet")
	if o, unready := PromoteOp(&d, reports); unready == "" || o.Promotion != (metadata.Promotion{Moment: 5, Force: true}) {
		t.Errorf("between restore points, the promotion is %+v: %q", o, unready)
	}
	reports[4] = report(4, 6, 7, metadata.Range{From: half - 99, To: metadata.Slots - 1})
	apply("slots have moved")
	delete(reports, 2)
	if s := d.Shard(4).Slots; len(s) != 1 || s[0].From != half-99 || d.Shard(2) != nil {
		t.Errorf("want shard 2 removed and its slots on shard 4: %+v", d.Shards)
	}
	o, unready := PromoteOp(&d, reports)
	if d = clustertest.MustApply(t, d, o); unready != "" || *d.Promoted != (metadata.Promotion{Moment: 6}) {
		t.Errorf("at a restore point, the promotion is %+v: %q", o, unready)
	}
	expectNoChange("some shards still follow")
	for id, s := range reports {
		s.Ended, s.LastID = true, 7
		reports[id] = s
	}
	s := reports[4]
	s.Imports = []metadata.StandbyImport{{Migration: 7, Attempt: 3, Slots: []metadata.Range{{From: 5, To: 9}}}}
	reports[4] = s
	apply("all shards have stopped following")
	if m := d.Migration(7); d.Source != "" || d.NextID != 8 || m == nil || m.State != metadata.MigrationCanceled || m.From != 1 || m.To != 4 {
		t.Errorf("want no source and the import canceled: %+v", d)
	}
}

func TestStandbyFollowsAClockThatWasSetBack(t *testing.T) {
	first := metadata.Node{ID: metadata.NodeID(strings.Repeat("a", 40)), Client: "127.0.0.1:1", Peer: "127.0.0.1:2", FeatureLevel: metadata.MinLevel}
	d, err := metadata.Found(strings.Repeat("b", 40), 1, first, 2, 1)
	if err != nil {
		t.Fatal(err)
	}
	cut := func(time int64, index uint64) metadata.Cut {
		return metadata.Cut{Time: time, Shards: map[uint32]metadata.Position{1: {Index: index, Term: 1}, 2: {Index: index, Term: 1}}}
	}
	d.Source, d.RestorePoint = strings.Repeat("c", 40), &metadata.StandbyRestorePoint{Cut: cut(100, 10), Before: 90}
	reports := map[uint32]metadata.StandbyShard{}
	for i, s := range d.Shards {
		if next := plan.NextRestorePoint(&d, reports); next != 0 {
			t.Errorf("after %d reports, the next restore point is %d, want none", i, next)
		}
		reports[s.ID] = metadata.StandbyShard{Shard: s.ID, Moment: 100, Next: 50, NextIsEarlier: true, Slots: s.Slots}
	}
	if next := plan.NextRestorePoint(&d, reports); next != 50 || IsCaughtUp(&d, reports) {
		t.Errorf("the next restore point is %d and isCaughtUp is %t, want 50 and false", next, IsCaughtUp(&d, reports))
	}
	for index, want := range map[uint64]bool{9: false, 10: false, 11: true} {
		if _, err := (metadata.FollowRestorePoint{StandbyRestorePoint: metadata.StandbyRestorePoint{Cut: cut(50, index), Before: 100}}).Apply(d); (err == nil) != want {
			t.Errorf("an earlier date at entry %d: got %v, want success: %t", index, err, want)
		}
	}
}
