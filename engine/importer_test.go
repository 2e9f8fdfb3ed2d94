package engine

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// as applies one command from an importer or an ordinary client, and returns its reply on one line.
func (e *testEngine) as(importer bool, words ...string) string {
	e.t.Helper()
	b := Batch{Replies: &e.out}
	addAs(&b, importer, 0, byteArgs(words...))
	e.index++
	if err := e.Apply(e.index, 1, b.Seal(Header{Clock: e.clock, Seed: 7}), &b); err != nil {
		e.t.Fatal(err)
	}
	return strings.ReplaceAll(strings.TrimSuffix(e.out.take(), "\n"), "\n", " ")
}

// TestEntryMarksImporterCommands checks that an entry records which of its commands come from an importer, in a form that older releases
// reject. Entries without such commands keep their old encoding.
func TestEntryMarksImporterCommands(t *testing.T) {
	set, get := command.Lookup([]byte("SET")), command.Lookup([]byte("GET"))
	plain, mixed := Batch{}, Batch{}
	plain.AddWrite(set, 5, byteArgs("SET", "a", "1"))
	entry := slices.Clone(plain.Seal(Header{Level: 1, Clock: 3}))
	old := append([]byte{1, 3}, make([]byte, entryHeader-2)...)
	if old = append(old, "\x05\x03\x03SET\x01a\x011"...); string(entry) != string(old) {
		t.Errorf("got the entry %q, want the old encoding %q", entry, old)
	}

	mixed.AddWrite(set, 5, byteArgs("SET", "a", "1"))
	mixed.Add(Call{Descriptor: get, DB: 127, Local: true, Importer: true}, byteArgs("GET", "a"))
	mixed.Add(Call{Descriptor: set, DB: keyspace.Databases - 1, Importer: true}, byteArgs("SET", "b", "2"))
	mixed.AddWrite(set, keyspace.Databases-1, byteArgs("SET", "c", "3"))
	entry = mixed.Seal(Header{Clock: 3})
	if entry[0] <= FeatureLevel {
		t.Errorf("level %d: an older release would accept the entry", entry[0])
	}
	h, rest, err := DecodeHeader(entry)
	if err != nil || h.Level != FeatureLevel || h.Clock != 3 {
		t.Fatalf("%+v, %v", h, err)
	}
	for _, want := range []struct {
		db       int
		importer bool
		key      string
	}{{5, false, "a"}, {keyspace.Databases - 1, true, "b"}, {keyspace.Databases - 1, false, "c"}} {
		importer := isImporterCommand(rest)
		var db int
		var args [][]byte
		if db, args, rest, err = NextCommand(rest, nil); err != nil || db != want.db || importer != want.importer || string(args[1]) != want.key {
			t.Errorf("database %d, importer %t, %q, %v; want %+v", db, importer, args, err, want)
		}
	}
	if _, _, err = DecodeHeader(mixed.Seal(Header{Level: FeatureLevel + 1})); !errors.Is(err, ErrFeatureLevel) {
		t.Errorf("an entry of a later release with an importer's commands: %v", err)
	}
	mixed.Reset(1 << 10)
	mixed.AddWrite(set, 0, byteArgs("SET", "a", "1"))
	if level := mixed.Seal(Header{})[0]; level != levelFollows {
		t.Errorf("the reused batch has level %#x", level)
	}
}

// TestImporterMaySetIDOfIdempotentMessage checks that only an importer may combine XADD IDMP with an explicit ID, and that a client's
// retry of that message returns the imported ID.
func TestImporterMaySetIDOfIdempotentMessage(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	add := []string{"XADD", "s", "IDMP", "producer", "name", "999000-1", "a", "1"}
	if got := e.as(false, add...); !strings.Contains(got, "auto-generated") {
		t.Errorf("a client: %s", got)
	}
	if got := e.as(true, add...); !strings.Contains(got, "999000-1") {
		t.Errorf("an importer: %s", got)
	}
	if got := e.as(false, "XADD", "s", "IDMP", "producer", "name", "*", "a", "1"); !strings.Contains(got, "999000-1") {
		t.Errorf("a retry of the message: %s", got)
	}
}

