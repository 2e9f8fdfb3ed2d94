package replica

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/search/budget"
	"github.com/larder-db/larder/search/schema"
	"github.com/larder-db/larder/search/vector"
)

func (s *shard) alter(name, fields string) {
	spec := findDefinition(s.replica.Definitions(), name).Spec
	s.do(command.AlterIndex, name, string(schema.Alter(spec, toArgs(strings.Fields(fields)...))))
}

func (s *shard) wantWait(name string, q Query) {
	s.t.Helper()
	if _, _, err := s.search(name, q, nil); !errors.Is(err, budget.ErrTimeout) {
		s.t.Errorf("%+v: got the error %v, want a timeout", q, err)
	}
}

func TestQueriesContinueDuringAlter(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	synctest.Test(t, func(t *testing.T) {
		const docs = 3 * scanKeys
		s := newShard(t, 1)
		s.create("i SCHEMA title TEXT")
		for i := range docs {
			s.do("HSET", fmt.Sprint(i), "title", "old", "weight", fmt.Sprint(i), "body", "new", "v", "\x00\x00\x80\x3f")
		}
		s.wantTotal("i", "old", docs)
		s.must(s.checkpoint()) // otherwise the crash loses the index, and the full disk also pauses its rebuild
		open, err := s.start("i", Query{Text: "old", Limit: -1, LoadAll: true}, nil, s.newBudget())
		s.must(err)
		s.diskFull.Store(true) // pauses the refresh
		s.alter("i", "weight NUMERIC")
		s.wantTotal("i", "old", docs)
		s.alter("i", "body TEXT v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2")
		s.wantTotal("i", "@title:old", docs)
		if hits, err := readAll(open); len(hits) != docs || !s.replica.StillHas(open) {
			t.Errorf("an open query got %d hits and the error %v, want %d", len(hits), err, docs)
		}
		open.Close()
		knn := Query{Text: "*=>[KNN 5000 @v $p]", Params: map[string][]byte{"p": []byte("0000")}, Limit: -1}
		for _, restart := range []func(){s.crash, s.restart} {
			restart()
			s.wantTotal("i", "@title:old", docs)
			for _, q := range []Query{{Text: "new"}, {Text: "@weight:[0 9]"}, {Text: "-@body:new"}, {Text: "new", InFields: []string{"body"}}, {Text: "*", SortBy: "weight"}, knn} {
				s.wantWait("i", q)
			}
			s.must(s.checkpoint())
		}
		if info, err := s.replica.Info("i", nil); err != nil || info.Built == 1 || info.Docs != docs {
			t.Errorf("got %+v and the error %v, want an incomplete index of %d documents", info, err, docs)
		}
		s.diskFull.Store(false)
		s.wantTotal("i", "@weight:[0 9] @body:new", 10)
		s.wantTotal("i", "new", docs)
		if hits, _, err := s.search("i", knn, nil); len(hits) != docs {
			t.Errorf("got %d neighbors and the error %v, want %d", len(hits), err, docs)
		}
		s.wantRebuilds(0)
	})
}

// downgrade turns the files of a closed shard's first index into those of format 1, which lacks the postings of a segment.
func (s *shard) downgrade(word string) {
	db, err := pebble.Open(searchDir, &pebble.Options{FS: s.disk, Merger: vector.Merger, Logger: silentLogger{pebble.DefaultLogger}})
	s.must(err)
	key := []byte("\x00\x00\x00\x00P\x00\x00\x00\x00")
	value, closer, err := db.Get(key)
	s.must(err)
	progress := append([]byte{1}, value[1:]...)
	s.must(errors.Join(closer.Close(), db.Set(key, progress, nil),
		db.DeleteRange([]byte("\x00\x00\x00\x01w"+word+"\x00"), []byte("\x00\x00\x00\x01w"+word+"\x01"), nil)))
	s.must(errors.Join(db.Flush(), db.Close()))
}

type silentLogger struct{ pebble.Logger }

func (silentLogger) Infof(string, ...any) {}

func TestIndexOfEarlierFormatIsUpgradedInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, 1)
		s.create("i SCHEMA t TEXT")
		s.do("HSET", "doc", "t", "high “tide”")
		s.must(s.checkpoint())
		s.close()
		s.downgrade("tide")
		s.diskFull.Store(true)
		s.open(s.disk)
		for range 2 {
			s.wantTotal("i", `"high “tide”"`, 1)
			s.wantTotal("i", "tide", 0)
			s.wantWait("i", Query{Text: "@t:*"})
			s.restart()
		}
		s.diskFull.Store(false)
		s.wantTotal("i", "@t:*", 1)
		s.wantTotal("i", "tide", 1)
		s.wantRebuilds(0)
	})
}

// TestMigratedSlotsAreIndexedBeforeTheHandover changes large and small documents during a migration, and imports one record
// at a time, so that the target's indexer meets incomplete collections.
func TestMigratedSlotsAreIndexedBeforeTheHandover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const docs = 40
		from, to := newShard(t, 1), newShard(t, 2)
		all := []keyspace.SlotRange{{From: 0, To: keyspace.SlotCount - 1}}
		step := func(s *shard, name string) { s.apply(0, command.SlotsArgs(name, 1, 1, all)) }
		to.apply(0, command.SlotsArgs(command.SlotsDisown, 0, 0, all))
		from.create("i SCHEMA t TEXT")
		write := func(i int, word string) {
			words := []string{"HSET", fmt.Sprint(i), "t", word}
			for range i % 2 * 60 {
				words = append(words, fmt.Sprint(from.random.Uint64()), strings.Repeat("x", 300))
			}
			from.do(words...)
		}
		for i := range docs {
			write(i, "first")
		}
		step(to, command.SlotsBeginImport)
		export := from.engine.SlotExportIn(keyspace.AllDatabases(), all)
		defer export.Close()
		head := keyspace.ImportHead{Migration: 1, Attempt: 1, Seed: from.engine.Keys().Seed()}
		send := func(parts [][]byte, err error) bool {
			from.must(err)
			for _, part := range parts {
				head.Entry++
				to.apply(0, command.ImportArgs(head, part))
				synctest.Wait()
			}
			return len(parts) > 0
		}
		for more := true; more; {
			parts, notDone, err := export.Next(1)
			more = notDone
			send(parts, err)
		}
		step(to, command.SlotsState)
		for to.replica.ScansSlots() {
			time.Sleep(time.Millisecond)
		}
		to.wantTotal("i", "*", 0)
		from.wantTotal("i", "first", docs)

		from.diskFull.Store(true) // no scan runs from here on
		to.diskFull.Store(true)
		for i := range 10 {
			write(i, "second")
			send(export.Changes(3, 1))
		}
		from.do("DEL", "10", "11")
		step(from, command.SlotsFreeze)
		for send(export.Changes(3, 1)) {
		}
		step(to, command.SlotsSeal)
		step(to, command.SlotsOwn)
		step(from, command.SlotsDisown)
		for range 2 {
			to.wantTotal("i", "first", docs-12)
			to.wantTotal("i", "second", 10)
			from.wantTotal("i", "*", 0)
			to.restart()
			from.restart()
		}
		from.diskFull.Store(false)
		time.Sleep(time.Minute)
		if got := from.replica.store.Load().Indexes()[0].Docs; got != 0 {
			t.Errorf("the source's index keeps %d documents", got)
		}
		to.wantRebuilds(0)
	})
}
