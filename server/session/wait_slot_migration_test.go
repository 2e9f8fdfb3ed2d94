package session

import (
	"errors"
	"testing"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// A condition that rejects clients' writes also rejects a migration's records, but none of its other entries.
func TestBackpressureAppliesToImportedRecords(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	sh := x.shards[0]
	m := sh.Node.Member
	records := command.ImportArgs(keyspace.ImportHead{Migration: 1, Attempt: 1, Entry: 1}, []byte("records"))
	others := [][][]byte{
		command.ImportArgs(keyspace.ImportHead{Migration: 1, Attempt: 1, Entry: 1}, nil),
		command.SlotsArgs(command.SlotsSeal, 1, 1, []keyspace.SlotRange{{From: 1, To: 1}}),
	}
	if err := m.Brake(sh, append(others, records)); err != nil {
		t.Fatal(err)
	}
	sh.Checkpoints.Failing.Store(true)
	defer sh.Checkpoints.Failing.Store(false)
	if err := m.Brake(sh, append(others, records)); !errors.Is(err, control.ErrBusy) {
		t.Errorf("Brake with records returned %v, want ErrBusy", err)
	}
	if err := m.Brake(sh, others); err != nil {
		t.Errorf("Brake without records returned %v, want nil", err)
	}
}
