package waiting

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/heapsize"
)

const manyKeys = 20_000

func keyName(i int) string { return fmt.Sprintf("user:profile:%08d", i) }

func TestLeaseMemoryMatchesTheHeap(t *testing.T) {
	x := newLeaseTest(t)
	x.ask("first", "a", time.Hour) // allocates the filter
	heapsize.Check(t, func() int64 { return x.Table().Bytes }, func() {
		for i := range manyKeys {
			x.ask(keyName(i), "b", time.Hour)
		}
	})
	x.EndOwner("b")
	x.EndOwner("a")
	if bytes := x.Table().Bytes; bytes != 0 || x.Any() {
		t.Errorf("%d bytes of %d leases remain", bytes, x.Building())
	}
}

func TestLeasesAreShedAtTheirLimit(t *testing.T) {
	t.Parallel()
	const limit = 100 * buildBytes
	x := newLeaseTest(t)
	filling := x.fill("filling", x.ask("filling", "a", time.Hour))
	oldest := x.ask("oldest", "a", time.Hour)
	x.Table().SetLimit(limit)
	for i := range 2000 {
		if x.ask(keyName(i), "a", time.Hour) == 0 {
			t.Fatalf("lease %d was not granted", i)
		}
	}
	if bytes := x.Table().Bytes; bytes > limit+2*buildBytes || bytes < limit/2 {
		t.Errorf("the leases take %d bytes, want about %d", bytes, limit)
	}
	if x.fill("oldest", oldest); x.Refused.Load() != 1 {
		t.Error("the fill of a shed lease was accepted")
	}
	x.Table().SetLimit(1)
	if x.Building() != 1 || x.ask("filling", "b", time.Hour) != 0 {
		t.Errorf("%d leases remain, want only the one whose fill is in flight", x.Building())
	}
	x.Settled(filling)
}

type leadingGroup struct{}

func (leadingGroup) Now() int64         { return 0 }
func (leadingGroup) LeaderTerm() uint64 { return 1 }
func (leadingGroup) SetWatched(bool)    {}

func watch(r *Watches, w *Watcher, names ...string) {
	for _, name := range names {
		r.Add(w, []keyspace.Key{{Key: []byte(name)}}, make([]keyspace.KeyState, 1))
	}
}

func TestWatchMemoryMatchesTheHeap(t *testing.T) {
	r := NewWatches(context.Background(), newLeaseTest(t).keys, leadingGroup{})
	var watchers []*Watcher
	watchAll := func() {
		watchers = append(watchers, r.NewWatcher(1))
		for i := range manyKeys {
			watch(r, watchers[len(watchers)-1], keyName(i))
		}
	}
	heapsize.Check(t, func() int64 { return r.Table().Bytes }, watchAll, watchAll, watchAll, func() {
		for _, w := range watchers {
			r.Remove(w)
		}
		watchers = nil
	})
}

func TestWatchersOfOneKeyLeaveInAnyOrder(t *testing.T) {
	t.Parallel()
	r := NewWatches(context.Background(), newLeaseTest(t).keys, leadingGroup{})
	for leaving := range 3 {
		watchers := []*Watcher{r.NewWatcher(1), r.NewWatcher(1), r.NewWatcher(1)}
		for range 2 {
			for _, w := range watchers {
				watch(r, w, "a", "b", "c", "d", "k")
			}
		}
		if _, keys := r.Figures(); keys != 15 {
			t.Errorf("%d keys are watched, want 15", keys)
		}
		r.Remove(watchers[leaving])
		r.Touched(0, []byte("k"))
		for i, w := range watchers {
			if w.Dirty.Load() != (i != leaving) {
				t.Errorf("after watcher %d has left, watcher %d has Dirty=%v", leaving, i, w.Dirty.Load())
			}
			r.Remove(w)
		}
	}
	if bytes := r.Table().Bytes; bytes != 0 {
		t.Errorf("%d bytes remain", bytes)
	}
}

func TestBlockedKeyMemoryMatchesTheHeap(t *testing.T) {
	r := NewWaiters(newLeaseTest(t).keys)
	var w *Waiter
	heapsize.Check(t, func() int64 { return r.Table().Bytes }, func() {
		w = &Waiter{Reads: true, Wanted: command.Wanted{Keys: make([][]byte, manyKeys)}}
		for i := range manyKeys {
			w.Wanted.Keys[i] = []byte(keyName(i))
		}
		r.enqueue(w, make([]keyspace.Holding, manyKeys))
	}, func() {
		r.Leave(w)
		w = nil
	})
}
