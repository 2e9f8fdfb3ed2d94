package replica

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/search/budget"
	"github.com/larder-db/larder/search/index"
	"github.com/larder-db/larder/search/source"
	"github.com/larder-db/larder/search/vector"
)

// wantIncomplete checks that a query of the index i fails because of a key.
func (s *shard) wantIncomplete(key, reason string) {
	s.t.Helper()
	_, _, err := s.search("i", Query{Text: "*"}, nil)
	if text := fmt.Sprint(err); !strings.Contains(text, fmt.Sprintf("%.200q is too large", key)) || !strings.Contains(text, reason) {
		s.t.Errorf("got the error %v, want one about %.200s and %q", err, key, reason)
	}
}

// newJSONShard has the index i with the document "small".
func newJSONShard(t *testing.T) *shard {
	s := newShard(t, 1)
	s.create("i ON JSON SCHEMA $.n AS n NUMERIC $.t AS t TEXT $.v AS v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2")
	s.do("JSON.SET", "small", "$", `{"n":1}`)
	return s
}

var tooManyVectors = `{"v":[` + strings.Repeat("[1],", source.MaxVectors) + `[1]]}`

func TestQueriesFailWhileADocumentIsTooLarge(t *testing.T) {
	var numbers strings.Builder
	for i := range index.MaxPostings + 1 {
		fmt.Fprint(&numbers, i, ",")
	}
	for reason, document := range map[string]string{
		"vectors":        tooManyVectors,
		"indexed values": `{"t":"` + strings.Repeat("x", source.MaxIndexedBytes) + `"}`,
		"distinct":       `{"n":[` + numbers.String() + `0]}`,
	} {
		inBubble(t, reason, func(t *testing.T) {
			s := newJSONShard(t)
			s.do("JSON.SET", "large", "$", `{"n":2,"v":[1]}`)
			s.wantTotal("i", "*", 2)
			s.do("JSON.SET", "large", "$", document)
			s.wantIncomplete("large", reason)
			s.do("JSON.SET", "large", "$", `{}`)
			s.wantTotal("i", "*", 2)
			s.wantTotal("i", "@n:[0 9]", 1)
		})
	}
}

// manyWords returns a text with too many distinct words.
func manyWords() string {
	var words strings.Builder
	for i := range index.MaxPostings + 1 {
		fmt.Fprint(&words, i, " ")
	}
	return words.String()
}

// wantOutcomes checks the totals of queries of the index i. A total of -1 stands for an error about a placeholder.
func (s *shard) wantOutcomes(totals map[string]int) {
	s.t.Helper()
	for text, want := range totals {
		q := Query{Text: text, Dialect: 2, Slop: -1, Limit: -1, Params: map[string][]byte{"zero": make([]byte, 4)}}
		hits, _, err := s.search("i", q, nil)
		got := len(hits)
		if strings.Contains(fmt.Sprint(err), "too large to be indexed") {
			got, err = -1, nil
		}
		if got != want || err != nil {
			s.t.Errorf("%s: got the total %d and the error %v, want %d", text, got, err, want)
		}
	}
}

