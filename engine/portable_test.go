package engine

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// exporting applies entries to one engine, and their translation by Portable to a second one, whose clock may differ.
type exporting struct {
	t        *testing.T
	from, to *testEngine
}

func newExporting(t *testing.T) *exporting {
	x := &exporting{t, openTest(t, vfs.NewMem()), openTest(t, vfs.NewMem())}
	t.Cleanup(func() { x.from.close(); x.to.close() })
	return x
}

// apply applies an entry to both engines. The second one applies it at time at, or at the entry's timestamp if at is 0.
func (x *exporting) apply(entry []byte, at int64) {
	x.t.Helper()
	x.from.index++
	if err := x.from.Apply(x.from.index, 1, entry, nil); err != nil {
		x.t.Fatal(err)
	}
	h, rest, err := DecodeHeader(entry)
	if err != nil {
		x.t.Fatal(err)
	}
	if at == 0 {
		at = h.Clock
	}
	var b Batch
	for len(rest) > 0 {
		var db int
		var args [][]byte
		if db, args, rest, err = NextCommand(rest, nil); err != nil {
			x.t.Fatal(err)
		}
		now := max(h.Clock, x.from.Clock())
		for _, c := range Portable(db, args, now, now, 1) {
			if c.DB >= 0 { // skip MULTI and EXEC
				desc, args := command.ForLog(lookup(string(c.Args[0])), c.Args)
				b.AddWrite(desc, c.DB, args)
			}
		}
	}
	x.to.index++
	if err := x.to.Apply(x.to.index, 1, b.Seal(Header{Clock: at, Seed: h.Seed}), nil); err != nil {
		x.t.Fatal(err)
	}
}