// TestKeysDoNotExpireForImporters checks that an importer's commands treat expired keys and fields as live, because the source ran them
// earlier, while other clients see those keys and fields as missing.
func TestKeysDoNotExpireForImporters(t *testing.T) {
	const importer, other = true, false
	e := openTest(t, vfs.NewMem())
	defer e.close()
	e.do("SET", "x", "x")
	payload := strings.TrimPrefix(e.do("DUMP", "x"), "$")
	e.do("DEL", "x")
	for i, s := range []struct {
		isImporter bool
		words      string
		want       string
		elapsed    int64 // milliseconds before the command
	}{
		{importer, "SET n 1 PX 1", "+OK", 0},
		{other, "GET n", "_", 1000},
		{other, "TYPE n", "+none", 0},
		{other, "DBSIZE", ":1", 0}, // reads delete nothing
		{importer, "GET n", "$1", 0},
		{importer, "PTTL n", ":0", 0},
		{importer, "INCR n", ":2", 0},
		{importer, "SETNX n x", ":0", 0},
		{importer, "SET n 5 XX KEEPTTL", "+OK", 0},
		{other, "EXISTS n", ":0", 0},
		{importer, "RENAME n m", "+OK", 0},
		{importer, "COPY m n", ":1", 0},
		{importer, "PERSIST m", ":1", 0},
		{other, "GET m", "$5", 0},
		{other, "INCR n", ":1", 0}, // a write deletes the expired key first
		{importer, "INCR n", ":2", 0},
		{importer, "PEXPIREAT m 1000", ":1", 0}, // expiry times in the past are stored
		{importer, "EXPIREAT n -5", ":1", 0},
		{importer, "MGET m n", "*2 $5 $2", 0},
		{other, "MGET m n", "*2 _ _", 0},
		{importer, "GETEX m PXAT 5", "$5", 0},
		{importer, "PEXPIRETIME m", ":5", 0},
		{importer, "PEXPIRETIME n", ":1", 0},
		{importer, "DEL m n", ":2", 0},
		{other, "DBSIZE", ":0", 0},

		{importer, "SET s x PXAT 7", "+OK", 0},
		{importer, "SETRANGE s 1 y", ":2", 0},
		{importer, "GET s", "$xy", 0},
		{importer, "SETEX s 1 z", "+OK", 0},
		{importer, "APPEND s z", ":2", 5000},
		{importer, "DEL s", ":1", 0},

		{importer, "RPUSH l a b", ":2", 0},
		{importer, "PEXPIRE l 1", ":1", 0},
		{importer, "LPOP l", "$a", 1000},
		{other, "LLEN l", ":0", 0},
		{importer, "RPUSH l c", ":2", 0},
		{importer, "BLPOP l 0", "*2 $l $b", 0},
		{other, "LPUSH l d", ":1", 0},
		{importer, "DEL l", ":1", 0},

		{importer, "HSETEX h PXAT 9 FIELDS 1 f 1", ":1", 0},
		{importer, "HINCRBY h f 1", ":2", 0},
		{importer, "HPEXPIRE h 0 FIELDS 1 f", "*1 :1", 0},
		{importer, "HGETALL h", "%1 $f $2", 1000},
		{other, "HGETALL h", "%0", 0},
		{other, "EXISTS h", ":0", 0},
		{importer, "HSET h g 3", ":1", 0},
		{importer, "HLEN h", ":2", 0},
		{other, "HLEN h", ":1", 0},
		{importer, "HPERSIST h FIELDS 1 f", "*1 :1", 0},
		{other, "HLEN h", ":2", 0},
		{importer, "DEL h", ":1", 0},

		{importer, "SET d 1 PX 1", "+OK", 0},
		{importer, "EVAL return{redis.call('INCR','d'),redis.call('SCAN',0)[2][1],redis.call('RANDOMKEY')} 0", "*3 :2 $d $d", 1000},
		{other, "EVAL return#redis.call('KEYS','*') 0", ":0", 0},
		{importer, "KEYS *", "*1 $d", 0},
		{importer, "RESTORE r 5 PAYLOAD ABSTTL", "+OK", 0},
		{importer, "GET r", "$x", 0},
		{other, "GET r", "_", 0},
		{importer, "CACHE.LOCK r x 0", "*3 :0 :0 $x", 0},
		{other, "SET r y NX", "+OK", 0},
		{importer, "DEL d r", ":2", 0},
	} {
		e.clock += s.elapsed
		words := strings.Fields(s.words)
		if j := slices.Index(words, "PAYLOAD"); j > 0 {
			words[j] = payload
		}
		if got := e.as(s.isImporter, words...); got != s.want {
			t.Errorf("step %d, importer %t, %s: %q, want %q", i, s.isImporter, s.words, got, s.want)
		}
	}
}