func TestOversizedDocumentFailsOnlyQueriesThatCouldMatchIt(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	for reason, body := range map[string]string{"words": manyWords(), "bytes": strings.Repeat("x", source.MaxIndexedBytes)} {
		inBubble(t, reason, func(t *testing.T) {
			const one, two = "\x00\x00\x80\x3f", "\x00\x00\x00\x40"
			s := newShard(t, 1)
			s.create("i SCHEMA body TEXT title TEXT owner TAG n NUMERIC v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2")
			s.do("HSET", "small", "body", "hello world", "title", "red fox", "owner", "ann", "n", "1", "v", one)
			s.do("HSET", "large", "body", body, "title", "fox red", "owner", "bob", "n", "2", "v", two)
			s.wantOutcomes(map[string]int{
				"@owner:{ann} hello":               1,
				`@owner:{ann} "hello world"`:       1,
				`@title:"red fox"`:                 1,
				"-@owner:{bob}":                    1,
				"-(@owner:{bob} | hello)":          0,
				"@n:[0 1] -absent":                 1,
				"@n:[0 1] ~hello":                  1,
				"*=>[KNN 1 @v $zero]":              1,
				"(hello)=>[KNN 1 @v $zero]":        1,
				"(@owner:{ann})=>[KNN 5 @v $zero]": 1,
				"@v:[VECTOR_RANGE 2 $zero]":        1,

				"*":                         -1,
				"hello":                     -1,
				"-hello":                    -1,
				`"hello world"`:             -1,
				`-"hello world"`:            -1,
				"@owner:{bob}":              -1,
				"@owner:{ann} | hello":      -1,
				"-(@owner:{bob} hello)":     -1,
				"(hello)=>[KNN 2 @v $zero]": -1,
			})

			s.do("HSET", "large", "v", "\x00\x00\x00\x00")
			s.wantOutcomes(map[string]int{"*=>[KNN 1 @v $zero]": -1})
			s.do("HPEXPIRE", "large", "10", "FIELDS", "1", "owner")
			s.wantOutcomes(map[string]int{"-@owner:{bob}": 1})
			s.clock += 20
			s.wantOutcomes(map[string]int{"-@owner:{bob}": -1})
			s.do("HSET", "large", "body", "hello")
			s.wantOutcomes(map[string]int{"hello": 2, "@owner:{bob}": 0})
		})
	}
}

func TestJSONBeyondItsLimitFailsOnlyQueriesThatCouldMatchIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, 1)
		s.create("i ON JSON SCHEMA $.body AS body TEXT $.owner AS owner TAG $..n AS n NUMERIC " +
			"$.v AS v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2")
		s.do("JSON.SET", "small", "$", `{"body":"hello","owner":"ann","n":1,"v":[1]}`)
		s.do("JSON.SET", "large", "$", `{"n":2,"body":"`+strings.Repeat("x", source.MaxJSONBytes)+`","owner":"bob","v":[2]}`)
		outcomes := map[string]int{
			"@owner:{ann} hello":  1,
			"-@owner:{bob}":       1,
			"@n:[0 1]":            1,
			"*=>[KNN 1 @v $zero]": 1,

			"hello":               -1,
			"@owner:{bob}":        -1,
			"@n:[2 2]":            -1,
			"*=>[KNN 2 @v $zero]": -1,
		}
		s.wantOutcomes(outcomes)
		s.wantIncomplete("large", "the document is larger")
		s.must(s.checkpoint())
		s.restart()
		s.wantOutcomes(outcomes)
		s.do("JSON.SET", "large", "$.owner", `"ann"`)
		s.wantOutcomes(map[string]int{"@owner:{ann}": -1, "@owner:{bob}": 0})
		s.do("JSON.DEL", "large", "$.body")
		s.wantOutcomes(map[string]int{"@owner:{ann}": 2})
	})
}

func TestOversizedDocumentFailsOnlyQueriesThatCouldSeeIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newJSONShard(t)
		s.do("JSON.SET", "invalid", "$", `{"n":"text"}`) // Redis skips it too
		s.wantTotal("i", "*", 1)
		s.do("JSON.SET", "large", "$", tooManyVectors)
		s.must(s.checkpoint())
		s.restart()
		s.wantIncomplete("large", "vectors")

		want := func(q Query, allowed Permissions, want string) {
			t.Helper()
			q.Text, q.Limit = "*", -1
			if hits, _, err := s.search("i", q, allowed); fmt.Sprint(keysOf(hits)) != want || err != nil {
				t.Errorf("%+v: got %v and the error %v, want %s", q, keysOf(hits), err, want)
			}
		}
		want(Query{}, keyEndings("l"), "[small]")
		want(Query{InKeys: []string{"small"}, HasInKeys: true}, nil, "[small]")
		want(Query{InKeys: []string{"large"}, HasInKeys: true, Oversized: true}, nil, "[large]")

		s.do("PEXPIRE", "large", "10")
		s.wantIncomplete("large", "vectors")
		s.clock += 20
		want(Query{}, nil, "[small]")
		s.do("JSON.SET", "large", "$", tooManyVectors)
		s.wantIncomplete("large", "vectors")
		s.do("DEL", "large")
		want(Query{}, nil, "[small]")
	})
}

