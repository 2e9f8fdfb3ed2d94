package store

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// newHurriedStore returns a store with a shared dictionary, whose keys have the values of theme 1 at index 2 without it.
func newHurriedStore(t *testing.T, fs vfs.FS, keys int) *Store {
	t.Helper()
	s := newSharingStore(t, sharingOptions(fs), keys)
	s.SetThrottled(true)
	setValues(t, s, 2, keys, themed(1))
	s.SetThrottled(false)
	// Rewritten files would take the dictionary with them.
	setValues(t, s, 3, keys+100, between(keys, keys+100, themed(1)))
	collectAll(t, s)
	if m := s.Metrics(); m.RecompressibleBytes < m.ValueBytes/2 {
		t.Fatalf("%d of %d bytes are recompressible", m.RecompressibleBytes, m.ValueBytes)
	}
	return s
}

// between restricts a function for setValues to a range of keys.
func between(from, to int, value func(i int, index uint64) []byte) func(i int, index uint64) []byte {
	return func(i int, index uint64) []byte {
		if i < from || i >= to {
			return nil
		}
		return value(i, index)
	}
}

func TestRewritingBesideAViewIsBounded(t *testing.T) {
	const keys = 2000
	for name, c := range map[string]struct {
		rewrite func(*Store, context.Context) error
		want    error
	}{
		"Recompress": {(*Store).Recompress, nil},
		"Reclaim":    {(*Store).Reclaim, nil},
		"Erase":      {func(s *Store, ctx context.Context) error { return s.Erase(ctx, time.Minute) }, ErrViewKeepsData},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newHurriedStore(t, vfs.NewMem(), keys)
			defer closeStore(t, s)
			setValues(t, s, 4, keys, func(i int, _ uint64) []byte { // garbage in all files, too little for the collector
				if i%8 != 0 {
					return nil
				}
				return []byte("inline")
			})
			s.AllowCompactions()
			synctest.Wait()
			v, err := s.View()
			if err != nil {
				t.Fatal(err)
			}
			if err := c.rewrite(s, t.Context()); !errors.Is(err, c.want) {
				t.Errorf("%s returned %v, want %v", name, err, c.want)
			}
			if m := s.Metrics(); m.ObsoleteBytes > m.ValueBytes/2 || m.RecompressibleBytes != 0 {
				t.Errorf("%s: %d obsolete bytes beside %d, of which %d are recompressible", name, m.ObsoleteBytes, m.ValueBytes, m.RecompressibleBytes)
			}
			if err := errors.Join(v.Close(), s.Erase(t.Context(), time.Minute)); err != nil {
				t.Errorf("after %s, without the view: %v", name, err)
			}
		})
	}
}

// Cold values keep their size, and their dictionary, after other values have replaced the current one.
func TestPassesDoNotEnlargeValues(t *testing.T) {
	const keys = 1000
	for name, c := range map[string]struct {
		cold    func(i int, index uint64) []byte
		private bool
	}{
		"private": {similarValue, true},
		"shared":  {themed(1), false},
	} {
		s := openWith(t, sharingOptions(vfs.NewMem()))
		if c.private {
			s.dictionaries.untilTraining.Store(1 << 40)
		}
		setValues(t, s, 1, keys, c.cold)
		if err := s.Recompress(t.Context()); err != nil {
			t.Fatal(err)
		}
		s.dictionaries.untilTraining.Store(0)
		setValues(t, s, 2, 2*keys, between(keys, 2*keys, themed(2)))
		before, current, ids := s.Metrics().ValueBytes, s.dictionaries.current.Load(), dictionaryIDs(sharedFiles(s))
		check := func(what string) {
			t.Helper()
			got := dictionaryIDs(sharedFiles(s))
			isNew := func(id uint64) bool { return !slices.Contains(ids, id) }
			if after := s.Metrics().ValueBytes; after > before+before/32 || s.dictionaries.current.Load() != current || slices.ContainsFunc(got, isNew) {
				t.Errorf("%s: %s has turned %d bytes with the dictionaries %x into %d with %x", name, what, before, ids, after, got)
			}
			checkVersion(t, s, keys, c.cold, 1)
		}
		s.dictionaries.untilTraining.Store(0)
		if err := s.Recompress(t.Context()); err != nil || s.Metrics().RecompressibleBytes > s.minSharedBytes() {
			t.Errorf("%s: %d bytes are still recompressible; error: %v", name, s.Metrics().RecompressibleBytes, err)
		}
		check("recompression")
		for files := slices.Clone(s.values.current.Load().files); len(files) > 0; {
			if _, err := s.runPassLocked(files); err != nil {
				t.Fatal(err)
			}
			files = slices.DeleteFunc(files, func(f *valueFile) bool { return s.values.current.Load().find(f.number) == nil })
		}
		check("collection")
		closeStore(t, s)
	}
}

func TestCheckpointsCommitDuringALargeRewrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys = 3000
		var armed atomic.Bool
		paused, resume := make(chan struct{}), make(chan struct{})
		s := newHurriedStore(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpCreate && strings.HasSuffix(op.Path, valueFileExtension) && armed.CompareAndSwap(true, false) {
				close(paused)
				<-resume
			}
			return nil
		})), keys)
		defer closeStore(t, s)
		if size := s.passSize(s.Metrics().ValueBytes); size < s.minUnlockedPass() {
			t.Fatalf("a pass has only %d bytes", size)
		}
		armed.Store(true)
		done := make(chan error)
		go func() { done <- s.Recompress(t.Context()) }()
		<-paused
		setValues(t, s, 4, 10, themed(1)) // deadlocks if the pass has the commit lock
		close(resume)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		checkValues(t, s, keys, func(i int) []byte {
			if i < 10 {
				return themed(1)(i, 4)
			}
			return themed(1)(i, 2)
		})
	})
}

func TestSharedDictionaryMemoryIsCounted(t *testing.T) {
	s := &Store{options: settings{ValueFileSize: DefaultValueFileSize}}
	stored, sample := appendRecordKey(nil, Position{}, []byte("key")), s.newValueSample()
	for i := 0; !sample.suffices(); i++ {
		sample.add(stored, slices.Concat(themed(uint64(i%40))(i, 1), similarValue(i, 1)))
	}
	trained, err := buildDictionary(sample.entries, sample.dictionarySize, func(int) {})
	if err != nil {
		t.Fatal(err)
	}
	e, err := newSharedEncoder(trained)
	if err != nil {
		t.Fatal(err)
	}
	_, payload, _ := e.encode(stored, themed(1)(1, 2))
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // empties the pools
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	loaded, before := make([]*sharedDictionary, 32), heap()
	for i := range loaded {
		if loaded[i], err = newSharedDictionary(slices.Clone(trained.frame)); err != nil {
			t.Fatal(err)
		}
		var readers sync.WaitGroup
		for range 16 {
			readers.Go(func() {
				for range 20 {
					if _, err := loaded[i].decodeEntry(payload, new(readBuffers)); err != nil {
						t.Error(err)
					}
				}
			})
		}
		readers.Wait()
	}
	got := (heap() - before) / int64(len(loaded))
	t.Logf("a dictionary takes %d bytes, and counts as %d", got, sharedDictionaryMemory())
	if got > sharedDictionaryMemory()*9/8 {
		t.Error("it takes more than is counted")
	}
	runtime.KeepAlive(loaded)
}
