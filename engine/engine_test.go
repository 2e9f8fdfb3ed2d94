package engine

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"io"
	"log/slog"
	"os"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/test/long"
)

// script records replies as text, one line for each part.
type script struct{ out []byte }

func (s *script) add(form string, a ...any)    { s.out = fmt.Appendf(s.out, form+"\n", a...) }
func (s *script) Bulk(b []byte)                { s.add("$%s", b) }
func (s *script) BulkString(b string)          { s.add("$%s", b) }
func (s *script) Simple(b string)              { s.add("+%s", b) }
func (s *script) Error(b string)               { s.add("-%s", b) }
func (s *script) Int(n int64)                  { s.add(":%d", n) }
func (s *script) Double(f float64)             { s.add(",%v", f) }
func (s *script) Null()                        { s.add("_") }
func (s *script) NullArray()                   { s.add("*-1") }
func (s *script) Bool(b bool)                  { s.add("#%t", b) }
func (s *script) Array(n int)                  { s.add("*%d", n) }
func (s *script) Map(n int)                    { s.add("%%%d", n) }
func (s *script) Pairs(n int)                  { s.add("*%d pairs", n) }
func (s *script) Pair()                        {}
func (s *script) Keyed(n int)                  { s.add("%%%d keyed", n) }
func (s *script) Key()                         {}
func (s *script) Set(n int)                    { s.add("~%d", n) }
func (s *script) Verbatim(format, text string) { s.add("=%s:%s", format, text) }
func (s *script) Begin(int) reply.Writer       { return s }
func (s *script) End(int)                      {}
func (s *script) take() string                 { t := string(s.out); s.out = s.out[:0]; return t }

// quiet returns a logger that discards its output.
func quiet() *slog.Logger { return slog.New(slog.NewTextHandler(io.Discard, nil)) }

// testEngine is an engine with the last applied index, the clock for new entries, and the recorded replies.
type testEngine struct {
	*Engine
	t     testing.TB
	index uint64
	clock int64
	out   script
	kept  map[uint64][]byte // the applied entries by index; nil unless keepHistory was called
}

func tryOpen(fs vfs.FS) (*Engine, error) { return Open(testOptions(fs)) }

func testOptions(fs vfs.FS) Options {
	return Options{
		Store:  store.Options{FS: fs, Dir: "db", Logger: quiet(), TableSize: 64 << 10, MinValueSize: 32, ValueFileSize: 1 << 20},
		Random: func() uint64 { return 42 }, Reserve: 8 << 30, Logger: quiet(), SpillDir: os.TempDir(),
	}
}

func openTest(t testing.TB, fs vfs.FS) *testEngine {
	t.Helper()
	e, err := tryOpen(fs)
	if err != nil {
		t.Fatal(err)
	}
	return &testEngine{Engine: e, t: t, index: e.AppliedIndex(), clock: 1_000_000}
}

func byteArgs(words ...string) [][]byte {
	args := make([][]byte, len(words))
	for i, w := range words {
		args[i] = []byte(w)
	}
	return args
}

func addTo(b *Batch, db int, args [][]byte) { addAs(b, false, db, args) }

func addAs(b *Batch, importer bool, db int, args [][]byte) {
	c := Call{Descriptor: command.Lookup(args[0]), DB: db, Importer: importer}
	if c.Local = c.Descriptor.Resolve(args).Flags&command.Write == 0; !c.Local {
		args = c.Descriptor.Logged(args)
	}
	b.Add(c, args)
}

// do applies one command on database 0 and returns its reply without the last line break.
func (e *testEngine) do(words ...string) string {
	e.t.Helper()
	b := Batch{Replies: &e.out}
	addTo(&b, 0, byteArgs(words...))
	e.index++
	if err := e.Apply(e.index, 1, b.Seal(Header{Clock: e.date(), Offset: e.Keys().ClockOffset(), Seed: 7, OddResets: e.Keys().ClockResets()%2 == 1}), &b); err != nil {
		e.t.Fatal(err)
	}
	s := e.out.take()
	return s[:len(s)-1]
}

// want applies one command, and fails the test unless it has the given reply.
func (e *testEngine) want(want string, words ...string) {
	e.t.Helper()
	if got := e.do(words...); got != want {
		e.t.Fatalf("%.60q: got %.100q, want %.100q", words, got, want)
	}
}

// commit writes a checkpoint.
func (e *testEngine) commit() {
	e.t.Helper()
	c, err := e.BeginCheckpoint()
	if err != nil {
		e.t.Fatal(err)
	}
	if err := c.Commit(e.index, 1, nil, 0); err != nil {
		e.t.Fatal(err)
	}
}

// chill makes all checkpointed keys cold, by dropping them from the front.
func (e *testEngine) chill() {
	e.Keys().SetBudget(1)
	for e.Keys().Upkeep() {
	}
	e.Keys().SetBudget(0)
}

