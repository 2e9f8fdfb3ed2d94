package client

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// upperLoader returns each id in upper case, except that "none" does not exist.
func upperLoader(_ context.Context, ids []string) (map[string]string, error) {
	all := map[string]string{}
	for _, id := range ids {
		if id != "none" {
			all[id] = strings.ToUpper(id)
		}
	}
	return all, nil
}

func TestGetManyLoadsMissesInOneCall(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		cache := NewCache[string](connect(t, s), prefix, Keep{None: time.Hour, Near: 10})
		equal(t, "A")(cache.Get(ctx, "a", constLoader("A")))
		var requested [][]string
		load := func(ctx context.Context, ids []string) (map[string]string, error) {
			requested = append(requested, ids)
			return upperLoader(ctx, ids)
		}
		for range 2 {
			got, err := cache.GetMany(ctx, []string{"b", "a", "none", "c", "b"}, load)
			if want := map[string]string{"a": "A", "b": "B", "c": "C"}; err != nil || !maps.Equal(got, want) {
				t.Errorf("got %v, %v, want %v", got, err, want)
			}
		}
		if len(requested) != 1 || !slices.Equal(requested[0], []string{"b", "c", "none"}) {
			t.Errorf("the loader was called with %v, want one call with b, c and none", requested)
		}
		equal(t, "C")(cache.Get(ctx, "c", failLoader[string](t)))
	})
}

// Callers with overlapping ids wait for each other's leases, so each value is loaded once.
func TestGetManySharesOverlappingLoads(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		ids := strings.Split("abcdefghijklmnopqrstuvwxyz", "")
		var loads atomic.Int64
		var all sync.WaitGroup
		for i := range 8 {
			cache := NewCache[string](connect(t, s), prefix, Keep{Load: time.Hour})
			all.Go(func() {
				got, err := cache.GetMany(t.Context(), ids[i:i+18], func(ctx context.Context, ids []string) (map[string]string, error) {
					loads.Add(int64(len(ids)))
					return upperLoader(ctx, ids)
				})
				if want, _ := upperLoader(t.Context(), ids[i:i+18]); err != nil || !maps.Equal(got, want) {
					t.Errorf("got %v, %v, want %v", got, err, want)
				}
			})
		}
		all.Wait()
		if n := loads.Load(); n != 25 {
			t.Errorf("%d values were loaded, want 25", n)
		}
	})
}

func TestGetManyReturnsCachedValuesIfLoaderFails(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		cache := NewCache[string](connect(t, s), prefix, Keep{Load: time.Hour})
		equal(t, "A")(cache.Get(ctx, "a", constLoader("A")))
		eventually(t, "the value is stored", func() bool { return s.ask(t, "EXISTS", prefix+"a") == int64(1) })
		failure := errors.New("no database")
		got, err := cache.GetMany(ctx, []string{"a", "b"}, func(context.Context, []string) (map[string]string, error) { panic(failure) })
		wantErrorIs(t, err, failure)
		if !maps.Equal(got, map[string]string{"a": "A"}) {
			t.Errorf("got %v, want only the cached value of a", got)
		}
		equal(t, "B")(cache.Get(ctx, "b", constLoader("B")))
	})
}

func TestGetManyWithoutServer(t *testing.T) {
	onDedicatedServers(t, func(t *testing.T, s *server) {
		cache := NewCache[string](connect(t, s), "", Keep{})
		s.kill()
		got, err := cache.GetMany(t.Context(), []string{"a", "none"}, upperLoader)
		if err != nil || !maps.Equal(got, map[string]string{"a": "A"}) {
			t.Errorf("got %v, %v, want only a", got, err)
		}
	})
}

// This test needs Larder, because other servers do not keep stale values.
func TestGetManyReloadsStaleValuesInBackground(t *testing.T) {
	onLarder(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		cache := NewCache[string](connect(t, s), prefix, Keep{Stale: time.Hour})
		equal(t, "old")(cache.Get(ctx, "a", constLoader("old")))
		eventually(t, "the value is stored", func() bool { return s.ask(t, "EXISTS", prefix+"a") == int64(1) })
		mustInvalidate(t, cache.Expire, "a")
		got, err := cache.GetMany(ctx, []string{"a", "b"}, upperLoader)
		if err != nil || !maps.Equal(got, map[string]string{"a": "old", "b": "B"}) {
			t.Errorf("got %v, %v, want the stale a and the loaded b", got, err)
		}
		eventually(t, "the new value is stored", func() bool { return s.ask(t, "GET", prefix+"a") == "A" })
	})
}
