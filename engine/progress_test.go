package engine

import (
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// wholeDigest returns the digest of all state that replicas must agree on.
func wholeDigest(t *testing.T, e *Engine) [16]byte {
	t.Helper()
	sum, err := e.Digest()
	if err != nil {
		t.Fatal(err)
	}
	return sum
}

// TestProgressOfImports checks that the progress that an importer stores with IMPORT.SET is replicated and persistent, but belongs to no
// database. Only importers may set it, and any client may read or clear it.
func TestProgressOfImports(t *testing.T) {
	const importer, other = true, false
	fs := vfs.NewMem()
	e := openTest(t, fs)
	defer func() { e.close() }()
	name, second := keyspace.ProgressName(0), keyspace.ProgressName(16383)
	long := strings.Repeat("x", 1025)
	wantImporting := func(want bool) {
		t.Helper()
		if got := e.Keys().Importing(); got != want {
			t.Errorf("Importing() = %t", got)
		}
	}
	run := func(isImporter bool, lines ...string) {
		t.Helper()
		for _, line := range lines {
			request, want, _ := strings.Cut(line, " => ")
			words := strings.Fields(request)
			for i, w := range words {
				words[i] = map[string]string{"NAME": name, "SECOND": second, "LONG": long, "NOTHING": ""}[w]
				if words[i] == "" && w != "NOTHING" {
					words[i] = w
				}
			}
			if got := e.as(isImporter, words...); got != want {
				t.Errorf("%s: %q, want %q", request, got, want)
			}
		}
	}
	wantImporting(false)
	run(importer, "IMPORT.GET NAME => _", "IMPORT.SET NAME at:7 => +OK", "IMPORT.GET NAME => $at:7", "IMPORT.GET SECOND => _",
		"IMPORT.SET n at:7 => -ERR no import has this name", "IMPORT.GET n => -ERR no import has this name",
		"IMPORT.SET NAME LONG => -ERR the progress of an import has at most 1024 bytes")
	run(other, "DBSIZE => :0", "KEYS * => *0", "EXISTS NAME => :0", "IMPORT.GET NAME => $at:7",
		"IMPORT.SET NAME at:8 => -ERR only an importer may say so: see CLIENT IMPORT-SOURCE", "EVAL return(#redis.pcall('IMPORT.GET','x').err>9) 0 => :1")
	wantImporting(true)
	before := wholeDigest(t, e.Engine)
	run(importer, "IMPORT.SET NAME at:9 => +OK", "IMPORT.SET SECOND x => +OK", "FLUSHDB => +OK", "SWAPDB 0 1 => +OK", "DEL NAME => :0", "IMPORT.GET NAME => $at:9")
	if wholeDigest(t, e.Engine) == before {
		t.Error("the digest does not depend on the import's progress")
	}

	e.commit()
	e.close()
	e = openTest(t, fs)
	wantImporting(true)
	run(other, "IMPORT.GET NAME => $at:9", "IMPORT.SET NAME NOTHING => +OK", "IMPORT.GET NAME => _")
	wantImporting(true)
	run(other, "IMPORT.SET SECOND NOTHING => +OK", "IMPORT.SET SECOND NOTHING => +OK")
	wantImporting(false)
	run(importer, "IMPORT.SET NAME at:10 => +OK")
	run(other, "FLUSHALL => +OK", "IMPORT.GET NAME => _")
	wantImporting(false)
	e.commit()
	e.close()
	e = openTest(t, fs)
	wantImporting(false)
}

// TestProgressIsAtomicWithItsCommands checks that a transaction stores an import's progress together with its writes on every replica,
// even if it includes FLUSHALL. The progress is omitted from exports.
func TestProgressIsAtomicWithItsCommands(t *testing.T) {
	leader, follower := openTest(t, vfs.NewMem()), openTest(t, vfs.NewMem())
	defer leader.close()
	defer follower.close()
	name := keyspace.ProgressName(0)
	for i, lines := range [][]string{{"INCR n", "IMPORT.SET " + name + " 1"}, {"FLUSHALL", "INCR n", "INCR n", "IMPORT.SET " + name + " 2"}} {
		b := Batch{Replies: &leader.out}
		b.Add(Call{Descriptor: command.Exec(), Importer: true}, transaction(command.Guard{}, 0, lines...))
		entry := slices.Clone(b.Seal(Header{Clock: 5}))
		if err := leader.Apply(uint64(i+1), 1, entry, &b); err != nil {
			t.Fatal(err)
		}
		if err := follower.Apply(uint64(i+1), 1, entry, nil); err != nil {
			t.Fatal(err)
		}
		out := Portable(0, transaction(command.Guard{}, 0, lines...), 5, 5, 1)
		if len(out) != len(lines)+1 { // MULTI, EXEC, and no progress
			t.Errorf("the exported transaction is %v", out)
		}
	}
	for _, e := range []*testEngine{leader, follower} {
		e.out.take()
		e.index = 2
		if n, at := e.do("GET", "n"), e.do("IMPORT.GET", name); n != "$2" || at != "$2" || !e.Keys().Importing() {
			t.Errorf("n is %s and the progress is %s, want 2 for both", n, at)
		}
	}
	if wholeDigest(t, leader.Engine) != wholeDigest(t, follower.Engine) {
		t.Error("replicas differ")
	}
}
