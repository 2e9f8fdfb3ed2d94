package client

import (
	"context"
	"errors"
	"maps"
	"strings"
	"testing"
	"time"
)

// loads returns a loader that returns the value and sets the tags.
func loads(value string, tags ...string) Loader[string] {
	return func(ctx context.Context, _ string) (string, error) {
		Tag(ctx, tags...)
		return value, nil
	}
}

// DeleteTag invalidates the values with that tag in all processes, and no other values.
func TestDeletedTags(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		db, other := connect(t, s), connect(t, s)
		shop, customer, unused := prefix+"shop", prefix+"customer", prefix+"unused"
		for _, keep := range []Keep{{}, {Near: 10}} {
			cache, others := NewCache[string](db, prefix, keep), NewCache[string](other, prefix, keep)
			equal(t, "both")(cache.Get(ctx, "a", loads("both", shop, customer)))
			equal(t, "one")(cache.Get(ctx, "b", loads("one", customer)))
			equal(t, "none")(cache.Get(ctx, "c", constLoader("none")))
			for _, c := range []*Cache[string]{cache, others} {
				equal(t, "both")(c.Get(ctx, "a", failLoader[string](t)))
				equal(t, "one")(c.Get(ctx, "b", failLoader[string](t))) // the value may reach the server slightly later
				equal(t, "one")(c.Peek(ctx, "b"))
			}
			for _, tag := range []string{unused, shop} {
				if err := db.DeleteTag(ctx, tag); err != nil {
					t.Fatal(err)
				}
			}
			equal(t, "one")(cache.Get(ctx, "b", failLoader[string](t)))
			equal(t, "none")(others.Get(ctx, "c", failLoader[string](t)))
			if _, err := cache.Peek(ctx, "a"); !errors.Is(err, ErrMissing) {
				t.Errorf("Peek of a deleted value returned %v, want ErrMissing", err)
			}
			if keep.Near > 0 {
				eventually(t, "the value is gone from the other process", func() bool {
					_, err := others.Peek(ctx, "a")
					return errors.Is(err, ErrMissing)
				})
			}
			eventually(t, "the new value is stored", func() bool { // a value that is loaded right after the deletion may be loaded once more
				loaded := false
				equal(t, "new")(others.Get(ctx, "a", func(ctx context.Context, id string) (string, error) {
					loaded = true
					return loads("new", shop)(ctx, id)
				}))
				return !loaded
			})
			equal(t, "new")(cache.Get(ctx, "a", failLoader[string](t)))
			for _, id := range []string{"a", "b", "c"} {
				if err := cache.Delete(ctx, id); err != nil {
					t.Fatal(err)
				}
			}
		}
	})
}

// A value whose tag is deleted during its load is not cached, because the loader may have read old data.
func TestTagDeletedDuringTheLoad(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		db := connect(t, s)
		cache := NewCache[string](db, prefix, Keep{})
		tag := prefix + "tag"
		equal(t, "old")(cache.Get(ctx, "id", func(ctx context.Context, _ string) (string, error) {
			Tag(ctx, tag)
			time.Sleep(5 * time.Millisecond) // the server's timestamps are in milliseconds
			return "old", db.DeleteTag(ctx, tag)
		}))
		equal(t, "new")(cache.Get(ctx, "id", loads("new", tag)))
		equal(t, "new")(cache.Get(ctx, "id", failLoader[string](t)))

		before := Tagged(ctx, tag)
		time.Sleep(5 * time.Millisecond)
		if err := db.DeleteTag(ctx, tag); err != nil {
			t.Fatal(err)
		}
		if err := cache.Put(before, "put", "old"); err != nil {
			t.Fatal(err)
		}
		if _, err := cache.Peek(ctx, "put"); !errors.Is(err, ErrMissing) {
			t.Errorf("Peek of a value from before its tag's deletion returned %v, want ErrMissing", err)
		}
		if err := cache.Put(Tagged(ctx, tag), "put", "new"); err != nil {
			t.Fatal(err)
		}
		equal(t, "new")(cache.Peek(ctx, "put"))
		if err := db.DeleteTag(ctx, tag); err != nil {
			t.Fatal(err)
		}
		if _, err := cache.Peek(ctx, "put"); !errors.Is(err, ErrMissing) {
			t.Errorf("Peek of a value whose tag was deleted returned %v, want ErrMissing", err)
		}
	})
}

