package engine

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
)

// stateWithPlacements is the version of a checkpoint that has displaced collections.
const stateWithPlacements = 10

// largeValue returns a command that creates a value of about 1.2 MB.
func largeValue(kind int, key string) []string {
	args := [][]string{{"RPUSH", key}, {"HSET", key}, {"ZADD", key}, {"SET", key, strings.Repeat("s", 1200<<10)}}[kind]
	for i := 0; kind < 3 && i < 1400; i++ {
		args = append(args, fmt.Sprint(i), fmt.Sprintf("%0900d", i))
	}
	return args
}

// atLevel applies one command in an entry of a feature level, and returns its reply.
func (s *shard) atLevel(level uint8, clock int64, db int, words ...string) string {
	s.t.Helper()
	b := Batch{Replies: &s.out}
	addTo(&b, db, byteArgs(words...))
	entry := append([]byte(nil), b.Seal(Header{Level: level, Clock: clock, Seed: 7})...)
	s.log = append(s.log, entry)
	s.index = uint64(len(s.log))
	if err := s.Apply(s.index, 1, entry, &b); err != nil {
		s.t.Fatalf("%s: %.60q: %v", s.name, words, err)
	}
	return strings.TrimSuffix(s.out.take(), "\n")
}

// TestRenameAndMoveDoNotCopyNodes checks that MOVE and RENAME of a large cold list change only the two keys, without loading or copying
// its nodes, and that the list survives a crash.
func TestRenameAndMoveDoNotCopyNodes(t *testing.T) {
	s := newShard(t, "shard")
	defer func() { s.close() }()
	s.atLevel(0, 1, 0, largeValue(0, "a")...)
	for db, words := range [][]string{{"MOVE", "a", "1"}, {"RENAME", "a", "b"}} {
		s.commit()
		s.chill()
		s.atLevel(0, 1, db, words...)
		if got := s.Keys().Stats(); got.DirtyKeys > 2 || got.Live > 4<<10 {
			t.Errorf("%q changed %d entries and loaded %d bytes, want only the two keys", words, got.DirtyKeys, got.Live)
		}
	}
	s.commit()
	s.crash(rand.New(rand.NewPCG(1, 1)))
	if got := s.atLevel(0, 1, 1, "LINDEX", "b", "2000"); got != "$1000" {
		t.Errorf("LINDEX after a restart = %q, want $1000", got)
	}
}

// TestSmallerCollectionsAreDisplacedWhileFew checks that collections below 1 MiB keep their nodes from feature level 15 on, and cannot
// fill the table of displaced ones.
func TestSmallerCollectionsAreDisplacedWhileFew(t *testing.T) {
	for level, want := range map[uint8]int{14: 0, 15: 3} {
		s := newShard(t, "shard")
		displaced := 0
		for i := range 6 {
			s.atLevel(level, 1, 0, "HSET", "a", "field", strings.Repeat("x", 25<<10))
			s.commit()
			s.atLevel(level, 1, 0, "RENAME", "a", fmt.Sprint("b", i))
			if s.Keys().Stats().DirtyKeys <= 2 {
				displaced++
			}
		}
		if displaced != want {
			t.Errorf("level %d: %d hashes of 25 KiB were renamed without a copy, want %d", level, displaced, want)
		}
		s.close()
	}
}

// TestMigrationRelocatesDisplacedCollections checks that a renamed large collection, whose nodes are still stored in its old slot,
// survives the migration of that slot. After a migration, renames no longer leave nodes behind.
func TestMigrationRelocatesDisplacedCollections(t *testing.T) {
	s := newShard(t, "shard")
	defer s.close()
	s.atLevel(0, 1, 0, largeValue(1, "a")...)
	s.atLevel(0, 1, 0, "RENAME", "a", "b")
	want := digest(t, s.Engine)
	slot := keyspace.Slot([]byte("a"))
	old := []keyspace.SlotRange{{From: slot, To: slot}}
	for _, step := range []string{command.SlotsState, command.SlotsFreeze, command.SlotsDisown} {
		if got := s.slots(step, 1, 1, old); got[0] == '-' {
			t.Fatalf("%s: %s", step, got)
		}
	}
	if got := s.slots(command.SlotsDrop, 1, 1, old); got != ":0" {
		t.Errorf("DROP of the key's old slot = %s, want :0", got)
	}
	if got := digest(t, s.Engine); got != want {
		t.Errorf("the digest is %x after the migration, want %x", got, want)
	}
	s.atLevel(0, 1, 0, "RENAME", "b", "c")
	s.commit()
	if m, _ := s.Store().Meta(); m.State[0] == stateWithPlacements {
		t.Error("a collection was displaced after a migration")
	}
}

// TestDisplacedCollectionsMatchCopiedOnes checks that random commands have the same results whether RENAME and MOVE leave a large
// collection's nodes in place or copy them, as feature level 3 does with all, and level 14 with those below 1 MiB.
func TestDisplacedCollectionsMatchCopiedOnes(t *testing.T) {
	t.Run("large", func(t *testing.T) { compareDisplacedWithCopied(t, 9, 3) })
	t.Run("smaller", func(t *testing.T) { compareDisplacedWithCopied(t, 15, 14) })
}