// longKey is the longest key that can be indexed.
var longKey = "{tag}" + strings.Repeat("k", source.MaxKeyBytes-len("{tag}"))

func TestQueriesFailWhileAKeyIsTooLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newJSONShard(t)
		first, second := longKey+"a", longKey+strings.Repeat("b", 1<<20)
		s.do("JSON.SET", longKey, "$", `{"n":1}`)
		s.do("SET", first, "no document")
		s.wantTotal("i", "*", 2)
		s.do("DEL", first)
		s.do("JSON.SET", first, "$", `{"n":1}`)
		s.do("JSON.SET", second, "$", `{"n":1}`)
		s.wantIncomplete(first, "32769 bytes")
		s.must(s.checkpoint())
		s.restart()
		if _, _, err := s.search("i", Query{Text: "*"}, nil); err == nil || len(err.Error()) > 500 {
			t.Errorf("got the error %.1000v, want a short one", err)
		}

		for i, c := range []struct {
			query   Query
			allowed Permissions
			want    []string // nil for an error
		}{
			{Query{}, keyEndings("l"), []string{"small"}},
			{Query{}, keyEndings("b"), nil},
			{Query{InKeys: []string{longKey}, HasInKeys: true}, nil, []string{longKey}},
			{Query{InKeys: []string{second}, HasInKeys: true}, nil, nil},
			{Query{InKeys: []string{second}, HasInKeys: true, Oversized: true}, nil, []string{second}},
		} {
			c.query.Text, c.query.Limit = "*", -1
			hits, _, err := s.search("i", c.query, c.allowed)
			if got := keysOf(hits); fmt.Sprint(got) != fmt.Sprint(c.want) || (err != nil) != (c.want == nil) {
				t.Errorf("case %d: got %.20q and the error %v, want %.20q", i, got, err, c.want)
			}
		}

		s.do("RENAME", first, "renamed")
		s.pool.SetLimit(512 << 10) // only a check of permissions reads the key
		s.wantIncomplete(second, "name of the key")
		if _, _, err := s.search("i", Query{Text: "*"}, keyEndings("l")); !errors.Is(err, budget.ErrMemory) {
			t.Errorf("got the error %v, want %v", err, budget.ErrMemory)
		}
		s.pool.SetLimit(0)
		s.do("PEXPIRE", second, "10")
		s.clock += 20
		s.wantTotal("i", "*", 3)
		s.wantRebuilds(0)
	})
}

// A migration reports only the slots whose keys it has changed.
func TestScanOfASlotRemovesLongKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newJSONShard(t)
		keys := []string{longKey + "a", longKey + "b", longKey + "c", "{tag}z"}
		for _, key := range keys {
			s.do("JSON.SET", key, "$", `{"n":1}`)
		}
		s.wantIncomplete(keys[0], "name of the key")
		s.ignoringChanges(append([]string{"DEL"}, keys...)...)
		slot := keyspace.Slot([]byte(longKey))
		s.engine.Keys().Lock()
		s.replica.queue.SlotsChanged(uint64(len(s.log)), []keyspace.SlotRange{{From: slot, To: slot}})
		s.engine.Keys().Unlock()
		s.wantTotal("i", "*", 1)
	})
}

// ignoringChanges runs a command of which the indexer does not learn.
func (s *shard) ignoringChanges(words ...string) {
	synctest.Wait()
	prefixes := s.replica.queue.prefixes
	s.replica.queue.prefixes = nil
	s.do(words...)
	s.replica.queue.prefixes = prefixes
}