// TestKeysDoNotExpireInImporterTransactions checks that the commands in an importer's transaction see an expired key, and those in
// another client's transaction do not.
func TestKeysDoNotExpireInImporterTransactions(t *testing.T) {
	const importer, other = true, false
	e := openTest(t, vfs.NewMem())
	defer e.close()
	exec := func(want string, importer bool) {
		t.Helper()
		b := Batch{Replies: &e.out}
		b.Add(Call{Descriptor: command.Exec(), Importer: importer}, transaction(command.Guard{}, 0, "INCR t", "GET t"))
		e.index++
		if err := e.Apply(e.index, 1, b.Seal(Header{Clock: e.clock}), &b); err != nil {
			t.Fatal(err)
		}
		if got := e.out.take(); got != want {
			t.Errorf("a transaction: %q, want %q", got, want)
		}
	}
	e.as(importer, "SET", "t", "7", "PX", "1")
	e.clock += 1000
	exec("*2\n:8\n$8\n", importer)
	exec("*2\n:1\n$1\n", other)
}

// TestImporterReadsSeeExpiredKeys checks that an importer can read expired keys and fields on an event loop, on a worker and in a view,
// without a prior deletion. Other clients cannot.
func TestImporterReadsSeeExpiredKeys(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	e.as(true, "SET", "k", "v", "PX", "1")
	e.as(true, "HSETEX", "h", "PX", "1", "FIELDS", "1", "f", "v")
	e.clock += 1000
	now := e.clock
	r := e.NewReader()
	for _, cold := range []bool{false, true} {
		if cold {
			e.commit()
			e.chill()
		}
		for _, c := range []struct{ words, importerReply, clientReply string }{
			{"GET k", "$v", "_"}, {"HGET h f", "$v", "_"}, {"EXISTS k h", ":2", ":0"}, {"KEYS k*", "*1\n$k", "*0"},
		} {
			args := byteArgs(strings.Fields(c.words)...)
			desc := command.Lookup(args[0])
			for _, importer := range []bool{true, false, true} {
				want := c.clientReply
				if importer {
					want = c.importerReply
				}
				if !cold && c.words != "KEYS k*" {
					r.Begin(now, 1)
					r.SetImporter(importer)
					outcome, err := r.Do(desc, 0, args, &e.out)
					r.End()
					if got := strings.TrimSpace(e.out.take()); err != nil || importer != (outcome == Answered) || importer && got != want {
						t.Errorf("%s on an event loop, importer %t: %q, %d, %v", c.words, importer, got, outcome, err)
					}
				}
				due, err := e.Detached(desc, 0, args, keyspace.Moment(now, importer), 1, &e.out)
				if got := strings.TrimSpace(e.out.take()); err != nil || !due && got != want || due && importer {
					t.Errorf("%s, importer %t, cold %t: %q, due %t, %v", c.words, importer, cold, got, due, err)
				}
				if _, err = e.DetachedScript(desc, 0, args, keyspace.Moment(now, importer), 1, nil, &e.out); err != nil {
					t.Error(err)
				}
				if got := strings.TrimSpace(e.out.take()); c.words != "KEYS k*" && got != want {
					t.Errorf("%s in a view, importer %t, cold %t: %q", c.words, importer, cold, got)
				}
			}
		}
	}
	keys := []keyspace.Key{{Key: []byte("k")}, {Key: []byte("h")}}
	for _, importer := range []bool{true, false} {
		_, err := e.Keys().States(keys, keyspace.Moment(now, importer), true, func(states []keyspace.KeyState) {
			for i, s := range states {
				if s.Due == importer || importer && s != (keyspace.KeyState{}) {
					t.Errorf("%s is watched as %+v, importer %t", keys[i].Key, s, importer)
				}
			}
		})
		if err != nil {
			t.Error(err)
		}
	}
}

