package metadata

import (
	"errors"
	"reflect"
	"testing"
)

func TestOpEncodingRoundTrips(t *testing.T) {
	for name, empty := range ops {
		b, err := EncodeOp(empty())
		if err != nil {
			t.Fatal(name, err)
		}
		o, err := DecodeOp(b)
		if err != nil || !reflect.DeepEqual(o, empty()) {
			t.Errorf("%s: %v, %+v", name, err, o)
		}
	}
	for _, b := range []string{"", "{}", `{"op":"join","args":{"x":1}}`, `{"op":"joy","args":{}}`, `{"op":"join"}`} {
		if _, err := DecodeOp([]byte(b)); err == nil {
			t.Errorf("%s: accepted", b)
		}
	}
}

// TestMigrationStateTransitions checks which steps are allowed in each state of a migration, that they are idempotent, and when the
// slot map changes.
func TestMigrationStateTransitions(t *testing.T) {
	d := mustApply(t, oneNodeCluster(t, 2, 1), MigrateSlots{From: 1, To: 2, Slots: []Range{{From: 100, To: 200}, {From: 50, To: 99}}})
	m := d.Migrations[0]
	if !reflect.DeepEqual(m.Slots, []Range{{From: 50, To: 200}}) {
		t.Fatalf("the slot ranges were not merged: %+v", m)
	}
	epoch := d.Epoch
	d = mustApply(t, d, PauseMigration{m.ID})
	if _, err := (OwnMigration{m.ID, 0}).Apply(d); err == nil {
		t.Error("a paused migration took the slots")
	}
	d = mustApply(t, d, ResumeMigration{m.ID}, AttemptMigration{m.ID, 0})
	if _, err := (OwnMigration{m.ID, 0}).Apply(d); err == nil {
		t.Error("a deposed leader took a step")
	}
	d = mustApply(t, d, OwnMigration{m.ID, 1}, OwnMigration{m.ID, 1})
	if _, err := (CancelMigration{m.ID}).Apply(d); err == nil {
		t.Error("a committed migration was canceled")
	}
	if d.Epoch != epoch {
		t.Error("the epoch grew before the map changed")
	}
	d = mustApply(t, d, FlipMigration{m.ID, 1}, FlipMigration{m.ID, 1})
	if d.Epoch != epoch+1 || !reflect.DeepEqual(d.Shards[0].Slots, []Range{{From: 0, To: 49}, {From: 201, To: 8191}}) ||
		!reflect.DeepEqual(d.Shards[1].Slots, []Range{{From: 50, To: 200}, {From: 8192, To: 16383}}) {
		t.Errorf("wrong epoch or slots after the flip: %+v", d.Shards)
	}
	if d = mustApply(t, d, EndMigration{m.ID}, EndMigration{m.ID}); len(d.Migrations) != 0 {
		t.Errorf("migrations remain after the end: %+v", d.Migrations)
	}
	d = mustApply(t, d, MigrateSlots{From: 1, To: 2, Slots: d.Shards[0].Slots})
	id := d.Migrations[0].ID
	d = mustApply(t, d, CancelMigration{id}, CancelMigration{id}, EndMigration{id})
	if len(d.Migrations) != 0 || len(d.Shards[0].Slots) != 2 {
		t.Errorf("a canceled migration remains or has moved slots: %+v", d)
	}
	d = mustApply(t, d, MigrateSlots{From: 1, To: 2, Slots: d.Shards[0].Slots})
	id = d.Migrations[0].ID
	d = mustApply(t, d, OwnMigration{id, 0}, FlipMigration{id, 0}, EndMigration{id}, RemoveShard{1})
	if len(d.Shards) != 1 || len(d.Shards[0].Slots) != 1 {
		t.Errorf("want one shard with all slots: %+v", d.Shards)
	}
}

// TestOldMigrationBlocksNewOnes checks that no migration starts while a much older one is in progress, because shards remember only
// recent migration IDs.
func TestOldMigrationBlocksNewOnes(t *testing.T) {
	d := mustApply(t, oneNodeCluster(t, 2, 1), MigrateSlots{From: 1, To: 2, Slots: []Range{{From: 0, To: 9}}})
	next := MigrateSlots{From: 1, To: 2, Slots: []Range{{From: 20, To: 29}}}
	d.NextID += 500
	mustApply(t, d, next)
	d.NextID += 20
	if _, err := next.Apply(d); !errors.Is(err, ErrRefused) {
		t.Fatal(err)
	}
	mustApply(t, d, CancelMigration{d.Migrations[0].ID}, EndMigration{d.Migrations[0].ID}, next)
}
