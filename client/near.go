package client

import (
	"hash/maphash"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/maypok86/otter/v2"
)

// nearCache holds values in this process, by ID, until the server invalidates them.
type nearCache[T any] struct {
	values *otter.Cache[string, nearValue[T]]
	seed   maphash.Seed
	// versions counts invalidations per hash bucket. A reply that was in flight during an invalidation is not cached.
	versions [1024]atomic.Uint64
}

type nearValue[T any] struct {
	value T
	size  int // length of the encoded value
	life  time.Duration
	tags  []*tagState
}

// nearOverhead is the estimated memory of an entry in bytes, besides its key and value.
const nearOverhead = 128

// newNearCache returns a cache for size values or, if bytes is positive, for that many bytes.
func newNearCache[T any](size, bytes int) *nearCache[T] {
	o := &otter.Options[string, nearValue[T]]{
		MaximumSize: size,
		ExpiryCalculator: otter.ExpiryWritingFunc(func(entry otter.Entry[string, nearValue[T]]) time.Duration {
			return entry.Value.life
		}),
	}
	if bytes > 0 {
		o.MaximumSize, o.MaximumWeight = 0, uint64(bytes)
		o.Weigher = func(id string, v nearValue[T]) uint32 { return uint32(min(len(id)+v.size+nearOverhead, math.MaxInt32)) }
	}
	return &nearCache[T]{seed: maphash.MakeSeed(), values: otter.Must(o)}
}

// get returns the value for id, unless one of its tags has changed.
func (n *nearCache[T]) get(id string) (T, bool) {
	v, ok := n.values.GetIfPresent(id)
	for _, tag := range v.tags {
		if tag.changed.Load() {
			n.drop(id)
			return nearValue[T]{}.value, false
		}
	}
	return v.value, ok
}

// version returns the invalidation counter for id.
func (n *nearCache[T]) version(id string) *atomic.Uint64 {
	return &n.versions[maphash.String(n.seed, id)%uint64(len(n.versions))]
}

// put caches a value, unless id has been invalidated since its version was count.
func (n *nearCache[T]) put(id string, count uint64, value nearValue[T]) {
	n.values.Set(id, value)
	if n.version(id).Load() != count { // drop increments first, so either drop or put removes the value
		n.values.Invalidate(id)
	}
}

// drop invalidates id.
func (n *nearCache[T]) drop(id string) {
	n.version(id).Add(1)
	n.values.Invalidate(id)
}

func (n *nearCache[T]) dropAll() {
	for i := range n.versions {
		n.versions[i].Add(1)
	}
	n.values.InvalidateAll()
}

// invalidationHub passes the server's invalidation messages to listeners. An empty list of keys invalidates everything.
type invalidationHub struct {
	listeners atomic.Pointer[[]func(keys []string)]
}

func (c *invalidationHub) listen(listener func(keys []string)) {
	for {
		before := c.listeners.Load()
		var all []func([]string)
		if before != nil {
			all = slices.Clone(*before)
		}
		all = append(all, listener)
		if c.listeners.CompareAndSwap(before, &all) {
			return
		}
	}
}

func (c *invalidationHub) notify(keys []string) {
	if all := c.listeners.Load(); all != nil {
		for _, listener := range *all {
			listener(keys)
		}
	}
}
