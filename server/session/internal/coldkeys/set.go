// Package coldkeys loads the cold keys of many reads together.
//
// Each event loop has one Set per shard. A read collects its keys into it, and then either blocks its client (Await) or joins a
// batch (Share). At the end of the iteration, or when the set is large, the keyspace's workers load all keys in one Fetch.
//
// After a peak, the disk must not work for clients that have left. A client that closes its connection cannot be told from one that
// half-closes it and still reads, so Client gives up such a client's reads after a timeout.
//
// Invariants:
//
//   - A fetch has no effect that a command can observe, so collecting needs no permission or leadership check.
//   - A fetch is dropped once all its reads have left it.
//   - A blocked client never shares a fetch with more than keyspace.SmallFetch keys of batched reads, or of another client's later
//     commands. Those are loaded with the priority of bulk reads.
//   - Once a read has been refused, all later writes of its client are too. A DEL must not remove the value that its GET has failed
//     to deliver.
package coldkeys

import (
	"sync/atomic"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/invariants"
)

const (
	// maxCommandWindows limits the cold keys of one command, as a multiple of the keyspace's fetch window.
	maxCommandWindows = 4
	// earlyFetchKeys is the size at which a set is fetched before the end of the event loop iteration.
	earlyFetchKeys = 64
)

// Store loads keys. *keyspace.Keyspace implements it.
type Store interface {
	FetchWindow() int
	StartFetch(set *keyspace.ColdSet, done func(err error))
	StartFetchWith(set *keyspace.ColdSet, o keyspace.FetchOptions, done func(err error))
}

// Fetch is the loading of the keys of a Set. Any goroutine may use it.
type Fetch struct {
	done    chan struct{}
	readers atomic.Int32 // the reads that have not left; never negative
}

// Done returns a channel that is closed when the fetch has ended, even if it has failed. The reads report errors.
func (f *Fetch) Done() <-chan struct{} { return f.done }

// Leave records that a read no longer waits for the fetch.
func (f *Fetch) Leave() {
	left := f.readers.Add(-1)
	invariants.Check(left >= 0, "a read leaves a fetch twice")
}

// Set holds the keys of a shard's next fetch. W is the wait of a blocked client. Only one goroutine may use a Set.
type Set[W any] struct {
	store  Store
	resume func(waiters []W, unreadable int)

	keys        keyspace.ColdSet
	collectFrom int    // index of the first key of the latest Collect
	waiterFrom  int    // index of the first key of the last waiter
	batchedKeys int    // number of keys that Share has kept
	waiters     []W    // empty if batchedKeys exceeds keyspace.SmallFetch
	fetch       *Fetch // nil while no read waits for the keys
}

// NewSet returns an empty set. resume is called on any goroutine when a fetch with waiters has ended. unreadable is the number of
// its keys if it has failed, and otherwise 0.
func NewSet[W any](store Store, resume func(waiters []W, unreadable int)) Set[W] {
	return Set[W]{store: store, resume: resume}
}

// Collect returns the set to which the caller appends the keys of one command. They are fetched unless Drop follows.
func (s *Set[W]) Collect() *keyspace.ColdSet {
	s.collectFrom = s.keys.Len()
	return &s.keys
}

// Collected returns the number of keys since Collect.
func (s *Set[W]) Collected() int { return s.keys.Len() - s.collectFrom }

// MaxKeys returns the number of keys for which one command may wait.
func (s *Set[W]) MaxKeys() int { return maxCommandWindows * s.store.FetchWindow() }

// Drop removes the keys since Collect, except for the first keep.
func (s *Set[W]) Drop(keep int) { s.keys.Truncate(s.collectFrom + min(keep, s.Collected())) }

// Await makes a client wait for the keys since Collect.
func (s *Set[W]) Await(w W) *Fetch {
	invariants.Check(s.Collected() > 0, "a client waits for no keys")
	if s.isBulk() {
		s.startEarlier()
	}
	s.waiterFrom, s.waiters = s.collectFrom, append(s.waiters, w)
	return s.join()
}

// Share returns the fetch of the keys since Collect, for a read that joins a batch.
func (s *Set[W]) Share() *Fetch {
	n := s.Collected()
	if len(s.waiters) > 0 && s.batchedKeys+n > keyspace.SmallFetch {
		s.startEarlier()
	}
	s.batchedKeys += n
	return s.join()
}

// EndLookAhead is called when the last waiter, whose fetch is f, has collected the keys of its later commands. If they are many, it
// gets a fetch of its own. EndLookAhead returns its fetch.
func (s *Set[W]) EndLookAhead(f *Fetch) *Fetch {
	if f != s.fetch {
		return f
	}
	if s.keys.Len()-s.waiterFrom <= keyspace.SmallFetch {
		if s.keys.Len() >= earlyFetchKeys {
			s.Start()
		}
		return f
	}
	last := len(s.waiters) - 1
	own := Set[W]{store: s.store, resume: s.resume, keys: s.keys.Cut(s.waiterFrom), waiters: []W{s.waiters[last]}}
	s.waiters, s.collectFrom = s.waiters[:last], s.waiterFrom
	if f.Leave(); f.readers.Load() == 0 {
		s.fetch = nil
	}
	f = own.join()
	own.start(true)
	return f
}

// Start starts loading the keys, and empties the set.
func (s *Set[W]) Start() {
	if s.fetch != nil || s.keys.Len() > 0 {
		s.start(s.isBulk())
	}
}

// Close empties the set without loading its keys, and returns its waiters.
func (s *Set[W]) Close() []W {
	waiters := s.waiters
	if s.fetch != nil {
		close(s.fetch.done)
	}
	*s = NewSet(s.store, s.resume)
	return waiters
}

func (s *Set[W]) isBulk() bool { return s.batchedKeys > keyspace.SmallFetch }

func (s *Set[W]) join() *Fetch {
	if s.fetch == nil {
		s.fetch = &Fetch{done: make(chan struct{})}
	}
	s.fetch.readers.Add(1)
	return s.fetch
}

// startEarlier is Start for the keys before Collect.
func (s *Set[W]) startEarlier() {
	latest := s.keys.Cut(s.collectFrom)
	s.Start()
	s.keys = latest
}

func (s *Set[W]) start(bulk bool) {
	f, waiters, n, resume := s.fetch, s.waiters, s.keys.Len(), s.resume
	if f == nil {
		s.store.StartFetch(&s.keys, nil)
	} else {
		o := keyspace.FetchOptions{Bulk: bulk, Abandoned: func() bool { return f.readers.Load() == 0 }}
		s.store.StartFetchWith(&s.keys, o, func(err error) {
			close(f.done)
			switch {
			case len(waiters) == 0:
			case err != nil:
				resume(waiters, n)
			default:
				resume(waiters, 0)
			}
		})
	}
	*s = NewSet(s.store, s.resume)
}
