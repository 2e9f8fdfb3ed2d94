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
	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/internal/test/long"
)

// copying applies entries to one engine, and their effects, as a Recording produces them for Redis replicas, to a second one. As on a
// Redis replica, keys never expire on their own there.
type copying struct {
	t          *testing.T
	from, to   *testEngine
	effects    Batch
	words      []string // the effects of the last entry
	ends       int      // the number of its commands that had effects
	lost       error
	endsAtLoss int
	level      uint8 // of the entries of do; 0 for the newest
}

func newCopying(t *testing.T) *copying {
	x := &copying{t: t, from: openTest(t, vfs.NewMem()), to: openTest(t, vfs.NewMem())}
	t.Cleanup(func() { x.from.close(); x.to.close() })
	x.from.Keys().Observe(command.NewRecording(x.from.Keys(), x))
	return x
}

// Effect implements command.Effects.
func (x *copying) Effect(db int, args ...[]byte) {
	desc, logged := command.ForLog(lookup(string(args[0])), args)
	x.effects.Add(Call{Descriptor: desc, DB: db, Importer: true}, logged)
	x.words = append(x.words, fmt.Sprintf("%d %.200q", db, args))
}

// Applied implements command.Effects.
func (x *copying) Applied() { x.ends++ }

// Lost implements command.Effects.
func (x *copying) Lost(why error) { x.lost, x.endsAtLoss = why, x.ends }

func (x *copying) apply(h Header, entry []byte) {
	x.t.Helper()
	x.effects.Reset(1 << 20)
	x.words, x.ends = nil, 0
	x.from.index++
	if err := x.from.Apply(x.from.index, 1, entry, nil); err != nil || x.lost != nil {
		x.t.Fatal(err, x.lost)
	}
	x.to.index++
	if err := x.to.Apply(x.to.index, 1, x.effects.Seal(h), nil); err != nil {
		x.t.Fatal(err, x.words)
	}
}

// do applies one command at the given time, and returns its recorded effects.
func (x *copying) do(clock int64, words ...string) []string {
	x.t.Helper()
	b := &Batch{}
	addTo(b, 0, byteArgs(words...))
	h := Header{Level: x.level, Clock: clock, Seed: 3}
	x.apply(h, slices.Clone(b.Seal(h)))
	return x.words
}