// rawValues returns the stored values of an engine, keyed by database and name.
func rawValues(t *testing.T, e *Engine) map[string]string {
	t.Helper()
	found := map[string]string{}
	if err := e.Keys().Each(func(_ *keyspace.Tx, db int, key []byte, x keyspace.Entry) error {
		if x.Enc == value.Large { // ignore the collection's internal number
			x.Value = collection.WithNumber(x.Value, 0)
		}
		found[string([]byte{byte('0' + db)})+string(key)] = string(x.Value)
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	return found
}

// TestPortableIsExactAtItsTime checks that replaying the exported form of random commands at their original timestamps reproduces the
// data, including expiry.
func TestPortableIsExactAtItsTime(t *testing.T) {
	for seed := range uint64(3) {
		x := newExporting(t)
		g := &generator{r: rand.New(rand.NewPCG(seed, 1)), clock: 1_000_000, keys: 60, portable: true}
		for i := range 400 {
			_, entry := g.batch()
			x.apply(entry, 0)
			if i%50 != 49 {
				continue
			}
			if got, want := digest(t, x.to.Engine), digest(t, x.from.Engine); got != want {
				t.Fatalf("seed %d: the engines differ after entry %d", seed, i)
			}
		}
	}
}

// TestPortableKeepsUntimedKeys checks that replaying the exported form of random commands much later still reproduces all keys that
// never depended on a timestamp.
func TestPortableKeepsUntimedKeys(t *testing.T) {
	kept := 0
	for seed := range uint64(5) {
		x := newExporting(t)
		g := &generator{r: rand.New(rand.NewPCG(seed, 2)), clock: 1_000_000, keys: 400, portable: true}
		timed := map[string]bool{} // key names, in any database
		for range 80 {
			_, entry := g.batch()
			_, rest, err := DecodeHeader(entry)
			for err == nil && len(rest) > 0 {
				var d keyFinder
				var args [][]byte
				if _, args, rest, err = NextCommand(rest, nil); err != nil {
					t.Fatal(err)
				}
				keys := d.add(nil, lookup(string(args[0])), 0, args)
				touches := slices.ContainsFunc(args, func(a []byte) bool {
					return slices.Contains([]string{"PX", "PXAT", "PEXPIRE", "HPEXPIRE", "HPEXPIREAT"}, string(a))
				})
				switch string(args[0]) { // consumer groups store delivery times
				case "XGROUP", "XREADGROUP", "XCLAIM", "XAUTOCLAIM":
					touches = true
				}
				touches = touches || slices.ContainsFunc(keys, func(k keyspace.Key) bool { return timed[string(k.Key)] })
				for _, k := range keys {
					timed[string(k.Key)] = timed[string(k.Key)] || touches
				}
			}
			x.apply(entry, 1_000_000_000)
		}
		from, to := rawValues(t, x.from.Engine), rawValues(t, x.to.Engine)
		for key, want := range from {
			if got, ok := to[key]; !timed[key[1:]] && (!ok || got != want) {
				t.Errorf("seed %d: %q is %.50q, want %.50q", seed, key, got, want)
			} else if !timed[key[1:]] {
				kept++
			}
		}
		for key := range to {
			if _, ok := from[key]; !ok && !timed[key[1:]] {
				t.Errorf("seed %d: unexpected key %q", seed, key)
			}
		}
	}
	if kept < 100 {
		t.Errorf("only %d keys were compared", kept)
	}
}

// TestPortableReadLate checks which keys survive if an export is replayed after an expiry time that was later extended or removed.
// docs/redis-files.md describes the result.
func TestPortableReadLate(t *testing.T) {
	x := newExporting(t)
	b := &Batch{}
	for _, words := range [][]string{
		{"SET", "future", "v", "PX", "100000"},
		{"SET", "past", "v", "PX", "1000"},
		{"SET", "kept", "v", "PX", "1000"}, {"PERSIST", "kept"},
		{"SET", "renewed", "v", "PX", "1000"}, {"PEXPIRE", "renewed", "100000"},
		{"SET", "source", "v", "PX", "1000"}, {"COPY", "source", "copied"}, {"PERSIST", "copied"},
		{"SET", "added", "v", "PX", "1000"}, {"APPEND", "added", "w"}, {"PERSIST", "added"},
		{"SET", "set", "v", "PX", "1000"}, {"SET", "set", "w"},
	} {
		addTo(b, 0, byteArgs(words...))
	}
	x.apply(slices.Clone(b.Seal(Header{Clock: 1_000_000, Seed: 1})), 1_050_000)
	want := map[string]string{
		"0future": "v", "0set": "w", // their final TTL is in the future, or they have none
		"0added": "w", // recreated by the APPEND
		// "past" has expired correctly. "kept", "renewed" and "copied" are lost.
	}
	got := rawValues(t, x.to.Engine)
	for _, e := range []map[string]string{got, want} {
		for key := range e {
			if got[key] != want[key] {
				t.Errorf("%q is %q, want %q", key, got[key], want[key])
			}
		}
	}
}

// TestPortableExpireDeletesOnlyExpiredKeys checks that the exported form of LARDER.EXPIRE deletes only those of its keys that have
// expired. A multi-key read logs all of its keys in that command.
func TestPortableExpireDeletesOnlyExpiredKeys(t *testing.T) {
	x := newExporting(t)
	b := &Batch{}
	for _, words := range [][]string{{"SET", "due", "v", "PX", "1000"}, {"SET", "timed", "v", "PX", "100000"}, {"SET", "untimed", "v"}} {
		addTo(b, 0, byteArgs(words...))
	}
	x.apply(slices.Clone(b.Seal(Header{Clock: 1_000_000, Seed: 1})), 0)
	b = &Batch{}
	addTo(b, 0, byteArgs("LARDER.EXPIRE", "due", "timed", "untimed", "missing"))
	x.apply(slices.Clone(b.Seal(Header{Clock: 1_005_000, Seed: 2})), 0)
	if got, want := rawValues(t, x.to.Engine), rawValues(t, x.from.Engine); !maps.Equal(got, want) || len(got) != 2 {
		t.Errorf("got %q, want %q", got, want)
	}
}

// TestPortableNeverBlocks checks that blocking commands are exported inside MULTI and EXEC, so that they cannot block the server that
// replays the export.
func TestPortableNeverBlocks(t *testing.T) {
	for words, wraps := range map[string]bool{
		"BLPOP l 0": true, "BLMOVE l m LEFT LEFT 0": true, "BZMPOP 0 1 z MIN": true, "XREADGROUP GROUP g c BLOCK 0 STREAMS x >": true,
		"XREADGROUP GROUP g c STREAMS x >": false, "LPOP l": false, "BLPOP": false,
	} {
		var got []string
		for _, c := range Portable(3, byteArgs(strings.Fields(words)...), 1, 1, 1) {
			got = append(got, fmt.Sprintf("%d %s", c.DB, bytes.Join(c.Args, []byte(" "))))
		}
		want := []string{"3 " + words}
		if wraps {
			want = []string{"-1 MULTI", want[0], "-1 EXEC"}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

// TestPortableLaterCommands checks that relative TTLs of set members are exported as absolute times, and that HIMPORT, which Redis
// lacks, is exported as DEL and HSET.
func TestPortableLaterCommands(t *testing.T) {
	for words, want := range map[string]string{
		"SADDEX EX MNX EX 5 MEMBERS 2 EX 9": "SADDEX EX MNX PXAT 6000 MEMBERS 2 EX 9",
		"SADDEX k MEMBERS 2 EX 9":           "SADDEX k MEMBERS 2 EX 9",
		"SEXPIRE k 5 MEMBERS 1 a":           "SPEXPIREAT k 6000 MEMBERS 1 a",
		"SPEXPIRE k 5 NX MEMBERS 1 a":       "SPEXPIREAT k 1005 NX MEMBERS 1 a",
		"HIMPORT PAIRS k a 1 b 2":           "DEL k; HSET k a 1 b 2",
	} {
		var got []string
		for _, c := range Portable(0, byteArgs(strings.Fields(words)...), 1000, 1000, 1) {
			got = append(got, string(bytes.Join(c.Args, []byte(" "))))
		}
		if strings.Join(got, "; ") != want {
			t.Errorf("%s: %q, want %q", words, got, want)
		}
	}
}