// A caller that starts after another process has deleted the tag does not get the result of a load that started before.
func TestTagDeletedElsewhereDuringTheLoad(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		db, other := connect(t, s), connect(t, s)
		cache := NewCache[string](db, prefix, Keep{})
		tag := prefix + "tag"
		begun, free, first := make(chan bool), make(chan bool), make(chan bool)
		go func() {
			defer close(first)
			equal(t, "old")(cache.Get(ctx, "id", func(ctx context.Context, _ string) (string, error) {
				Tag(ctx, tag)
				close(begun)
				<-free
				return "old", nil
			}))
		}()
		<-begun
		time.Sleep(5 * time.Millisecond) // the server's timestamps are in milliseconds
		if err := other.DeleteTag(ctx, tag); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(50*time.Millisecond, func() { close(free) }) // by then, the second caller usually waits for the first
		equal(t, "new")(cache.Get(ctx, "id", loads("new", tag)))
		<-first
	})
}

// GetMany stores and checks the tags of all its values.
func TestGetManyWithTags(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		db := connect(t, s)
		cache := NewCache[string](db, prefix, Keep{})
		loaded := 0
		load := func(ctx context.Context, ids []string) (map[string]string, error) {
			loaded += len(ids)
			Tag(ctx, prefix+"tag")
			return upperLoader(ctx, ids)
		}
		for range 2 {
			for range 2 {
				got, err := cache.GetMany(ctx, []string{"a", "b", "c"}, load)
				if want := map[string]string{"a": "A", "b": "B", "c": "C"}; err != nil || !maps.Equal(got, want) {
					t.Errorf("got %v, %v, want %v", got, err, want)
				}
			}
			if err := db.DeleteTag(ctx, prefix+"tag"); err != nil {
				t.Fatal(err)
			}
		}
		if loaded != 6 {
			t.Errorf("%d values were loaded, want 6", loaded)
		}
	})
}

// A value that starts like a tag header is returned unchanged.
func TestValueResemblingTagHeader(t *testing.T) {
	onSharedServer(t, 0, func(t *testing.T, s *server, prefix string) {
		cache := NewCache[string](connect(t, s), prefix, Keep{})
		for _, text := range []string{tagMagic, tagMagic + "\x01", encodeTagHeader([]tag{{"a", "1"}}) + "x", tagMagic + strings.Repeat("\xff", 20)} {
			equal(t, text)(cache.Get(t.Context(), text, constLoader(text)))
			equal(t, text)(cache.Get(t.Context(), text, failLoader[string](t)))
		}
	})
}

// After a failed DeleteTag, no older value with that tag is returned once the server is reachable again.
func TestFailedDeleteTagIsRetried(t *testing.T) {
	simulated(t, func(t *testing.T, s *fakeServer, db *DB) {
		cache := NewCache[string](db, "", Keep{})
		get := wants(t, "the value", "old")
		get(cache.Get(t.Context(), "id", loads("old", "tag")))
		s.unreachable.Store(true)
		if err := db.DeleteTag(t.Context(), "tag"); !errors.Is(err, ErrAway) {
			t.Errorf("DeleteTag on an unreachable server returned %v, want ErrAway", err)
		}
		s.unreachable.Store(false)
		time.Sleep(2 * maxBackoff)
		wants(t, "the value after the tag was deleted", "new")(cache.Get(t.Context(), "id", loads("new", "tag")))
	})
}

func FuzzSplitTagHeader(f *testing.F) {
	f.Add(encodeTagHeader([]tag{{"shop:7", "c1"}, {"a", "d2"}}) + "value")
	f.Add(tagMagic + "\x02\x01a")
	f.Fuzz(func(t *testing.T, text string) {
		tags, value, ok := splitTagHeader(text)
		if !ok || !strings.HasPrefix(text, tagMagic) {
			return
		}
		if again, same, ok := splitTagHeader(encodeTagHeader(tags) + value); !ok || same != value || len(again) != len(tags) {
			t.Errorf("%q: the tags %v and the value %q do not round-trip", text, tags, value)
		}
	})
}
