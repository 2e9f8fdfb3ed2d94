package engine

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/document"
	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/internal/test/long"
)

// feedRecord is a record of a feed, by field name.
type feedRecord map[string]string

// mirroredKey is a key in the notation of records: "value", "value.x" and "expires.x".
type mirroredKey struct {
	kind, expires string
	fields        map[string]string // nil if the value is unknown
}

// live returns the fields without the elements that have expired at now.
func (k mirroredKey) live(now int64) map[string]string {
	fields := maps.Clone(k.fields)
	for name, text := range k.fields {
		if element, ok := strings.CutPrefix(name, "expires."); ok {
			if at, _ := strconv.ParseInt(text, 10, 64); at < now {
				delete(fields, name)
				delete(fields, "value."+element)
			}
		}
	}
	return fields
}

// mirror is a consumer that builds a copy of a database from a feed with old and new values.
type mirror struct {
	t       *testing.T
	db      int
	keys    map[string]mirroredKey
	seqs    map[string]uint64 // of the last record applied, by stream
	applied int
}

func newMirror(t *testing.T, db int) *mirror {
	return &mirror{t: t, db: db, keys: map[string]mirroredKey{}, seqs: map[string]uint64{}}
}

// readShards returns the records of all streams of feeds in db, and all other keys.
func readShards(t testing.TB, db int, engines ...*Engine) (streams map[string][]feedRecord, keys map[string]mirroredKey) {
	t.Helper()
	streams, keys = map[string][]feedRecord{}, map[string]mirroredKey{}
	for _, e := range engines {
		feeds := e.Keys().Feeds()
		err := e.Keys().Each(func(tx *keyspace.Tx, in int, key []byte, x keyspace.Entry) error {
			switch {
			case in != db:
			case !feeds.IsStream(db, key):
				keys[string(key)] = describeKey(tx, db, key, x)
			default:
				list := []feedRecord{}
				for entry := range tx.Stream(db, key).From(value.EntryID{}) {
					r := feedRecord{}
					for name, val := range entry.Fields {
						r[string(name)] = string(val)
					}
					list = append(list, r)
				}
				streams[string(key)] = list
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return streams, keys
}

func describeKey(tx *keyspace.Tx, db int, key []byte, x keyspace.Entry) mirroredKey {
	fields := map[string]string{}
	addField := func(f value.Field) bool {
		if fields["value."+string(f.Name)] = string(f.Value); f.Deadline != 0 {
			fields["expires."+string(f.Name)] = fmt.Sprint(f.Deadline)
		}
		return true
	}
	switch x.Kind {
	case value.String:
		fields["value"] = string(tx.Whole(db, key, x))
	case value.JSON:
		fields["value"] = string(document.AppendText(nil, tx.Whole(db, key, x)))
	case value.Hash:
		tx.Hash(db, key).Fields()(addField)
	case value.Set:
		tx.Set(db, key).Members()(addField)
	case value.ZSet:
		for m, score := range tx.ZSet(db, key).From(0) {
			fields["value."+string(m)] = string(reply.AppendDouble(nil, score))
		}
	case value.List:
		for i, e := range tx.List(db, key).From(0) {
			fields[fmt.Sprint("value.", i)] = string(e)
		}
	case value.Stream: // its pending entries change without records
		fields = nil
	default:
		payload, _ := rdb.AppendDump(nil, rdb.Object{Kind: x.Kind, String: tx.Whole(db, key, x)})
		fields["value"] = string(payload)
	}
	return mirroredKey{x.Kind.String(), fmt.Sprint(x.Expire), fields}
}

// catchUp applies the new records of all streams. It follows each stream as far as the handovers allow before it turns
// to the next, so that a missing handover breaks the order.
func (m *mirror) catchUp(streams map[string][]feedRecord, now int64) {
	m.t.Helper()
	names := slices.Sorted(maps.Keys(streams))
	for progress := true; progress; slices.Reverse(names) {
		progress = false
		for _, name := range names {
			for _, r := range streams[name][m.seqs[name]:] {
				if after, _ := strconv.ParseUint(r["after_seq"], 10, 64); m.seqs[r["after_stream"]] < after {
					break
				}
				if m.seqs[name]++; r["seq"] != fmt.Sprint(m.seqs[name]) {
					m.t.Fatalf("%s: record %d has seq %s", name, m.seqs[name], r["seq"])
				}
				m.apply(r, now)
				progress = true
			}
		}
	}
	for name, list := range streams {
		if int(m.seqs[name]) != len(list) {
			m.t.Fatalf("%s: stuck at %v", name, list[m.seqs[name]])
		}
	}
}

func (m *mirror) apply(r feedRecord, now int64) {
	m.t.Helper()
	m.applied++
	key, aboutKey := r["key"]
	if r["event"] == "flush" {
		for span := range strings.FieldsSeq(r["slots"]) {
			var from, to uint16
			if _, err := fmt.Sscanf(span, "%d-%d", &from, &to); err != nil {
				m.t.Fatal(r, err)
			}
			maps.DeleteFunc(m.keys, func(key string, _ mirroredKey) bool {
				return from <= keyspace.Slot([]byte(key)) && keyspace.Slot([]byte(key)) <= to
			})
		}
	}
	if !aboutKey {
		return
	}
	m.checkOld(r, now)
	if r["type"] == "none" {
		delete(m.keys, key)
		return
	}
	k, existed := m.keys[key]
	if r["partial"] == "" || !existed {
		k.fields = map[string]string{}
	}
	if k.kind, k.expires = r["type"], r["expires"]; strings.HasPrefix(r["truncated"], "value") || k.kind == "stream" {
		k.fields = nil
	}
	for name, text := range r {
		switch kind, element, _ := strings.Cut(name, "."); {
		case k.fields == nil:
		case name == "value":
			k.fields[name] = text
		case kind == "deleted":
			delete(k.fields, "value."+element)
			delete(k.fields, "expires."+element)
		case kind == "value":
			k.fields[name] = text
			if k.fields["expires."+element] = r["expires."+element]; r["expires."+element] == "" {
				delete(k.fields, "expires."+element)
			}
		}
	}
	m.keys[key] = k
}

// checkOld compares the old value of a record with the copy.
func (m *mirror) checkOld(r feedRecord, now int64) {
	m.t.Helper()
	k, exists := m.keys[r["key"]]
	if !exists {
		k = mirroredKey{kind: "none", fields: map[string]string{}}
	}
	if r["old_type"] != k.kind {
		m.t.Fatalf("%.100q: the old type is %s", r, k.kind)
	}
	if k.fields == nil || strings.HasSuffix(r["truncated"], "old") {
		return
	}
	for name, text := range r {
		if rest, ok := strings.CutPrefix(name, "old"); ok && name != "old_type" {
			if want, has := k.fields["value"+rest]; !has || want != text {
				m.t.Fatalf("%.100q: %.100q was %.100q", r, name, want)
			}
		}
	}
	whole := r["event"] == "del" || r["event"] == "expired" || r["event"] == "evicted" || r["event"] == "rename_from" || r["type"] != "none" && r["partial"] == ""
	for name := range k.live(now) {
		if rest, ok := strings.CutPrefix(name, "value"); ok && whole {
			if _, has := r["old"+rest]; !has {
				m.t.Fatalf("%.100q lacks the old %.100q", r, name)
			}
		}
	}
}

// compare catches up, and compares the copy with the engines' data.
func (m *mirror) compare(now int64, engines ...*Engine) {
	m.t.Helper()
	streams, want := readShards(m.t, m.db, engines...)
	m.catchUp(streams, now)
	for key, w := range want {
		got := m.keys[key]
		if got.kind != w.kind || got.expires != w.expires || got.fields != nil && !maps.Equal(got.live(now), w.live(now)) {
			m.t.Fatalf("the copy of %q is %.200q, want %.200q", key, got, w)
		}
	}
	if len(m.keys) != len(want) {
		m.t.Fatalf("the copy has %d keys, want %d", len(m.keys), len(want))
	}
}

func mirroredFeed(db int) []string {
	d := testFeed("changes")
	d.DB, d.OldValues = db, true
	return createFeed(d)
}

// TestFeedMirrorsRandomCommands applies random commands, scripts and transactions to two engines, one of which is also checkpointed,
// evicted from and crashed. Both must have the same feed records, and a consumer must be able to rebuild the database from them.
func TestFeedMirrorsRandomCommands(t *testing.T) {
	for _, seed := range long.Shrink(long.Or([]uint64{0, 1, 2, 3, 4, 5, 6, 7}, []uint64{1, 2, 3}), []uint64{1}) {
		w := newTwins(t, seed, []int{60, 400}[seed%2])
		w.g.latest, w.g.short = seed%4 == 2, seed%4 == 3
		mirrors := []*mirror{newMirror(t, 0), newMirror(t, 1)}
		for _, m := range mirrors[:1+seed%3%2] { // writes to a database without a feed may be deferred
			w.applyWords(0, mirroredFeed(m.db)...)
		}
		for range long.Or(max(40/long.RaceFactor, 16), 8) {
			for range w.g.r.IntN(40) {
				w.apply()
			}
			keys := []string{w.g.key(), w.g.key(), "changes", "hash1", "{tag}hash", "set2"}
			w.applyWords(0, append([]string{"LARDER.EXPIRE"}, keys...)...)
			w.applyWords(0, append([]string{"LARDER.EVICT", "ALLKEYS"}, keys[:3]...)...)
			w.trouble()
			for _, m := range mirrors[:1+seed%3%2] {
				m.compare(w.plain.Clock(), w.plain.Engine)
			}
		}
		plain, _ := readShards(t, 0, w.plain.Engine)
		troubled, _ := readShards(t, 0, w.troubled.Engine)
		if !slices.EqualFunc(plain["changes"], troubled["changes"], maps.Equal) || mirrors[0].applied < 100 {
			t.Fatalf("seed %d: the replicas' %d and %d records differ, or are few", seed, len(plain["changes"]), len(troubled["changes"]))
		}
		w.compare("the last entry")
		w.plain.close()
		w.troubled.close()
	}
}

// applyWords applies an entry with one command to both engines.
func (w *twins) applyWords(db int, words ...string) {
	b := &Batch{}
	addTo(b, db, byteArgs(words...))
	w.log = append(w.log, slices.Clone(b.Seal(Header{Clock: w.g.clock})))
	for _, e := range []*testEngine{w.plain, w.troubled} {
		e.index = uint64(len(w.log))
		if err := e.Apply(e.index, 1, w.log[e.index-1], nil); err != nil {
			w.t.Fatal(err)
		}
	}
}

// TestFeedFollowsMigrations checks that a consumer can rebuild the data from the feeds of two shards while slots migrate back and forth
// under load, with failed attempts, flushes and crashes. One feed's stream migrates with the slots, and the other's does not.
func TestFeedFollowsMigrations(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	for _, seed := range long.Or([]uint64{0, 1, 2, 3, 4, 5}, []uint64{1}) {
		m := newMigrationTest(t, seed)
		m.flushes = seed%2 == 1
		var mirrors []*mirror
		for db, moves := range []bool{true, false} {
			d := testFeed("feed")
			for d.DB, d.OldValues = db, true; m.moves(db, keyspace.Slot([]byte(d.Name))) != moves; {
				d.Name += "x"
			}
			m.source.at(m.clock, 0, byteArgs(createFeed(d)...)) // the target gets it with the slots
			m.source.at(m.clock, db, byteArgs("XGROUP", "CREATE", d.Name, "workers", "0"))
			mirrors = append(mirrors, newMirror(t, db))
		}
		for id := range uint64(3) {
			m.load(long.Or(max(1000/long.RaceFactor, 150), 150))
			m.migrate(id + 1)
			m.source, m.target = m.target, m.source
		}
		m.load(100)
		for _, copied := range mirrors {
			copied.compare(m.clock, m.source.Engine, m.target.Engine)
		}
		for _, s := range []*shard{m.source, m.target} {
			list, err := s.Keys().FeedStatuses(m.clock)
			if err != nil || len(list) != 2 {
				t.Fatalf("%s has the feeds %v: %v", s.name, list, err)
			}
			for _, stream := range slices.Concat(list[0].Streams, list[1].Streams) {
				if stream.Groups != 1 {
					t.Errorf("%s has %d groups, want 1", stream.Key, stream.Groups)
				}
			}
		}
		for _, s := range []*shard{m.source, m.target, m.model} {
			s.close()
		}
	}
}

// TestFeedIsRecordedAsAStream checks that a Redis replica receives a feed's records as commands on a plain stream, together with the
// write that caused them.
func TestFeedIsRecordedAsAStream(t *testing.T) {
	x := newCopying(t)
	d := testFeed("changes")
	d.MaxLen = 50
	g := &generator{r: rand.New(rand.NewPCG(1, 77)), clock: 1_000_000, keys: 60, scripts: true}
	x.do(g.clock, createFeed(d)...)
	if words := x.do(g.clock, "SET", "a", "1"); len(words) != 2 || !strings.Contains(words[1], `"XADD" "changes"`) || x.ends != 1 {
		t.Fatalf("SET is recorded as %d units with %q, want one with SET and XADD", x.ends, words)
	}
	for i := range 100 {
		_, entry := g.batch()
		x.apply(Header{Clock: g.clock}, slices.Clone(entry))
		if i == 90 {
			x.do(g.clock, "FLUSHALL")
		}
	}
	if from, to := contents(t, x.from.Engine), contents(t, x.to.Engine); !maps.Equal(from, to) {
		t.Fatalf("the replica differs; its stream is %s, want %s", to["0 changes"], from["0 changes"])
	}
	x.do(g.clock, command.DropFeed, "0", "changes")
	x.to.want(":0", "EXISTS", "changes")
}