// TestHashEmptiedByImporterIsMissing checks that other clients see a hash as missing once an importer has left only expired fields in
// it, even if they read it earlier at the same timestamp. The leader, which also executes reads, must agree with a follower.
func TestHashEmptiedByImporterIsMissing(t *testing.T) {
	type step struct {
		importer, local bool
		words           string
	}
	read := step{false, true, "HGET h live"}
	for _, empties := range []string{"HDEL h live", "HPEXPIREAT h 1000 FIELDS 1 live"} {
		for _, entries := range [][][]step{
			{{read, {true, false, empties}, {false, false, "SETNX h v"}}},
			{{{false, false, "SET x 1"}, read}, {{true, false, empties}}, {{false, false, "SETNX h v"}}},
		} {
			leader, follower := openTest(t, vfs.NewMem()), openTest(t, vfs.NewMem())
			for _, e := range []*testEngine{leader, follower} {
				e.as(false, "HSET", "h", "ended", "1", "live", "2")
				e.as(false, "HPEXPIREAT", "h", "2000000", "FIELDS", "1", "live")
				e.as(true, "HPEXPIREAT", "h", "1", "FIELDS", "1", "ended")
			}
			r := leader.NewReader()
			wantExists := func(want string) {
				t.Helper()
				r.Begin(leader.clock, 1)
				defer r.End()
				outcome, err := r.Do(command.Lookup([]byte("EXISTS")), 0, byteArgs("EXISTS", "h"), &leader.out)
				if got := leader.out.take(); err != nil || outcome != Answered || got != want {
					t.Errorf("%s: a read finds %q, want %q; %d, %v", empties, got, want, outcome, err)
				}
			}
			wantExists(":1\n")
			var got string
			for _, steps := range entries {
				b := Batch{Replies: &leader.out}
				for _, s := range steps {
					args := byteArgs(strings.Fields(s.words)...)
					b.Add(Call{Descriptor: command.Lookup(args[0]), Importer: s.importer, Local: s.local}, args)
				}
				entry := slices.Clone(b.Seal(Header{Clock: leader.clock}))
				leader.index++
				if err := leader.Apply(leader.index, 1, entry, &b); err != nil {
					t.Fatal(err)
				}
				follower.index++
				if err := follower.Apply(follower.index, 1, entry, nil); err != nil {
					t.Fatal(err)
				}
				if got = leader.out.take(); steps[0].importer {
					wantExists(":0\n")
				}
			}
			if !strings.HasSuffix(got, ":1\n") {
				t.Errorf("SETNX after %s, in %d entries: %q", empties, len(entries), got)
			}
			if digest(t, leader.Engine) != digest(t, follower.Engine) {
				t.Errorf("after %s, in %d entries, replicas differ", empties, len(entries))
			}
			leader.close()
			follower.close()
		}
	}
}