func compareDisplacedWithCopied(t *testing.T, level, modelLevel uint8) {
	r := rand.New(rand.NewPCG(5, 6))
	model, s := newShard(t, "model"), newShard(t, "shard")
	defer func() { model.close(); s.close() }()
	key := func() string { return string(rune('a' + r.IntN(3))) }
	number := func(n int) string { return fmt.Sprint(r.IntN(n)) }
	displaced := 0
	for i := range long.Shrink(long.Or(3000/long.RaceFactor, 240), 80) {
		db, clock := r.IntN(2), int64(1+i)
		choices := [][]string{
			{"RENAME", key(), key()}, {"RENAME", key(), key()}, {"RENAMENX", key(), key()}, {"MOVE", key(), number(2)}, {"MOVE", key(), number(2)},
			{"RPUSH", key(), "x"}, {"HSET", key(), number(2000), "y"}, {"ZADD", key(), number(100), "z"}, {"SETRANGE", key(), number(1 << 21), "w"},
			{"LINDEX", key(), number(2000)}, {"HGET", key(), number(2000)}, {"ZRANK", key(), "z"}, {"SWAPDB", "0", "1"},
		}
		if r.IntN(5) == 0 {
			choices = [][]string{
				{"DEL", key()}, {"PEXPIRE", key(), "5"}, {"LTRIM", key(), "0", "9"}, {"ZREMRANGEBYRANK", key(), "5", "-1"},
				{"COPY", key(), key(), "REPLACE"}, {"FLUSHDB"}, {"FLUSHDB"}, {"FLUSHALL"},
			}
		}
		words := choices[r.IntN(len(choices))]
		switch {
		case i == 18: // so that even a short run has a checkpoint with a displaced collection
			db, words = 0, largeValue(0, "d")
		case i == 19:
			db, words = 0, []string{"RENAME", "d", "a"}
		case r.IntN(8) == 0:
			words = largeValue(r.IntN(4), key())
			if level >= 15 && len(words) > 3 {
				words = words[:2+2*(1+r.IntN(40))] // near the size from which a collection is displaced
			}
		}
		if got, want := s.atLevel(level, clock, db, words...), model.atLevel(modelLevel, clock, db, words...); got != want {
			t.Fatalf("step %d: %.40q = %.60q, want %.60q", i, words[:2], got, want)
		}
		if got, want := s.Keys().Stats().Nodes, model.Keys().Stats().Nodes; got != want {
			t.Fatalf("step %d: %d nodes after %q, want %d", i, got, words[0], want)
		}
		if i%20 != 19 {
			continue
		}
		if r.IntN(2) == 0 {
			s.crash(r)
		}
		s.commit()
		s.chill()
		if m, _ := s.Store().Meta(); m.State[0] == stateWithPlacements {
			displaced++
		}
		if got, want := digest(t, s.Engine), digest(t, model.Engine); got != want {
			t.Fatalf("step %d: the digest is %x, want %x", i, got, want)
		}
		compareDetachedReads(t, s, model, clock)
	}
	if displaced == 0 {
		t.Error("no checkpoint had a displaced collection")
	}
}

// compareDetachedReads reads the keys over views, as workers and read-only scripts do.
func compareDetachedReads(t *testing.T, s, model *shard, clock int64) {
	t.Helper()
	for _, key := range []string{"a", "b", "c"} {
		for _, words := range [][]string{{"LINDEX", key, "700"}, {"EVAL_RO", "return redis.pcall('HGET', KEYS[1], '700')", "1", key}} {
			var replies [2]script
			for i, x := range []*shard{s, model} {
				if err := x.DetachedPast(command.Lookup([]byte(words[0])), 0, byteArgs(words...), clock, 1, &replies[i]); err != nil {
					t.Fatalf("%s: %q: %v", x.name, words, err)
				}
			}
			if got, want := replies[0].take(), replies[1].take(); got != want {
				t.Fatalf("%q = %.60q, want %.60q", words, got, want)
			}
		}
	}
}

// TestRenameSeesPostponedDeletions checks that replaying a RENAME of a large collection first applies deferred commands, such as the
// deletion of another renamed collection.
func TestRenameSeesPostponedDeletions(t *testing.T) {
	s := newShard(t, "shard")
	defer s.close()
	s.atLevel(0, 1, 0, largeValue(0, "a")...)
	s.atLevel(0, 1, 0, "RENAME", "a", "b")
	s.atLevel(0, 1, 0, largeValue(0, "c")...)
	s.PutOff(s.index+2, 99)
	for i, words := range [][]string{{"DEL", "b"}, {"RENAME", "c", "d"}} {
		var b Batch
		addTo(&b, 0, byteArgs(words...))
		if err := s.Apply(s.AppliedIndex()+1, 1, b.Seal(Header{Clock: 1}), nil); err != nil {
			t.Fatal(err)
		}
		if got, want := s.Behind(), i == 0; got != want {
			t.Errorf("after %q, Behind() = %v, want %v", words, got, want)
		}
	}
}

// MOVE leaves the nodes of a large collection in its former database.
func TestEachInReadsCollectionsFromOtherDatabases(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	want := strings.Repeat("x", 64<<10)
	e.do("HSET", "moved", "field", want)
	e.want(":1", "MOVE", "moved", "1")
	if !e.Keys().AnyDisplaced() {
		t.Fatal("MOVE has copied the nodes")
	}
	var got string
	err := e.Keys().EachIn(keyspace.DatabasesOf(1), func(tx *keyspace.Tx, db int, key []byte, _ keyspace.Entry) error {
		for _, value := range tx.Hash(db, key).All() {
			got += string(value)
		}
		return nil
	})
	if err != nil || got != want {
		t.Errorf("got a value of %d bytes and the error %v, want %d bytes", len(got), err, len(want))
	}
}
