package cluster

import (
	"errors"
	"strings"
	"testing"
)

// TestFollowShards takes the document of a standby cluster from mark to mark, as its shards report.
func TestFollowShards(t *testing.T) {
	first := Node{ID: NodeID(strings.Repeat("a", 40)), Client: "127.0.0.1:1", Peer: "127.0.0.1:2", FeatureLevel: 1}
	d, err := Found(strings.Repeat("b", 40), 1, first, 2, 1)
	if err != nil {
		t.Fatal(err)
	}
	d.Source, d.Mark = strings.Repeat("c", 40), &StandbyMark{Cut{Time: 5}, 5}
	say := func(id uint32, moment, next int64, slots ...Range) StandbyShard {
		return StandbyShard{Shard: id, Moment: moment, Next: next, Slots: slots}
	}
	said := map[uint32]StandbyShard{1: say(1, 5, 7, d.Shards[0].Slots...), 2: say(2, 5, 0, d.Shards[1].Slots...)}
	apply := func(what string) {
		t.Helper()
		o := d.FollowShards(said)
		if o == nil || d.NextMark(said) != 0 {
			t.Fatalf("%s: nothing changes, or the next mark does not wait for it", what)
		}
		d = must(t, d, o)
	}
	stays := func(what string) {
		t.Helper()
		if o, next := d.FollowShards(said), d.NextMark(said); o != nil || next != 0 {
			t.Fatalf("%s: %+v, next mark %d", what, o, next)
		}
	}
	stays("the log of shard 2 reaches no newer mark")
	said[2] = say(2, 5, 6, d.Shards[1].Slots...)
	if next := d.NextMark(said); next != 6 {
		t.Fatalf("the next mark is %d", next)
	}
	early, _ := d.promoteOp(said)
	mark := FollowMark{StandbyMark{Cut{6, map[uint32]Position{1: {}, 4: {}}}, 5}} // shard 2 is removed, and so is the new shard 3
	if d = must(t, d, mark); len(d.Shards) != 3 || d.Shard(4) == nil {
		t.Fatalf("%+v", d.Shards)
	}
	for _, o := range []Op{early, mark} {
		if _, err := o.Apply(d); !errors.Is(err, ErrRefused) {
			t.Errorf("%+v was decided before the mark changed: %v", o, err)
		}
	}
	half := d.Shards[0].Slots[0].To
	said[1], said[4] = say(1, 6, 7, Range{To: half - 100}), StandbyShard{Shard: 4, Ended: true}
	stays("the new shard does not follow yet")
	if o, unready := d.promoteOp(said); unready == "" || o.Promotion != (Promotion{Moment: 5, Force: true}) {
		t.Errorf("between two marks, the promotion is %+v: %q", o, unready)
	}
	said[4] = say(4, 6, 7, Range{From: half - 99, To: Slots - 1})
	apply("slots have moved")
	delete(said, 2)
	if s := d.Shard(4).Slots; len(s) != 1 || s[0].From != half-99 || d.Shard(2) != nil {
		t.Errorf("%+v", d.Shards)
	}
	o, unready := d.promoteOp(said)
	if d = must(t, d, o); unready != "" || *d.Promoted != (Promotion{Moment: 6}) {
		t.Errorf("at a mark, the promotion is %+v: %q", o, unready)
	}
	stays("some shards still follow")
	for id, s := range said {
		s.Ended, s.LastID = true, 7
		said[id] = s
	}
	s := said[4]
	s.Imports = []StandbyImport{{Migration: 7, Attempt: 3, Slots: []Range{{From: 5, To: 9}}}}
	said[4] = s
	apply("the end")
	if m := d.Migration(7); d.Source != "" || d.NextID != 8 || m == nil || m.State != MigrationCanceled || m.From != 1 || m.To != 4 {
		t.Errorf("%+v", d)
	}
}

// TestForcedPromotion: the shards stopped at different moments, so a slot has two owners and another one none.
func TestForcedPromotion(t *testing.T) {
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
		t.Fatalf("%+v", o)
	}
	said[2] = StandbyShard{Shard: 2, Ended: true, Slots: []Range{{}, {From: half, To: Slots - 1}}} // it owns slot 0 now
	if o = d.FollowShards(said); o == nil || !o.End {
		t.Fatalf("%+v", o)
	}
	next, _, err := applyChange(d, o.Apply)
	if err != nil || next.Source != "" || len(without([]Range{{}}, next.Shard(2).Slots)) > 0 || len(without([]Range{{From: half, To: half}}, next.Shard(1).Slots)) > 0 {
		t.Errorf("%v, %+v", err, next.Shards)
	}
}
