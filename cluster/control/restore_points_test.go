package control

import (
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/keyspace"
)

var dbs = keyspace.DatabasesOf

func TestRestorePointNeedsAnOwnerInEveryDatabase(t *testing.T) {
	all := []metadata.Range{{To: metadata.Slots - 1}}
	results := restorePointResults{1: {Owned: all, Others: []metadata.DatabaseSlots{{Databases: dbs(1, 2), Slots: nil}}}, 2: {Others: []metadata.DatabaseSlots{{Databases: dbs(1), Slots: all}}}}
	if results.checkOwners() == nil {
		t.Error("database 2 has no owner, but the restore point is accepted")
	}
	results[3] = restorePointResult{Others: []metadata.DatabaseSlots{{Databases: dbs(2), Slots: all}}}
	if err := results.checkOwners(); err != nil {
		t.Error(err)
	}
}
