package replica

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/search/aggregate"
	"github.com/larder-db/larder/search/budget"
	"github.com/larder-db/larder/search/index"
	"github.com/larder-db/larder/search/source"
)

// newNumberShard returns a shard with the index "numbers", in which the document h:i has n=i.
func newNumberShard(t *testing.T, docs int) *shard {
	s := newShard(t, 5)
	s.create("numbers SCHEMA n NUMERIC other TAG")
	for i := range docs {
		s.do("HSET", fmt.Sprint("h:", i), "n", fmt.Sprint(i), "other", "x")
	}
	s.wantTotal("numbers", "*", docs)
	return s
}

func TestBacklogHoldsWritesAndOverflows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newNumberShard(t, 0)
		release := s.stallIndexer()
		key, keys := strings.Repeat("k", source.MaxKeyBytes-10), 0
		fill := func(bytes int) {
			for range bytes/len(key) + 1 {
				keys++
				s.engine.Keys().Lock()
				s.replica.queue.KeyChanged(uint64(len(s.log)), fmt.Append(nil, key, keys))
				s.engine.Keys().Unlock()
			}
			s.do("HSET", fmt.Sprint(keys), "n", "1")
		}
		begun, heldEarly := time.Now(), s.replica.HoldsWrites()
		fill(holdBacklog)
		held := s.replica.HoldsWrites()
		fill(waitBacklog)
		if waited := time.Since(begun); heldEarly || !held || waited != maxApplyDelay {
			t.Errorf("writes were held: %t, then %t, and Apply waited %v; want false, true and %v", heldEarly, held, waited, maxApplyDelay)
		}
		time.Sleep(stallTimeout)
		if s.replica.HoldsWrites() {
			t.Error("writes are held for an indexer that is stuck")
		}
		fill(maxBacklog)
		_, err := s.start("numbers", Query{Text: "*"}, nil, s.newBudget())
		if u := s.replica.Usage(); !errors.Is(err, budget.ErrTimeout) || u.Backlog > holdBacklog/keyOverhead {
			t.Errorf("got the error %v and %+v, want a timeout and a dropped backlog", err, u)
		}
		release()
		s.wantTotal("numbers", "@n:[1 1]", 3)
		if s.resumes.Load() != 1 || s.replica.HoldsWrites() {
			t.Errorf("got %d calls of Resume, want 1 and no held writes", s.resumes.Load())
		}
	})
}

func TestDocumentsThatChangeDuringAQuery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newNumberShard(t, 6)
		r, err := s.start("numbers", Query{Text: "@n:[0 5]", Limit: -1, LoadAll: true}, nil, &budget.Budget{})
		s.must(err)
		defer r.Close()
		s.do("HSET", "h:0", "n", "9")
		s.do("HSET", "h:1", "n", "invalid")
		s.do("DEL", "h:2")
		s.do("SET", "h:3", "3")
		s.do("HSET", "h:4", "n", "4.5")
		hits, err := readAll(r)
		got := map[string]string{}
		for _, hit := range hits {
			n, _ := hit.Row.Get("n")
			got[hit.Key] = n.String()
		}
		if want := "map[h:4:4.5 h:5:5]"; fmt.Sprint(got) != want || err != nil {
			t.Fatalf("got %v and the error %v, want %s", got, err, want)
		}
	})
}

// Expired fields that the log has not removed yet still have postings.
func TestSortingIgnoresExpiredFields(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newNumberShard(t, 100)
		for i := range 50 {
			s.do("HPEXPIRE", fmt.Sprint("h:", i), "10", "FIELDS", "1", "n")
		}
		s.clock += 20
		hits, _, err := s.search("numbers", Query{Text: "*", Ranked: true, SortBy: "n", Limit: 1}, nil)
		if got := fmt.Sprint(keysOf(hits)); got != "[h:50]" || err != nil {
			t.Fatalf("got %s and the error %v, want [h:50]", got, err)
		}
	})
}