func (e *testEngine) close() {
	e.t.Helper()
	if err := e.Close(); err != nil {
		e.t.Fatal(err)
	}
}

// writeValue writes the contents of a value to h, in their order.
func writeValue(h io.Writer, tx *keyspace.Tx, db int, key []byte, x keyspace.Entry) {
	part := func(b []byte) { fmt.Fprintf(h, "%d:%s", len(b), b) }
	switch x.Kind {
	case value.String:
		part(tx.Whole(db, key, x))
	case value.List:
		for _, e := range tx.List(db, key).From(0) {
			part(e)
		}
	case value.Set:
		for m := range tx.Set(db, key).All() {
			part(m)
		}
	case value.Hash:
		for f := range tx.Hash(db, key).Fields() {
			part(f.Name)
			part(f.Value)
			fmt.Fprint(h, f.Deadline)
		}
	case value.ZSet:
		z := tx.ZSet(db, key)
		for m, score := range z.From(0) {
			part(m)
			fmt.Fprint(h, score)
		}
		z.Scan(0, z.Len(), func(m []byte, score float64) { // the members are stored a second time, in another order
			part(m)
			fmt.Fprint(h, score)
		})
	}
}

// digest returns a hash of all observable data that is independent of the order of keys, and the number of keys.
func digest(t testing.TB, e *Engine) (sum [2]uint64) {
	t.Helper()
	err := e.Keys().Each(func(tx *keyspace.Tx, db int, key []byte, x keyspace.Entry) error {
		h := fnv.New64a()
		var head [32]byte
		head[0], head[1], head[2] = byte(db), byte(x.Kind), byte(x.Enc)
		binary.LittleEndian.PutUint64(head[8:], uint64(x.Expire))
		binary.LittleEndian.PutUint64(head[16:], uint64(len(key)))
		h.Write(head[:])
		h.Write(key)
		writeValue(h, tx, db, key, x)
		sum[0] ^= h.Sum64()
		sum[1]++
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return sum
}

// TestStateSurvivesCheckpointAndReopen checks that a reopened engine has exactly the keys of its last checkpoint, including deletions,
// and none of the later writes.
func TestStateSurvivesCheckpointAndReopen(t *testing.T) {
	fs := vfs.NewMem()
	e := openTest(t, fs)
	const n = 5000
	for i := range n {
		e.do("SET", fmt.Sprint("key", i), fmt.Sprint("value", i))
	}
	e.commit()
	for i := 0; i < n; i += 2 {
		e.do("DEL", fmt.Sprint("key", i))
	}
	e.want(fmt.Sprint(":", n/2), "DBSIZE")
	e.commit()
	e.do("SET", "key1", "lost: after the checkpoint")
	e.close()
	e = openTest(t, fs)
	defer e.close()
	e.want(fmt.Sprint(":", n/2), "DBSIZE")
	for i := range n {
		want := "_"
		if i%2 == 1 {
			want = fmt.Sprint("$value", i)
		}
		e.want(want, "GET", fmt.Sprint("key", i))
	}
	e.want(fmt.Sprint(":", n/2), "DBSIZE")
}

// TestBatchedReadsDoNotAffectRandomWrites checks that reads in a batch use a separate random generator. Writes must draw the same
// numbers on replicas that do not execute those reads (invariant E6).
func TestBatchedReadsDoNotAffectRandomWrites(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	var drawn []uint64
	draw := func(tx *keyspace.Tx, _ [][]byte, w reply.Writer) { drawn = append(drawn, tx.Rand()) }
	read := &command.Command{Name: "READ", Arity: 1, Flags: command.ReadOnly, Do: func(tx *keyspace.Tx, _ [][]byte, _ reply.Writer) { tx.Rand() }}
	write := &command.Command{Name: "WRITE", Arity: 1, Flags: command.Write, Do: draw}
	for _, reads := range []int{0, 3} {
		b := Batch{Replies: &e.out}
		for range 2 {
			for range reads {
				b.AddRead(read, 0, byteArgs("READ"))
			}
			b.AddWrite(write, 0, byteArgs("WRITE"))
		}
		if err := e.Apply(1, 1, b.Seal(Header{Seed: 9}), &b); err != nil {
			t.Fatal(err)
		}
	}
	if drawn[0] != drawn[2] || drawn[1] != drawn[3] || drawn[0] == drawn[1] {
		t.Fatalf("the writes drew %x, want the same two distinct numbers with and without reads", drawn)
	}
}

// TestClockNeverGoesBackwards checks that an entry with an earlier timestamp, as from a leader with a slower clock, neither turns the
// engine's clock back nor revives an expired key.
func TestClockNeverGoesBackwards(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	e.clock = 1000
	e.want("+OK", "SET", "k", "v", "PX", "500")
	e.clock = 2000
	e.want(":0", "APPEND", "other", "")
	e.clock = 1200
	e.want("_", "GET", "k")
	if e.Clock() != 2000 {
		t.Fatalf("the clock is at %d", e.Clock())
	}
	e.commit()
	e.chill()
	e.want("_", "GET", "k")
}

// TestLargeStringsGrowInPlace checks that many small APPENDs and SETRANGEs on a 64 MB string neither copy it nor allocate its unwritten
// zeros, and that a write to the cold string leaves its other bytes intact.
func TestLargeStringsGrowInPlace(t *testing.T) {
	long.Costly(t, "writes a string of 64 MB")
	fs := vfs.NewMem()
	e := openTest(t, fs)
	const size = 64 << 20 / long.RaceFactor
	e.want(fmt.Sprint(":", size), "SETRANGE", "s", fmt.Sprint(size-1), "x")
	live := e.Keys().Stats().Live
	for i := range 20_000 / long.RaceFactor { // copying 64 MB each time would take minutes
		e.do("APPEND", "s", "0123456789")
		e.do("SETRANGE", "s", fmt.Sprint(i*300), "y")
	}
	// Unwritten zeros use memory only if they are next to written bytes.
	if grown := e.Keys().Stats().Live - live; grown > 20_000/long.RaceFactor*300+1<<20 {
		t.Fatalf("the writes used %d bytes", grown)
	}
	e.want(fmt.Sprint(":", size+200_000/long.RaceFactor), "STRLEN", "s")
	before := digest(t, e.Engine)
	e.commit()
	e.chill()
	e.do("SETRANGE", "s", "5", "z") // change the cold string, and undo the change
	e.do("SETRANGE", "s", "5", "\x00")
	if digest(t, e.Engine) != before {
		t.Fatal("the string changed")
	}
	e.close()
}

// FuzzDecodeEntry checks that decoding and prefetching arbitrary bytes as an entry neither panics nor yields more
// arguments than there are bytes.
func FuzzDecodeEntry(f *testing.F) {
	b := Batch{}
	b.AddWrite(command.Lookup([]byte("SET")), 3, byteArgs("SET", "key", "value"))
	b.AddWrite(command.Lookup([]byte("DEL")), 0, byteArgs("DEL", "key", "other"))
	f.Add(b.Seal(Header{Clock: 5, Seed: 6, Origin: Origin{Node: 1, Loop: 2, Group: 3, Batch: 4}}))
	f.Add([]byte{})
	f.Add(append(make([]byte, entryHeader), 0, 0xff, 0xff, 0xff, 0x7f))
	get := make([]byte, entryHeader)
	get[0] = 1                                          // the level
	f.Add(append(get, 0, 1, 3, 'D', 'E', 'L'))          // fewer arguments than the command needs
	f.Add(append(get, 99, 2, 3, 'D', 'E', 'L', 1, 'k')) // no such database
	e := openTest(f, vfs.NewMem())
	e.do("SET", "cold", "1")
	e.commit()
	e.chill() // prefetching only happens if there are cold keys
	f.Cleanup(e.close)
	f.Fuzz(func(t *testing.T, entry []byte) {
		e.Prefetch(entry)
		_, rest, err := DecodeHeader(entry)
		if err != nil {
			return
		}
		_ = e.warmFor(0, rest, nil)
		var args [][]byte
		for len(rest) > 0 && err == nil {
			if _, args, rest, err = NextCommand(rest, args[:0]); len(args) > len(entry) {
				t.Fatalf("%d arguments from %d bytes", len(args), len(entry))
			}
		}
	})
}

// TestApplyRejectsMalformedEntries checks that Apply fails without advancing the applied index if an entry is truncated, or has an
// unknown level, database or command, or the wrong arity.
func TestApplyRejectsMalformedEntries(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	b := Batch{}
	b.AddWrite(command.Lookup([]byte("SET")), 3, byteArgs("SET", "key", "value"))
	valid := b.Seal(Header{})
	for n := range valid {
		if n != entryHeader && e.Apply(1, 1, valid[:n], nil) == nil {
			t.Errorf("the first %d of %d bytes were applied", n, len(valid))
		}
	}
	for name, change := range map[string]func(b []byte){
		"level":    func(b []byte) { b[len(b)-1] = FeatureLevel + 1 },
		"database": func(b []byte) { b[entryHeader] = keyspace.Databases },
		"arity":    func(b []byte) { copy(b[entryHeader+1:], []byte{2, 3, 'S', 'E', 'T', 7}) },
		"command":  func(b []byte) { b[entryHeader+3] = 'X' },
	} {
		entry := append([]byte(nil), valid...)
		change(entry)
		if e.Apply(1, 1, entry, nil) == nil {
			t.Errorf("an entry with an invalid %s was applied", name)
		}
	}
	if e.AppliedIndex() != 0 {
		t.Errorf("applied index %d", e.AppliedIndex())
	}
}
