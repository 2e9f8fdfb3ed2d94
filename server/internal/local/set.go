package local

import (
	"cmp"
	"slices"
	"sync/atomic"

	"github.com/larder-db/larder/cluster/metadata"
)

// member is a pointer to a struct that embeds *Shard.
type member interface {
	comparable
	shard() *Shard
}

func (sh *Shard) shard() *Shard { return sh }

// Set holds a component's state for each open shard. The zero value is empty. Readers take no lock, but calls of Add and
// Remove must not overlap. The slices that it returns must not be modified.
type Set[S member] struct {
	lists atomic.Pointer[lists[S]]
}

type lists[S member] struct{ all, data []S }

func (s *Set[S]) load() lists[S] {
	if l := s.lists.Load(); l != nil {
		return *l
	}
	return lists[S]{}
}

// All returns the shards sorted by ID, followed by the meta group.
func (s *Set[S]) All() []S { return s.load().all }

// Local returns the shards sorted by ID, without the meta group.
func (s *Set[S]) Local() []S { return s.load().data }

// Each calls visit for every shard in Local, and keeps the shard open during the call. It skips shards that are closing.
func (s *Set[S]) Each(visit func(S)) { each(s.Local(), visit) }

// EachGroup is like Each, but includes the meta group.
func (s *Set[S]) EachGroup(visit func(S)) { each(s.All(), visit) }

func each[S member](list []S, visit func(S)) {
	for _, m := range list {
		if sh := m.shard(); sh.Use() {
			visit(m)
			sh.Unuse()
		}
	}
}

// Add adds a shard that has opened.
func (s *Set[S]) Add(m S) { s.store(append(slices.Clone(s.All()), m)) }

// Remove removes a shard that is about to close.
func (s *Set[S]) Remove(m S) {
	s.store(slices.DeleteFunc(slices.Clone(s.All()), func(other S) bool { return other == m }))
}

func (s *Set[S]) store(list []S) {
	var data, meta []S
	for _, m := range list {
		if m.shard().ID == metadata.MetaGroup {
			meta = append(meta, m)
		} else {
			data = append(data, m)
		}
	}
	slices.SortFunc(data, func(a, b S) int { return cmp.Compare(a.shard().ID, b.shard().ID) })
	s.lists.Store(&lists[S]{slices.Concat(data, meta), data})
}
