package replica

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/test/crashtest"
	"github.com/larder-db/larder/internal/test/long"
)

func (s *shard) createAll() {
	for _, x := range modelIndexes {
		s.create(x.definition())
	}
}

// checkAll compares each index that exists with a scan of the data.
func (s *shard) checkAll(queries int) {
	s.t.Helper()
	for _, x := range modelIndexes {
		if findDefinition(s.engine.Keys().Indexes(), x.name) != nil {
			s.checkQueries(x, queries)
		} else if _, _, err := s.search(x.name, Query{Text: "*"}, nil); err != ErrNoIndex {
			s.t.Fatalf("index %s: got the error %v, want %v", x.name, err, ErrNoIndex)
		}
	}
}

// changeDefinitions drops, creates or empties indexes.
func (w workload) changeDefinitions() {
	x := pick(w.random, modelIndexes...)
	switch w.random.IntN(8) {
	case 0:
		w.do("FLUSHDB")
		w.populate()
	case 1:
		w.do("SWAPDB", "0", "1")
		w.write(5)
		if w.random.IntN(4) > 0 {
			w.do("SWAPDB", "1", "0")
		}
	case 2:
		w.do(command.DropIndex, x.name)
		return
	case 3, 4:
		w.do(command.DropIndex, x.name)
		w.write(w.random.IntN(5))
	}
	w.createAll()
}

// startFlush flushes the indexes in the background, as the indexer does after some real time.
func (s *shard) startFlush() {
	synctest.Wait()
	if store := s.replica.store.Load(); store != nil {
		s.must(store.StartFlush())
	}
}

// disturb does something that must not affect the results of queries.
func (w workload) disturb() {
	switch w.random.IntN(9) {
	case 0, 1:
		w.must(w.checkpoint())
	case 2:
		w.evictFromMemory()
	case 3:
		w.reload()
	case 4:
		w.startFlush()
	case 5, 6:
		w.changeDefinitions()
	case 7:
		w.clock += 100
	case 8:
		if w.random.IntN(2) == 0 {
			w.restart()
			return
		}
		for range 20 {
			w.appendEntry(w.next())
		}
		w.install()
	}
}

// crashDuring restarts the shard from the state of its disk at a random file operation of work.
func (w workload) crashDuring(work func()) {
	var image atomic.Pointer[vfs.MemFS]
	var left atomic.Int32
	left.Store(1 + w.random.Int32N(60))
	kept, seed := pick(w.random, crashtest.Kept...), w.random.Uint64()
	w.setFault(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && left.Add(-1) == 0 {
			image.Store(w.crashImage(kept, seed))
		}
		return nil
	})
	work()
	image.CompareAndSwap(nil, w.crashImage(kept, seed))
	w.close()
	w.setFault(nil)
	if w.random.IntN(4) == 0 { // the log was not synced either
		e := w.openEngine(crashtest.Left(image.Load(), 100, 0, 0), 1)
		w.log = w.log[:max(int(e.AppliedIndex()), len(w.log)-w.random.IntN(60))]
		w.must(e.Close())
	}
	w.open(image.Load())
}

func TestQueriesAgreeWithScan(t *testing.T) {
	for seed := range long.Or[uint64](30/long.RaceFactor, 2) {
		inBubble(t, fmt.Sprint("seed=", seed), func(t *testing.T) {
			w := workload{newShard(t, seed), 30}
			w.populate()
			w.createAll()
			for range long.Shrink(long.Or(25, 8), 3) {
				work := func() {
					for range 3 {
						w.write(w.random.IntN(30))
						w.disturb()
					}
					w.write(w.random.IntN(10))
				}
				if w.random.IntN(2) == 0 {
					w.crashDuring(work)
				} else {
					work()
				}
				w.checkAll(12)
			}
		})
	}
}

// Large indexes have several chunks per set and several windows per query, and their queries choose between scanning and
// seeking.
func TestQueriesAgreeWithScanOfManyDocuments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := workload{newShard(t, 1), long.Or(9000/long.RaceFactor, 400)}
		hashes, json := modelIndexes[0], modelIndexes[1]
		w.create(hashes.definition())
		w.populate()
		for range long.Or(2, 1) {
			w.crashDuring(func() {
				w.create(json.definition())
				w.write(w.keysPerPrefix / 2)
				w.evictFromMemory()
				w.write(w.keysPerPrefix / 4)
			})
			w.create(json.definition())
			w.checkQueries(hashes, long.Or(150, 50))
			w.checkQueries(json, long.Or(80, 15))
		}
	})
}

// TestCrashAtEveryFileOperation crashes during indexing, a scan, flushes, checkpoints and a shutdown.
func TestCrashAtEveryFileOperation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := workload{newShard(t, 2), 10}
		var images []*vfs.MemFS
		operations, stride := 0, long.Shrink(long.Or(long.RaceFactor, 12), 41)
		w.setFault(func(op errorfs.Op) error {
			w.linkMu.Lock()
			defer w.linkMu.Unlock()
			if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
				for i := range long.Or(3, 1) {
					if operations++; operations%stride == 0 {
						images = append(images, crashtest.Left(w.disk, crashtest.Kept[len(images)%len(crashtest.Kept)], uint64(operations), uint64(i)))
					}
				}
			}
			return nil
		})
		w.populate()
		for _, x := range modelIndexes {
			w.create(x.definition())
			w.must(w.checkpoint())
			w.write(15)
			w.startFlush()
			w.write(15)
		}
		w.close()
		w.setFault(nil)
		for _, image := range images {
			w.open(image)
			w.checkAll(2)
			w.wantRebuilds(0)
			w.close()
		}
	})
}

// Random queries rarely test the edges of the plans for few candidates, and of sorting by a walk over the postings.
func TestShortcutsAgreeWithScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, x := newShard(t, 8), modelIndexes[0]
		s.create(x.definition())
		for i := range 200 {
			s.do("HSET", fmt.Sprint("h:", i), "price", fmt.Sprint(i%4), textFields[i%2], "cat")
		}
		docs := s.scan(x, 0)
		o := &oracle{shard: s, index: x, stored: docs, live: docs}
		few := Query{HasInKeys: true, InKeys: []string{"h:0", "h:1", "h:2", "h:3"}, Limit: -1}
		for text, want := range map[string]int{"@price:[(0 (3]": 2, "@price:[0 3]": 4, "@body:cat": 2} {
			few.Text = text
			if _, total, err := s.search(x.name, few, nil); total != want || err != nil {
				t.Errorf("%s: got %d documents and the error %v, want %d", text, total, err, want)
			}
		}
		for _, descending := range []bool{false, true} {
			s.must(o.check(&testCase{Query: Query{Text: "*", Ranked: true, SortBy: "price", Descending: descending, Limit: 5}, filter: matchAll, k: -1}))
		}
	})
}
