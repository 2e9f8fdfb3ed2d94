package acks

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/larder-db/larder/server/internal/clustering/membership"
)

func TestWritesKeepLatestPerShard(t *testing.T) {
	var x Writes
	want, random := map[uint32]uint64{}, rand.New(rand.NewPCG(1, 2))
	for i := uint64(1); i < 1000; i++ {
		at := Position{uint32(1 + random.IntN(5)), i}
		x.Record(at)
		want[at.Shard] = i
		got := map[uint32]uint64{}
		for _, p := range x.positions() {
			got[p.Shard] = p.Index
		}
		if !maps.Equal(got, want) || len(x.positions()) != len(want) {
			t.Fatalf("got %v, want %v", x.positions(), want)
		}
	}
}

// snapshot leads two shards. The log of its node is not completely synced, as under continuous writes.
func snapshot() *Snapshot {
	shards := map[uint32]membership.ShardProgress{
		1: {Applied: 10, Replicas: []membership.ReplicaProgress{{Node: "b", Held: 10, Synced: 10}, {Node: "c", Held: 10, Synced: 5}}},
		2: {Applied: 20, Replicas: []membership.ReplicaProgress{{Node: "b", Held: 20, Synced: 15}, {Node: "c", Held: 15, Synced: 15}}},
	}
	return &Snapshot{Self: "a", Led: []uint32{1, 2}, Logged: 600, Synced: 500, Load: func(shard uint32) membership.ShardProgress { return shards[shard] }}
}

func TestCoveredPositions(t *testing.T) {
	var x Writes
	expect := func(want ...Position) {
		t.Helper()
		if got, ok := x.Covered(snapshot()); !slices.Equal(got, want) || ok != (want != nil) {
			t.Errorf("got %v, %v; want %v", got, ok, want)
		}
	}
	expect(Position{1, 10}, Position{2, 20})
	x.Record(Position{2, 7})
	x.Record(Position{3, 1})
	expect()
	expect(Position{2, 7})
}

func TestCount(t *testing.T) {
	first, both := []Position{{1, 10}}, []Position{{1, 10}, {2, 20}}
	for _, test := range []struct {
		command   string
		positions []Position
		logged    int64
		want      string
	}{
		{"WAIT 2 0", first, 500, "1 2 true"},
		{"WAIT 2 0", both, 500, "1 1 false"},
		{"WAITAOF 1 1 0", first, 500, "1 1 true 1:c"},
		{"WAITAOF 1 0 0", first, 501, "0 1 false 1:a"},
		{"WAITAOF 0 1 0", both, 501, "0 0 false 1:c 2:b"},
	} {
		request, ok := Parse(bytes.Fields([]byte(test.command)))
		s, g := snapshot(), &Goal{request, test.positions, test.logged}
		got := fmt.Sprint(s.Count(g))
		for shard, id := range s.MissingSyncs(g) {
			got += fmt.Sprintf(" %d:%s", shard, id)
		}
		if !ok || got != test.want {
			t.Errorf("%s for %v: got %q (parsed: %v), want %q", test.command, test.positions, got, ok, test.want)
		}
	}
}

func TestUnusualArgumentsAreNotParsed(t *testing.T) {
	for _, line := range []string{"WAIT x 0", "WAIT 1 -1", "WAIT 1 9999999999", "WAITAOF 2 0 0"} {
		if r, ok := Parse(bytes.Fields([]byte(line))); ok {
			t.Errorf("%s = %+v, want a refusal", line, r)
		}
	}
}

func TestOnlyUnknownOutcomesCountAsLost(t *testing.T) {
	for code, want := range map[string]bool{"WRONGTYPE": false, "INDETERMINATE": true, "CLUSTERDOWN": true} {
		var x Writes
		x.NoteFailure(code)
		x.NoteFailure("ERR")
		x.Forget()
		if x.HasLost() != want {
			t.Errorf("%s: lost = %v, want %v", code, x.HasLost(), want)
		}
	}
}
