package engine

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
)

// TestReplicaReadsColdKeysBesideDueOnes checks that a replica's MGET of an expired key and a cold key returns nil only for the expired
// one, and loads the cold one.
func TestReplicaReadsColdKeysBesideDueOnes(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	e.do("SET", "cold", "v")
	e.commit()
	e.chill()
	e.do("SET", "due", "v", "PX", "5")
	later := e.clock + 6
	for _, words := range [][]string{{"MGET", "due", "cold"}, {"MGET", "cold", "due"}} {
		args := byteArgs(words...)
		desc := command.Lookup(args[0])
		r := e.NewReader()
		r.Begin(later, 1)
		plain, err := r.Do(desc, 0, args, &e.out)
		past, errPast := r.DoPast(desc, 0, args, &e.out)
		r.End()
		e.out.take()
		if plain != Due || past != Cold || err != nil || errPast != nil {
			t.Errorf("%q: outcomes %d and, on a replica, %d: %v, %v", words, plain, past, err, errPast)
		}
		if err := e.DetachedPast(desc, 0, args, later, 1, &e.out); err != nil {
			t.Fatal(err)
		}
		want := map[string]string{"due": "_\n$v\n", "cold": "$v\n_\n"}[words[1]]
		if got := e.out.take(); got != "*2\n"+want {
			t.Errorf("%q: %q", words, got)
		}
		e.chill()
	}
	r := e.NewReader()
	r.Begin(later, 1)
	defer r.End()
	if outcome, err := r.DoPast(command.Lookup([]byte("GET")), 0, byteArgs("GET", "due"), &e.out); outcome != Answered || err != nil || e.out.take() != "_\n" {
		t.Errorf("reading only the expired key: outcome %d, %v", outcome, err)
	}
}

// TestCacheFetchWaitsForExpiry checks that CACHE.FETCH reports an expired value as stale or missing only after its key has been deleted
// through the log. Otherwise a DEL in flight could still count the key.
func TestCacheFetchWaitsForExpiry(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	args := byteArgs("CACHE.FETCH", "k")
	fetch := func() (Outcome, string) {
		r := e.NewReader()
		r.Begin(e.clock, 1)
		defer r.End()
		outcome, err := r.Do(command.Lookup(args[0]), 0, args, &e.out)
		if err != nil {
			t.Fatal(err)
		}
		return outcome, e.out.take()
	}
	for grace, want := range map[string]string{"1000": "*4\n+stale\n$old\n:0\n:999\n", "0": "*4\n+missing\n_\n:0\n:0\n"} {
		e.do("CACHE.FILL", "k", "0", "5", "old", "GRACE", grace)
		e.clock += 6
		if outcome, _ := fetch(); outcome != Due {
			t.Errorf("grace %s: got outcome %d for an expired value, want Due", grace, outcome)
		}
		e.do("LARDER.EXPIRE", "k")
		if outcome, got := fetch(); outcome != Answered || got != want {
			t.Errorf("grace %s: outcome %d, %q", grace, outcome, got)
		}
	}
}
