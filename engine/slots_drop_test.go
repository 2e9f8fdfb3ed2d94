package engine

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// dropOnce applies one DROP at a feature level, and returns its reply.
func (s *shard) dropOnce(level uint8, ranges []keyspace.SlotRange) string {
	s.t.Helper()
	args := command.SlotsArgs(command.SlotsDrop, 1, 1, ranges)
	b := Batch{Replies: &s.out}
	b.AddWrite(command.Lookup(args[0]), 0, args)
	s.log = append(s.log, slices.Clone(b.Seal(Header{Level: level, Clock: 1, Seed: 7})))
	s.index = uint64(len(s.log))
	if err := s.Apply(s.index, 1, s.log[s.index-1], &b); err != nil {
		s.t.Fatal(err)
	}
	return strings.TrimSpace(s.out.take())
}

// TestDropByRanges empties slots on a replica whose keys are resident and on one whose keys are mostly cold. One slot needs
// several steps. The slots are then owned again before a checkpoint has removed their records from the store.
func TestDropByRanges(t *testing.T) {
	all := []keyspace.SlotRange{{From: 0, To: keyspace.SlotCount - 1}}
	warm, cold := newShard(t, "warm"), newShard(t, "cold")
	defer func() { warm.close(); cold.close() }()
	both := func(args [][]byte) string {
		t.Helper()
		got, other := warm.at(1, 0, args), cold.at(1, 0, args)
		if got != other {
			t.Fatalf("%.40q: the replies are %.100q and %.100q", args, got, other)
		}
		return got
	}
	for i := 0; i < 20_000; i += 1000 {
		args := byteArgs("MSET")
		for j := i; j < i+1000; j++ {
			args = append(args, fmt.Appendf(nil, "{big}%d", j), []byte("v"))
		}
		both(args)
	}
	for i := range 300 {
		both(byteArgs("SET", fmt.Sprint("timed", i), strings.Repeat("v", i), "PX", "1000000"))
	}
	members := byteArgs("SADD", "large")
	for i := range 2000 {
		members = append(members, fmt.Appendf(nil, "member %d", i))
	}
	both(members)
	both(byteArgs("HSETEX", "fields", "PX", "1000000", "FIELDS", "1", "f", strings.Repeat("v", 60)))
	cold.commit()
	cold.chill()
	both(byteArgs("DEL", "timed1", "{big}1"))
	both(byteArgs("SET", "timed2", "changed"))
	both(command.SlotsArgs(command.SlotsFreeze, 1, 1, all))
	both(command.SlotsArgs(command.SlotsDisown, 1, 1, all))

	if got, other := warm.dropOnce(7, all), cold.dropOnce(7, all); got != ":1024" || other != got {
		t.Fatalf("a DROP of 0.7.0 removes %s and %s keys, want 1024", got, other)
	}
	for steps := 0; ; steps++ {
		got := warm.dropOnce(8, all)
		if other := cold.dropOnce(8, all); other != got || steps > 5 {
			t.Fatalf("step %d removes %s and %s keys", steps, got, other)
		}
		if got == ":0" {
			break
		}
		if steps == 0 {
			cold.crash(rand.New(rand.NewPCG(1, 1)))
		}
	}
	if s := cold.Keys().Stats(); s.Timed[0] != 0 || s.Fields[0] != 0 || s.Nodes != 0 || s.Tombstones > 200<<10 {
		t.Errorf("%d keys with TTLs, %d with field TTLs, %d nodes and %d bytes of tombstones remain", s.Timed[0], s.Fields[0], s.Nodes, s.Tombstones)
	}

	both(command.SlotsArgs(command.SlotsOwn, 0, 0, all))
	both(byteArgs("SET", "{big}7", "new"))
	for _, when := range []string{"before a checkpoint", "after a checkpoint"} {
		if got := both(byteArgs("EXISTS", "{big}7", "{big}19999", "timed200", "large")); got != ":1" {
			t.Errorf("%s: EXISTS returns %s, want 1", when, got)
		}
		if x, y := digest(t, warm.Engine), digest(t, cold.Engine); x != y {
			t.Errorf("%s: the digests are %x and %x", when, x, y)
		}
		compareRanges(t, warm.Keys(), cold.Keys(), when)
		if _, err := cold.Keys().DetachWith(keyspace.DetachOptions{Whole: true, Now: 1, Seed: 0}, func(tx *keyspace.Tx) {
			if _, found := tx.Get(0, []byte("timed200")); found {
				t.Errorf("%s: a view has a dropped key", when)
			}
		}); err != nil {
			t.Fatal(err)
		}
		cold.commit()
		cold.chill()
	}
	cold.crash(rand.New(rand.NewPCG(1, 1)))
	if x, y := warm.countedSizes(), cold.countedSizes(); !slices.Equal(x, y) || cold.Keys().DroppedKeys() != 0 {
		t.Errorf("the sizes are %v and %v, and %d keys await a checkpoint", x, y, cold.Keys().DroppedKeys())
	}
}
