package agent

import (
	"testing"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

func TestMergeOfAllDatabasesIsRefusedDuringAnImport(t *testing.T) {
	for dependency, want := range map[command.Dependency]bool{command.RunningImport: true, command.DatabaseImport: true, command.ChangeFeed: false} {
		a := &Agent{ctx: t.Context(), opts: Options{Self: "a", Traffic: func(control.TrafficRequest) (control.NodeTraffic, error) {
			return control.NodeTraffic{Counts: []status.TrafficCount{{TrafficClass: status.TrafficClass{Dependency: dependency}, Count: 1}}}, nil
		}}}
		before := &metadata.Cluster{Nodes: []metadata.Node{{ID: "a", State: metadata.NodeUp}}}
		if _, err := a.checkTraffic(before, &metadata.Cluster{Reshard: &metadata.Reshard{Shards: 2}}); (err != nil) != want {
			t.Errorf("with %s: got %v, want a refusal: %v", dependency, err, want)
		}
	}
}

func TestBackupMoveWaitsForAnImport(t *testing.T) {
	for class, want := range map[status.TrafficClass]bool{
		{Dependency: command.RunningImport}:         true,
		{Dependency: command.DatabaseImport, DB: 2}: true,
		{Dependency: command.DatabaseImport, DB: 3}: false,
		{Dependency: command.ChangeFeed, DB: 2}:     false,
	} {
		a := &Agent{ctx: t.Context(), opts: Options{Self: "a", Traffic: func(control.TrafficRequest) (control.NodeTraffic, error) {
			return control.NodeTraffic{Counts: []status.TrafficCount{{TrafficClass: class, Count: 1}}}, nil
		}}}
		d := &metadata.Cluster{Nodes: []metadata.Node{{ID: "a", State: metadata.NodeUp}}}
		if got := a.mayBeImporting(d, keyspace.DatabasesOf(2), &plan.SizeTable{}); got != want {
			t.Errorf("with %+v: got %v, want %v", class, got, want)
		}
	}
}