func TestQueueCopiesNoKeyBeyondItsLimit(t *testing.T) {
	q, key := &queue{prefixes: []string{""}}, make([]byte, maxBacklog)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	q.KeyChanged(1, key)
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; allocated >= maxBacklog || !q.take().all || q.backlog.Load() != 0 {
		t.Errorf("allocated %d bytes, with a backlog of %d; want a rebuild without a copy", allocated, q.backlog.Load())
	}
}

// editProgress closes the shard, and calls edit with the database of its indexes, and with the key and value of their progress.
func (s *shard) editProgress(edit func(db *pebble.DB, key, value []byte) error) {
	s.t.Helper()
	s.must(s.checkpoint())
	s.close()
	db, err := pebble.Open(searchDir, &pebble.Options{FS: s.disk, Merger: vector.Merger, Logger: silentLogger{pebble.DefaultLogger}})
	s.must(err)
	key := []byte("\x00\x00\x00\x00P\x00\x00\x00\x00")
	value, closer, err := db.Get(key)
	s.must(err)
	s.must(errors.Join(edit(db, key, value), closer.Close(), db.Flush(), db.Close()))
}

func TestIndexOfAnEarlierReleaseLearnsOfOversizedDocuments(t *testing.T) {
	for reason, write := range map[string]func(s *shard) (key string){
		"vectors": func(s *shard) string {
			s.do("JSON.SET", "large", "$", tooManyVectors)
			return "large"
		},
		"name of the key": func(s *shard) string {
			s.ignoringChanges("JSON.SET", longKey+"a", "$", "{}")
			return longKey + "a"
		},
	} {
		inBubble(t, reason, func(t *testing.T) {
			s := newJSONShard(t)
			key := write(s)
			// 0.13.0 writes no placeholders, and nothing after the next index number.
			s.editProgress(func(db *pebble.DB, key, value []byte) error {
				return errors.Join(db.Set(key, value[:len(value)-1], nil),
					db.DeleteRange([]byte("\x00\x00\x00\x01o"), []byte("\x00\x00\x00\x01p"), nil))
			})
			s.open(s.disk)
			synctest.Wait()
			s.wantIncomplete(key, reason)
			s.wantRebuilds(0)
		})
	}
}

func TestPlaceholderOfTheLastReleaseGetsItsFields(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newJSONShard(t)
		s.do("JSON.SET", "large", "$", tooManyVectors)
		s.wantOutcomes(map[string]int{"@n:[0 9]": 1})
		s.editProgress(func(db *pebble.DB, key, value []byte) error {
			return errors.Join(db.Set(key, append(slices.Clone(value[:len(value)-1]), 1), nil),
				db.DeleteRange([]byte("\x00\x00\x00\x01m"), []byte("\x00\x00\x00\x01n"), nil))
		})
		s.open(s.disk)
		synctest.Wait()
		s.wantOutcomes(map[string]int{"@n:[0 9]": 1, "*": -1})
		s.wantRebuilds(0)
	})
}

func TestLastReleaseRebuildsOnlyIndexesWithLongKeys(t *testing.T) {
	const lastReleaseFormat = 2
	for name, key := range map[string]string{"at the limit": longKey, "beyond it": longKey + "a"} {
		inBubble(t, name, func(t *testing.T) {
			s := newJSONShard(t)
			s.do("JSON.SET", key, "$", tooManyVectors)
			s.must(s.checkpoint())
			s.restart()
			s.do("JSON.SET", "other", "$", "{}")
			s.editProgress(func(_ *pebble.DB, _, value []byte) error {
				if isReadable := value[0] == lastReleaseFormat; isReadable != (key == longKey) {
					return fmt.Errorf("the indexes have format %d", value[0])
				}
				return nil
			})
		})
	}
}
