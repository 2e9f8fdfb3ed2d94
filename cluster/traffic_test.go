package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

func TestFindingsAreTheDependenciesThatAChangeBreaks(t *testing.T) {
	all := []Range{{From: 0, To: Slots - 1}}
	oneShard := &Document{Shards: []Shard{{ID: 1, Slots: all}}}
	twoShards := &Document{Shards: []Shard{{ID: 1, Slots: all}, {ID: 2}}, Placements: []Placement{{keyspace.DatabasesOf(2), map[uint32][]Range{2: all}}}}
	counts := map[TrafficClass]int64{
		{Dependency: command.CrossSlotCommand, DB: 1}:          6,
		{Dependency: command.SimpleTransaction, DB: 1}:         5,
		{Dependency: command.SplitCommand, DB: 1}:              4,
		{Dependency: command.CrossDatabase, DB: 0, OtherDB: 1}: 3,
		{Dependency: command.CrossDatabase, DB: 1, OtherDB: 2}: 2,
		{Dependency: command.RedisReplica}:                     1,
	}
	for _, c := range []struct {
		name      string
		before    *Document
		databases string
		shards    int
		to        uint32
		split     bool
		want      string // the counts, with ! for failures
	}{
		{"move to a second shard", oneShard, "1", 1, 2, false, "3! 1! 2!"},
		{"move together", oneShard, "0-2", 1, 2, false, "1!"},
		{"move of an unused database", twoShards, "5", 1, 2, false, ""},
		{"move that joins two databases and separates two", twoShards, "1", 1, 2, false, "3!"},
		{"spread", twoShards, "1", 2, 2, false, "3! 6! 5! 4"},
		{"spread with split transactions", twoShards, "1", 2, 2, true, "3! 6! 5 4"},
	} {
		databases, _ := keyspace.ParseDatabaseSet(c.databases)
		after := *c.before
		if after.Reshard = (&Reshard{Shards: c.shards, Databases: databases, Transfers: []Transfer{{From: 1, To: c.to}}}); c.split {
			after.SplitTransactions = databases
		}
		var got []string
		for _, f := range findings(c.before, &after, databases, counts) {
			got = append(got, fmt.Sprint(f.Count, map[bool]string{true: "!"}[f.Fails]))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestMergeOfAllDatabasesIsRefusedDuringAnImport(t *testing.T) {
	for dependency, want := range map[command.Dependency]bool{command.RunningImport: true, command.DatabaseImport: true, command.ChangeFeed: false} {
		a := &Agent{ctx: t.Context(), opts: AgentOptions{Self: "a", Traffic: func(TrafficRequest) (NodeTraffic, error) {
			return NodeTraffic{Counts: []TrafficCount{{TrafficClass{Dependency: dependency}, 1}}}, nil
		}}}
		before := &Document{Nodes: []Node{{ID: "a", State: NodeUp}}}
		if _, err := a.checkTraffic(before, &Document{Reshard: &Reshard{Shards: 2}}); (err != nil) != want {
			t.Errorf("with %s: got %v, want a refusal: %v", dependency, err, want)
		}
	}
}

func TestBackupMoveWaitsForAnImport(t *testing.T) {
	for class, want := range map[TrafficClass]bool{
		{Dependency: command.RunningImport}:         true,
		{Dependency: command.DatabaseImport, DB: 2}: true,
		{Dependency: command.DatabaseImport, DB: 3}: false,
		{Dependency: command.ChangeFeed, DB: 2}:     false,
	} {
		a := &Agent{ctx: t.Context(), opts: AgentOptions{Self: "a", Traffic: func(TrafficRequest) (NodeTraffic, error) {
			return NodeTraffic{Counts: []TrafficCount{{class, 1}}}, nil
		}}}
		d := &Document{Nodes: []Node{{ID: "a", State: NodeUp}}}
		if got := a.mayBeImporting(d, keyspace.DatabasesOf(2), &sizeTable{}); got != want {
			t.Errorf("with %+v: got %v, want %v", class, got, want)
		}
	}
}
