package status

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

func TestFindingsAreTheDependenciesThatAChangeBreaks(t *testing.T) {
	all := []metadata.Range{{From: 0, To: metadata.Slots - 1}}
	oneShard := &metadata.Cluster{Shards: []metadata.Shard{{ID: 1, Slots: all}}}
	twoShards := &metadata.Cluster{Shards: []metadata.Shard{{ID: 1, Slots: all}, {ID: 2}}, Placements: []metadata.Placement{{Databases: keyspace.DatabasesOf(2), Slots: map[uint32][]metadata.Range{2: all}}}}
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
		before    *metadata.Cluster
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
		if after.Reshard = (&metadata.Reshard{Shards: c.shards, Databases: databases, Transfers: []metadata.Transfer{{From: 1, To: c.to}}}); c.split {
			after.SplitTransactions = databases
		}
		var got []string
		for _, f := range Findings(c.before, &after, databases, counts) {
			got = append(got, fmt.Sprint(f.Count, map[bool]string{true: "!"}[f.Fails]))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