// contents describes the keys of an engine, as far as a Redis replica can reproduce them. It omits when consumers were last seen.
func contents(t *testing.T, e *Engine) map[string]string {
	t.Helper()
	found := map[string]string{}
	if err := e.Keys().Each(func(tx *keyspace.Tx, db int, key []byte, x keyspace.Entry) error {
		text := fmt.Sprintf("%s until %d, %x", x.Kind, x.Expire, command.DigestKey(tx, db, key, x))
		switch x.Kind {
		case value.Hash:
			for f := range tx.Hash(db, key).Fields() {
				if f.Deadline != 0 {
					text += fmt.Sprintf(" %s until %d", f.Name, f.Deadline)
				}
			}
		case value.Top, value.TDigest: // a copy lacks unused bytes, and has its new nodes merged
			payload, err := rdb.AppendDump(nil, rdb.Object{Kind: x.Kind, String: tx.Whole(db, key, x)})
			if err != nil {
				return err
			}
			text = fmt.Sprintf("%s until %d, %x", x.Kind, x.Expire, payload)
		case value.Set:
			for m := range tx.Set(db, key).Members() {
				if m.Deadline != 0 {
					text += fmt.Sprintf(" %s until %d", m.Name, m.Deadline)
				}
			}
		case value.Stream:
			text += groups(tx.Stream(db, key))
		}
		found[fmt.Sprintf("%d %s", db, key)] = text
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	return found
}

func groups(s *collection.Stream) (text string) {
	text = fmt.Sprintf(" last %s", s.Past().Last)
	for name, g := range s.Groups() {
		text += fmt.Sprintf(" group %s at %s", name, g.Last)
		for c := range s.Consumers(g) {
			text += fmt.Sprintf(" %s", c)
		}
		for p := range s.PendingFrom(g, value.EntryID{}) {
			text += fmt.Sprintf(" %s at %d, %d times", p.ID, p.Time, p.Count)
		}
	}
	return text
}

// TestRecordingIsExact checks that applying the recorded effects of random commands, which Redis replicas receive, keeps a second engine
// identical to the first.
func TestRecordingIsExact(t *testing.T) {
	for seed := range uint64(6) {
		x := newCopying(t)
		g := &generator{r: rand.New(rand.NewPCG(seed, 77)), clock: 1_000_000, keys: 60, scripts: true, long: seed == 3, latest: seed > 3}
		for i := range long.Shrink(long.Or(max(700/long.RaceFactor, 100), 100), 25) {
			_, entry := g.batch()
			h, _, err := DecodeHeader(entry)
			if err != nil {
				t.Fatal(err)
			}
			x.apply(h, slices.Clone(entry))
			if i%25 != 24 {
				continue
			}
			from, to := contents(t, x.from.Engine), contents(t, x.to.Engine)
			if maps.Equal(from, to) {
				continue
			}
			for key := range from {
				if from[key] != to[key] {
					t.Errorf("seed %d, entry %d: %s is\n%s, want\n%s", seed, i, key, to[key], from[key])
				}
			}
			for key := range to {
				if _, ok := from[key]; !ok {
					t.Errorf("seed %d, entry %d: unexpected key %s: %s", seed, i, key, to[key])
				}
			}
			_, rest, _ := DecodeHeader(entry)
			for len(rest) > 0 {
				var args [][]byte
				_, args, rest, _ = NextCommand(rest, nil)
				t.Logf("the last entry has %.200q", args)
			}
			t.Fatalf("its recorded effects are\n%s", strings.Join(x.words, "\n"))
		}
		if a, b := x.from.Keys().Libraries().All(), x.to.Keys().Libraries().All(); !slices.EqualFunc(a, b, func(a, b *keyspace.Library) bool {
			return bytes.Equal(a.Source, b.Source)
		}) {
			t.Errorf("seed %d: there are %d libraries, want %d", seed, len(b), len(a))
		}
	}
}

// TestRecordingOfFilters checks that a large filter or sketch is sent to Redis replicas as a RESTORE only when it is created or cannot
// be updated by a command. Small ones are always sent whole.
func TestRecordingOfFilters(t *testing.T) {
	x := newCopying(t)
	for _, c := range []struct{ command, sent string }{
		{"BF.ADD small a", "RESTORE"},
		{"BF.ADD small b", "RESTORE"},
		{"BF.INSERT large CAPACITY 1000000 ITEMS a", "RESTORE"},
		{"BF.ADD large b", "BF.ADD"},
		{"BF.MADD large b c", "BF.MADD"},
		{"CF.RESERVE cuckoo 10000", "RESTORE"},
		{"CF.INSERT cuckoo ITEMS a b", "CF.INSERT"},
		{"CF.DEL cuckoo a", "CF.DEL"},
		{"CMS.INITBYDIM sketch 2000 5", "RESTORE"},
		{"CMS.INCRBY sketch a 3", "CMS.INCRBY"},
		{"CMS.INCRBY sketch a 4294967295 b 1", `CMS.INCRBY" "sketch" "b" "1`},
		{"CMS.INCRBY sketch b 1 a -1", "RESTORE"},
		{"PEXPIRE large 10", "PEXPIREAT"},
	} {
		if sent := x.do(1_000_000, strings.Fields(c.command)...); len(sent) != 1 || !strings.HasPrefix(sent[0], `0 ["`+c.sent+`"`) {
			t.Errorf("%s is sent as %.100q, want %s", c.command, sent, c.sent)
		}
	}
	if from, to := contents(t, x.from.Engine), contents(t, x.to.Engine); !maps.Equal(from, to) {
		t.Errorf("the copy has %q, want %q", to, from)
	}
	if sent := x.do(2_000_000, "BF.ADD", "large", "d"); len(sent) != 2 || !strings.HasPrefix(sent[1], `0 ["RESTORE"`) {
		t.Errorf("a filter that replaces an expired one is sent as %.100q", sent)
	}
}

// TestRecordingIsIncremental checks that a change to part of a large value is sent to Redis replicas as a small deterministic command,
// and that a command without effect is not sent.
func TestRecordingIsIncremental(t *testing.T) {
	x := newCopying(t)
	many := []string{"RPUSH", "l"}
	fields := []string{"HSET", "h"}
	for i := range 2000 {
		many = append(many, fmt.Sprint("element", i))
		fields = append(fields, fmt.Sprint("field", i), "v")
	}
	x.do(1_000_000, many...)
	x.do(1_000_000, fields...)
	x.do(1_000_000, append([]string{"SADD", "s"}, many[2:]...)...)
	x.do(1_000_000, "SETRANGE", "long", "1000000", "x")
	x.do(1_000_000, "XGROUP", "CREATE", "x", "g", "0", "MKSTREAM")
	for _, c := range []struct {
		command string
		want    []string
	}{
		{"LPUSH l a", []string{`0 ["LPUSH" "l" "a"]`}},
		{"BLPOP l 0", []string{`0 ["LPOP" "l"]`}},
		{"HINCRBY h n 2", []string{`0 ["HSET" "h" "n" "2"]`}},
		{"HSETNX h n 3", nil},
		{"SETBIT long 3 1", []string{`0 ["SETBIT" "long" "3" "1"]`}},
		{"SET k v PX 100", []string{`0 ["SET" "k" "v" "PXAT" "1000100"]`}},
		{"SET k w NX", nil},
		{"INCR n", []string{`0 ["SET" "n" "1"]`}},
		{"PEXPIRE s 5000", []string{`0 ["PEXPIREAT" "s" "1005000"]`}},
		{"PEXPIRE n -1", []string{`0 ["UNLINK" "n"]`}},
		{"XADD x MAXLEN ~ 10 * f v", []string{`0 ["XADD" "x" "1000000-0" "f" "v"]`, `0 ["XTRIM" "x" "MAXLEN" "=" "1"]`}},
		{"XREADGROUP GROUP g c STREAMS x >", []string{
			`0 ["XCLAIM" "x" "g" "c" "0" "1000000-0" "TIME" "1000000" "RETRYCOUNT" "1" "FORCE" "JUSTID"]`,
			`0 ["XGROUP" "SETID" "x" "g" "1000000-0" "ENTRIESREAD" "1"]`,
		}},
		{"DEL missing", nil},
	} {
		if got := x.do(1_000_000, strings.Fields(c.command)...); !slices.Equal(got, c.want) {
			t.Errorf("%s:\n%s, want\n%s", c.command, strings.Join(got, "\n"), strings.Join(c.want, "\n"))
		}
	}
	if got := x.do(1_000_000, "SPOP", "s", "2"); len(got) != 1 || !strings.HasPrefix(got[0], `0 ["SREM" "s" "element`) {
		t.Errorf("SPOP: %q", got)
	}
	if got := x.do(1_000_200, "SET", "k", "w", "NX"); !slices.Equal(got, []string{`0 ["UNLINK" "k"]`, `0 ["SET" "k" "w"]`}) || x.ends != 1 {
		t.Errorf("SET NX on an expired key: %q, %d commands", got, x.ends)
	}
}

// TestRecordingOfFields checks that a Redis replica also deletes a hash when its last live field is deleted, although the replica still
// holds the expired fields.
func TestRecordingOfFields(t *testing.T) {
	x := newCopying(t)
	agree := func() {
		t.Helper()
		if from, to := contents(t, x.from.Engine), contents(t, x.to.Engine); !maps.Equal(from, to) {
			t.Errorf("got %v, want %v, after the effects\n%s", to, from, strings.Join(x.words, "\n"))
		}
	}
	x.do(1_000_000, "HSETEX", "fields", "PX", "50", "FIELDS", "1", "a", "v")
	agree()
	x.do(1_000_000, "HSET", "fields", "b", "w", "c", "w")
	for _, field := range []string{"c", "b"} {
		x.do(1_000_100, "HDEL", "fields", field)
	}
	agree()
	x.do(1_000_100, "RPUSH", "fields", "b")
	agree()
}

// TestRecordingContinuesAfterAbortedScript checks that after a script is aborted in the middle of a read, it and the next command are
// each recorded as one unit for Redis replicas, as long as its writes remain.
func TestRecordingContinuesAfterAbortedScript(t *testing.T) {
	for _, withFeed := range []bool{false, true} {
		x := newCopying(t)
		x.level = keyspace.UndoLevel - 1
		if withFeed {
			x.do(1000, createFeed(testFeed("changes"))...)
		}
		x.do(1000, "SET", "big", strings.Repeat("v", 100_000))
		for _, args := range [][]string{exceedMemoryInRead("big"), {"SET", "b", "1"}} {
			if effects := x.do(1000, args...); x.ends != 1 {
				t.Errorf("%.40q is recorded as %d units with %q, want 1", args, x.ends, effects)
			}
		}
	}
}

// Redis replicas must start over after an undone script, and learn that before its effects count as complete.
func TestUndoneScriptEndsTheRecording(t *testing.T) {
	x := newCopying(t)
	x.from.keepHistory().do("SET", "big", strings.Repeat("v", 100_000))
	x.from.do(exceedMemoryInRead("big")...)
	if x.lost == nil || x.endsAtLoss != 1 {
		t.Errorf("the recording has ended with %v after %d commands, want an error after the first", x.lost, x.endsAtLoss)
	}
}
