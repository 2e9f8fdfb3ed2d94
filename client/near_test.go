package client

import (
	"strconv"
	"testing"
	"time"
)

// A value in the near cache is served locally until a client changes it.
func TestNearCacheIsInvalidated(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		cache := NewCache[string](connect(t, s), prefix, Keep{Near: 100})
		other := NewCache[string](connect(t, s), prefix, Keep{})
		for round := range 20 {
			value := strconv.Itoa(round)
			equal(t, value)(other.Get(ctx, "k", constLoader(value)))
			eventually(t, "the value is in the near cache", func() bool {
				equal(t, value)(cache.Get(ctx, "k", constLoader(value)))
				_, ok := cache.near.get("k")
				return ok
			})
			mustInvalidate(t, other.Delete, "k")
			eventually(t, "the value is dropped", func() bool {
				_, ok := cache.near.get("k")
				return !ok
			})
		}
		for round := range 500 { // a loaded value may still be in flight to the server when it is deleted
			value := "at once after its own Delete, " + strconv.Itoa(round)
			equal(t, value)(cache.Get(ctx, "k", constLoader(value)))
			mustInvalidate(t, cache.Delete, "k")
		}
	})
}

// The near cache is dropped with the connection, because invalidations would be missed.
func TestNearCacheIsDroppedOnDisconnect(t *testing.T) {
	onDedicatedServers(t, func(t *testing.T, s *server) {
		cache := NewCache[string](connect(t, s), "", Keep{Near: 100})
		eventually(t, "the value is in the near cache", func() bool {
			equal(t, "v")(cache.Get(t.Context(), "k", constLoader("v")))
			_, ok := cache.near.get("k")
			return ok
		})
		s.kill()
		eventually(t, "the value is dropped", func() bool {
			_, ok := cache.near.get("k")
			return !ok
		})
	})
}

// A reply is not cached if its key was invalidated before the reply was processed.
func TestNearCacheRejectsInvalidatedReplies(t *testing.T) {
	for name, keys := range map[string][]string{"one key": {"k"}, "all": nil} {
		n := newNearCache[string](10, 0)
		count := n.version("k").Load()
		if len(keys) == 0 {
			n.dropAll()
		}
		for _, key := range keys {
			n.drop(key)
		}
		n.put("k", count, nearValue[string]{value: "old", size: 3, life: time.Hour})
		if _, ok := n.get("k"); ok {
			t.Errorf("%s: the old value was cached", name)
		}
		n.put("k", n.version("k").Load(), nearValue[string]{value: "new", size: 3, life: time.Hour})
		if v, _ := n.get("k"); v != "new" {
			t.Errorf("%s: got %q, want new", name, v)
		}
	}
}

// The near cache is limited by size, and does not store a value that exceeds the whole limit.
func TestNearBytes(t *testing.T) {
	n := newNearCache[string](0, 100*(1000+nearOverhead))
	defer n.values.StopAllGoroutines()
	for i := range 500 {
		n.put(strconv.Itoa(i), 0, nearValue[string]{value: "value", size: 1000, life: time.Hour})
	}
	n.values.CleanUp()
	if kept := n.values.EstimatedSize(); kept < 50 || kept > 100 {
		t.Errorf("%d values of 1000 bytes are cached, want 50 to 100", kept)
	}
	n.put("large", 0, nearValue[string]{value: "value", size: 1 << 20, life: time.Hour})
	n.values.CleanUp()
	if _, ok := n.get("large"); ok {
		t.Error("a value larger than the whole cache was stored")
	}
}