func TestRangeDistanceOfDocumentWithExpiredField(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, 5)
		s.create("points SCHEMA label TAG v VECTOR FLAT 6 TYPE INT8 DIM 1 DISTANCE_METRIC L2")
		s.do("HSET", "far", "v", "\x03")
		s.do("HSET", "near", "v", "\x01", "label", "hidden")
		s.do("HPEXPIRE", "near", "10", "FIELDS", "1", "label")
		s.clock += 20
		hits, _, err := s.search("points", Query{
			Text: "-@label:{hidden} @v:[VECTOR_RANGE 100 $p]=>{$yield_distance_as: d}", Params: map[string][]byte{"p": {0}},
			Ranked: true, SortBy: "d", Limit: 1,
		}, nil)
		if err != nil || len(hits) != 1 || hits[0].Key != "near" || hits[0].SortKey.Number != 1 {
			t.Fatalf("got %+v and the error %v, want near at the distance 1", hits, err)
		}
	})
}

func TestPagesReplaceDeletedDocuments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newNumberShard(t, 100)
		r, err := s.start("numbers", Query{Text: "*", Ranked: true, SortBy: "n", Limit: 2, LoadAll: true}, nil, &budget.Budget{})
		s.must(err)
		defer r.Close()
		for i := 1; i < 60; i++ {
			s.do("DEL", fmt.Sprint("h:", i))
		}
		if hits, err := readAll(r); fmt.Sprint(keysOf(hits)) != "[h:0 h:60]" || err != nil {
			t.Fatalf("got %s and the error %v, want [h:0 h:60]", keysOf(hits), err)
		}
	})
}

func TestQueriesEndWithErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newNumberShard(t, 1000)
		q := Query{Text: "*", Ranked: true, SortBy: "n", Limit: 1000, Loads: []aggregate.Load{{Identifier: "n", Name: "n"}}}
		for _, limit := range []int64{1, 64 << 10} {
			s.pool.SetLimit(limit)
			if _, _, err := s.search("numbers", q, nil); !errors.Is(err, budget.ErrMemory) || s.pool.Used() != 0 {
				t.Errorf("limit %d: got the error %v and %d bytes in use, want %v and 0", limit, err, s.pool.Used(), budget.ErrMemory)
			}
		}
		s.pool.SetLimit(0)
		for _, c := range []struct {
			end  func()
			want error
		}{{func() { time.Sleep(queryTimeout) }, budget.ErrTimeout}, {s.close, index.ErrClosed}} {
			b := s.newBudget()
			r, err := s.start("numbers", q, nil, b)
			s.must(err)
			c.end()
			_, _, err = r.Next()
			r.Close()
			b.Release()
			if !errors.Is(err, c.want) || s.pool.Used() != 0 {
				t.Errorf("got the error %v and %d bytes in use, want %v and 0", err, s.pool.Used(), c.want)
			}
		}
	})
}

func TestQueryWithoutDeadlineWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, 6)
		s.diskFull.Store(true)
		s.create("numbers SCHEMA n NUMERIC")
		time.AfterFunc(time.Minute, func() { s.diskFull.Store(false) })
		r, err := s.start("numbers", Query{Text: "*"}, nil, &budget.Budget{})
		s.must(err)
		r.Close()
	})
}

// No document may make the indexer fail, because the rebuild would meet it again.
func TestExtremeVectorsCauseNoRebuild(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, 7)
		for _, kind := range []string{"FLOAT32", "FLOAT16", "INT8"} {
			s.create(kind + " ON JSON SCHEMA $.v AS v VECTOR HNSW 6 TYPE " + kind + " DIM 2 DISTANCE_METRIC COSINE")
		}
		for _, v := range []string{"[3e38,-3e38]", "[1e39,0]", "[1e-45,0]", "[0,0]", "[1,null]", "[1]"} {
			s.do("JSON.SET", v, "$", `{"v":`+v+"}")
		}
		s.wantTotal("FLOAT32", "*", 3)
		s.wantRebuilds(0)
	})
}
