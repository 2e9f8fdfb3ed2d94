package engine

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/test/long"
)

// TestCacheNotesAreInvisible checks that ordinary commands treat a value stored by CACHE.FILL like one stored by SET with a TTL, and a
// stale or negative cache entry like a missing key. Two engines get the same random commands, with CACHE.FILL on one and its plain
// equivalent on the other.
func TestCacheNotesAreInvisible(t *testing.T) {
	stale := 0
	for seed := range uint64(4) {
		g := &generator{r: rand.New(rand.NewPCG(seed, 5)), clock: 1_000_000, keys: 40, portable: true}
		cached, plain := openTest(t, vfs.NewMem()), openTest(t, vfs.NewMem())
		for i := range long.Shrink(6000, 1500) / long.RaceFactor {
			db, args := g.r.IntN(2), g.command()
			same := args
			if g.r.IntN(3) == 0 {
				key := g.key()
				if g.r.IntN(3) == 0 { // use the keys of collections too
					key = []string{"hash", "set", "zset", "list", "stream", "other", "long"}[g.r.IntN(7)] + g.number(4)
				}
				args = g.cache(key)
				same = withoutNotes(args)
			}
			clock, random := g.clock, g.r.Uint64()
			var replies [2]string
			for j, e := range []*testEngine{cached, plain} {
				b := &Batch{Replies: &e.out}
				if words := [][]string{args, same}[j]; words != nil {
					b.AddWrite(lookup(words[0]), db, byteArgs(words...))
				}
				if err := e.Apply(uint64(i+1), 1, b.Seal(Header{Clock: clock, Seed: random}), b); err != nil {
					t.Fatal(err)
				}
				replies[j] = e.out.take()
			}
			if strings.Contains(replies[0], "stale") {
				stale++
			}
			if slices.Equal(args, same) && replies[0] != replies[1] {
				t.Fatalf("seed %d, command %d, %q: %.300q with notes, %.300q without", seed, i, args, replies[0], replies[1])
			}
			g.clock += int64(g.r.IntN(60))
			if i%500 == 0 {
				checkNotes(t, cached.Engine)
			}
		}
		a, b := cached.Keys().Stats(), plain.Keys().Stats()
		if a.Keys != b.Keys || a.Timed != b.Timed || b.Notes != 0 {
			t.Errorf("keys %v and %v, with a TTL %v and %v, notes %d", a.Keys, b.Keys, a.Timed, b.Timed, b.Notes)
		}
		cached.close()
		plain.close()
	}
	if stale == 0 {
		t.Error("no value was stale")
	}
}

// checkNotes checks that each note about a filled value or a lock belongs to a string key, and that all other notes belong
// to missing keys.
func checkNotes(t *testing.T, e *Engine) {
	t.Helper()
	type dbKey struct {
		db  int
		key string
	}
	kinds := map[dbKey]value.Kind{}
	err := e.Keys().Each(func(_ *keyspace.Tx, db int, key []byte, x keyspace.Entry) error {
		kinds[dbKey{db, string(key)}] = x.Kind
		return nil
	})
	err = errors.Join(err, e.Keys().EachNote(func(db int, key []byte, x keyspace.Entry) error {
		kind, note := kinds[dbKey{db, string(key)}], keyspace.NoteKind(x.Value[0])
		if beside := note == keyspace.Filled || note == keyspace.Locked; beside != (kind == value.String) || !beside && kind != value.None {
			t.Errorf("a note of kind %d at %q, which holds kind %d", note, key, kind)
		}
		return nil
	}))
	if err != nil {
		t.Fatal(err)
	}
}

// cache returns a random command that creates or reads cache notes.
func (g *generator) cache(k string) []string {
	life, grace := "1"+g.number(1500), g.number(3000)
	switch g.r.IntN(8) {
	case 0, 1:
		return []string{"CACHE.FETCH", k}
	case 2:
		return []string{"CACHE.FILL", k, "0", life}
	case 3:
		return []string{"CACHE.FILL", k, "0", life, g.value()}
	}
	return []string{"CACHE.FILL", k, "0", life, g.value(), "GRACE", grace}
}

// withoutNotes returns the plain command with the same effect on keys as a cache command, or nil if it has none.
func withoutNotes(args []string) []string {
	switch {
	case args[0] == "CACHE.FETCH":
		return nil
	case len(args) == 4:
		return []string{"DEL", args[1]}
	}
	return []string{"SET", args[1], args[4], "PX", args[3]}
}
