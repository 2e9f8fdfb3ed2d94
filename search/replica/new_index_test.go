package replica

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/larder-db/larder/engine/command"
)

// stallIndexer blocks the indexer, and returns the function that releases it. It creates an index without documents.
func (s *shard) stallIndexer() (release func()) {
	gate := make(chan struct{})
	s.gate.Store(&gate)
	s.create("blocker PREFIX 1 none SCHEMA n NUMERIC")
	synctest.Wait()
	return func() { close(gate) }
}

// delayStore delays the next removal of the indexes' directory, which also precedes its creation.
func (s *shard) delayStore(delay time.Duration) {
	var done atomic.Bool
	s.setFault(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpStat && op.Path == searchDir && !done.Swap(true) {
			time.Sleep(delay)
		}
		return nil
	})
}

// writeDescending writes documents in the reverse order of their names, and returns the names.
func (s *shard) writeDescending(docs int) (keys []string) {
	for i := docs; i > 0; i-- {
		keys = append(keys, fmt.Sprintf("h:%04d", i))
		s.do("HSET", keys[len(keys)-1], "n", "1")
	}
	return keys
}

// Redis indexes the writes that follow FT.CREATE synchronously, so applications expect FT.INFO to count them at once.
func TestInfoCountsWritesAfterCreate(t *testing.T) {
	const docs, delay = 3 * scanKeys, maxInfoWait / 2
	for name, occupyIndexer := range map[string]func(s *shard){
		"while the last index is removed": func(s *shard) {
			s.delayStore(delay)
			s.do(command.DropIndex, "numbers")
			synctest.Wait()
		},
		"before a rebuild": func(s *shard) {
			time.AfterFunc(delay, s.stallIndexer())
			s.do("SWAPDB", "0", "1")
		},
	} {
		inBubble(t, name, func(t *testing.T) {
			s := newNumberShard(t, 0)
			s.diskFull.Store(true) // so that no scan finds the documents
			occupyIndexer(s)
			s.create("new SCHEMA n NUMERIC")
			s.writeDescending(docs)
			if info, err := s.replica.Info("new", nil); err != nil || info.Docs != docs {
				t.Fatalf("got %d documents and the error %v, want %d documents", info.Docs, err, docs)
			}
		})
	}
}

func TestSmallIndexIsCompleteAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, 1)
		keys := s.writeDescending(scanKeys / 2)
		s.delayStore(time.Second)
		s.create("numbers SCHEMA n NUMERIC")
		if info, err := s.replica.Info("numbers", nil); err != nil || info.Docs != int64(len(keys)) || info.Built != 1 {
			t.Fatalf("got %+v and the error %v, want a complete index of %d documents", info, err, len(keys))
		}
	})
}

func TestInfoReportsAStalledIndexer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newNumberShard(t, 2)
		defer s.stallIndexer()()
		s.do("HSET", "h:2", "n", "2")
		if info, err := s.replica.Info("numbers", nil); err != nil || info.Docs != 2 || !info.Lags {
			t.Fatalf("got %+v and the error %v, want the 2 earlier documents and a lag", info, err)
		}
	})
}

func TestNewIndexListsDocumentsInTheOrderOfTheirWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, 1)
		s.delayStore(time.Second)
		s.create("numbers SCHEMA n NUMERIC")
		synctest.Wait() // the indexer has taken the definition, so its scan finds the documents before they leave the queue
		want := s.writeDescending(10)
		if hits, _, err := s.search("numbers", Query{Text: "*", Limit: -1}, nil); err != nil || !slices.Equal(keysOf(hits), want) {
			t.Fatalf("got %s and the error %v, want %s", keysOf(hits), err, want)
		}
	})
}
