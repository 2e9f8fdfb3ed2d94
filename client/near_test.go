package client

import (
	"strconv"
	"testing"
	"time"
)

// TestNearValuesFollowTheServers: what this process keeps is not asked for again, until somebody changes it.
func TestNearValuesFollowTheServers(t *testing.T) {
	onEach(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		cache := NewCache[string](connect(t, s), prefix, Keep{Near: 100})
		other := NewCache[string](connect(t, s), prefix, Keep{})
		for round := range 20 {
			value := strconv.Itoa(round)
			equal(t, value)(other.Get(ctx, "k", gives(value)))
			eventually(t, "the value is kept near", func() bool {
				equal(t, value)(cache.Get(ctx, "k", gives(value)))
				_, ok := cache.near.get("k")
				return ok
			})
			invalidates(t, other.Delete, "k")
			eventually(t, "the value is dropped", func() bool {
				_, ok := cache.near.get("k")
				return !ok
			})
		}
		for round := range 500 { // what is built may be on its way to the server yet when it is deleted
			value := "at once after its own Delete, " + strconv.Itoa(round)
			equal(t, value)(cache.Get(ctx, "k", gives(value)))
			invalidates(t, cache.Delete, "k")
		}
	})
}

// TestNearValuesEndWithTheConnection: nobody would say that they have changed.
func TestNearValuesEndWithTheConnection(t *testing.T) {
	onOwn(t, func(t *testing.T, s *server) {
		cache := NewCache[string](connect(t, s), "", Keep{Near: 100})
		eventually(t, "the value is kept near", func() bool {
			equal(t, "v")(cache.Get(t.Context(), "k", gives("v")))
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

// TestAnswersThatWereOnTheirWayAreNotKeptNear: the server has said that the key has changed before the answer was looked at.
func TestAnswersThatWereOnTheirWayAreNotKeptNear(t *testing.T) {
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
			t.Errorf("%s: the old value is kept", name)
		}
		n.put("k", n.version("k").Load(), nearValue[string]{value: "new", size: 3, life: time.Hour})
		if v, _ := n.get("k"); v != "new" {
			t.Errorf("%s: got %q", name, v)
		}
	}
}

// TestNearBytes: values are bounded by their size, and one that is larger by itself is not kept.
func TestNearBytes(t *testing.T) {
	n := newNearCache[string](0, 100*(1000+nearOverhead))
	defer n.values.StopAllGoroutines()
	for i := range 500 {
		n.put(strconv.Itoa(i), 0, nearValue[string]{value: "value", size: 1000, life: time.Hour})
	}
	n.values.CleanUp()
	if kept := n.values.EstimatedSize(); kept < 50 || kept > 100 {
		t.Errorf("%d values of 1000 bytes are kept in room for 100", kept)
	}
	n.put("large", 0, nearValue[string]{value: "value", size: 1 << 20, life: time.Hour})
	n.values.CleanUp()
	if _, ok := n.get("large"); ok {
		t.Error("a value is kept that is larger than all the room")
	}
}
