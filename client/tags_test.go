package client

import (
	"context"
	"errors"
	"maps"
	"strings"
	"testing"
	"time"
)

// loads is a loader that returns the value, with tags.
func loads(value string, tags ...string) Loader[string] {
	return func(ctx context.Context, _ string) (string, error) {
		Tag(ctx, tags...)
		return value, nil
	}
}

// TestDeletedTags: values with the tag are built anew in all processes, and no others.
func TestDeletedTags(t *testing.T) {
	onEach(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		db, other := connect(t, s), connect(t, s)
		shop, customer, unused := prefix+"shop", prefix+"customer", prefix+"unused"
		for _, keep := range []Keep{{}, {Near: 10}} {
			cache, others := NewCache[string](db, prefix, keep), NewCache[string](other, prefix, keep)
			equal(t, "both")(cache.Get(ctx, "a", loads("both", shop, customer)))
			equal(t, "one")(cache.Get(ctx, "b", loads("one", customer)))
			equal(t, "none")(cache.Get(ctx, "c", gives("none")))
			for _, c := range []*Cache[string]{cache, others} {
				equal(t, "both")(c.Get(ctx, "a", never[string](t)))
				equal(t, "one")(c.Get(ctx, "b", never[string](t))) // the server may have the value a moment later
				equal(t, "one")(c.Peek(ctx, "b"))
			}
			for _, tag := range []string{unused, shop} {
				if err := db.DeleteTag(ctx, tag); err != nil {
					t.Fatal(err)
				}
			}
			equal(t, "one")(cache.Get(ctx, "b", never[string](t)))
			equal(t, "none")(others.Get(ctx, "c", never[string](t)))
			if _, err := cache.Peek(ctx, "a"); !errors.Is(err, ErrMissing) {
				t.Errorf("Peek of a deleted value: %v", err)
			}
			if keep.Near > 0 {
				eventually(t, "the value is gone from the other process", func() bool {
					_, err := others.Peek(ctx, "a")
					return errors.Is(err, ErrMissing)
				})
			}
			eventually(t, "the new value is kept", func() bool { // what another process loads right after the deletion may be loaded again
				loaded := false
				equal(t, "new")(others.Get(ctx, "a", func(ctx context.Context, id string) (string, error) {
					loaded = true
					return loads("new", shop)(ctx, id)
				}))
				return !loaded
			})
			equal(t, "new")(cache.Get(ctx, "a", never[string](t)))
			for _, id := range []string{"a", "b", "c"} {
				if err := cache.Delete(ctx, id); err != nil {
					t.Fatal(err)
				}
			}
		}
	})
}

// TestTagDeletedDuringTheLoad: the loader's value is not kept, since the loader may have read its data before.
func TestTagDeletedDuringTheLoad(t *testing.T) {
	onEach(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		db := connect(t, s)
		cache := NewCache[string](db, prefix, Keep{})
		tag := prefix + "tag"
		equal(t, "old")(cache.Get(ctx, "id", func(ctx context.Context, _ string) (string, error) {
			Tag(ctx, tag)
			time.Sleep(5 * time.Millisecond) // the server counts in milliseconds
			return "old", db.DeleteTag(ctx, tag)
		}))
		equal(t, "new")(cache.Get(ctx, "id", loads("new", tag)))
		equal(t, "new")(cache.Get(ctx, "id", never[string](t)))

		before := Tagged(ctx, tag)
		time.Sleep(5 * time.Millisecond)
		if err := db.DeleteTag(ctx, tag); err != nil {
			t.Fatal(err)
		}
		if err := cache.Put(before, "put", "old"); err != nil {
			t.Fatal(err)
		}
		if _, err := cache.Peek(ctx, "put"); !errors.Is(err, ErrMissing) {
			t.Errorf("a value from before its tag was deleted: %v", err)
		}
		if err := cache.Put(Tagged(ctx, tag), "put", "new"); err != nil {
			t.Fatal(err)
		}
		equal(t, "new")(cache.Peek(ctx, "put"))
		if err := db.DeleteTag(ctx, tag); err != nil {
			t.Fatal(err)
		}
		if _, err := cache.Peek(ctx, "put"); !errors.Is(err, ErrMissing) {
			t.Errorf("a value whose tag was deleted: %v", err)
		}
	})
}

// TestTagDeletedElsewhereDuringTheLoad: a caller that comes after the deletion does not get what the loader returns that began before it.
func TestTagDeletedElsewhereDuringTheLoad(t *testing.T) {
	onEach(t, func(t *testing.T, s *server, prefix string) {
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
		time.Sleep(5 * time.Millisecond) // the server counts in milliseconds
		if err := other.DeleteTag(ctx, tag); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(50*time.Millisecond, func() { close(free) }) // by then the next caller waits for the first one, as a rule
		equal(t, "new")(cache.Get(ctx, "id", loads("new", tag)))
		<-first
	})
}

// TestTagsOfManyValues: they are read and written together.
func TestTagsOfManyValues(t *testing.T) {
	onEach(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		db := connect(t, s)
		cache := NewCache[string](db, prefix, Keep{})
		asked := 0
		load := func(ctx context.Context, ids []string) (map[string]string, error) {
			asked += len(ids)
			Tag(ctx, prefix+"tag")
			return shouts(ctx, ids)
		}
		for range 2 {
			for range 2 {
				got, err := cache.GetMany(ctx, []string{"a", "b", "c"}, load)
				if want := map[string]string{"a": "A", "b": "B", "c": "C"}; err != nil || !maps.Equal(got, want) {
					t.Errorf("got %v, %v", got, err)
				}
			}
			if err := db.DeleteTag(ctx, prefix+"tag"); err != nil {
				t.Fatal(err)
			}
		}
		if asked != 6 {
			t.Errorf("%d values were loaded, want 6", asked)
		}
	})
}

// TestTextLikeTags: a text that begins as a value with tags does is read as it was written.
func TestTextLikeTags(t *testing.T) {
	onCommon(t, 0, func(t *testing.T, s *server, prefix string) {
		cache := NewCache[string](connect(t, s), prefix, Keep{})
		for _, text := range []string{tagMagic, tagMagic + "\x01", encodeTagHeader([]tag{{"a", "1"}}) + "x", tagMagic + strings.Repeat("\xff", 20)} {
			equal(t, text)(cache.Get(t.Context(), text, gives(text)))
			equal(t, text)(cache.Get(t.Context(), text, never[string](t)))
		}
	})
}

// TestFailedDeletesOfTagsAreMadeGood: once the server is back, nothing with the tag is read that was built before.
func TestFailedDeletesOfTagsAreMadeGood(t *testing.T) {
	simulated(t, func(t *testing.T, s *fakeServer, db *DB) {
		cache := NewCache[string](db, "", Keep{})
		get := wants(t, "the value", "old")
		get(cache.Get(t.Context(), "id", loads("old", "tag")))
		s.away.Store(true)
		if err := db.DeleteTag(t.Context(), "tag"); !errors.Is(err, ErrAway) {
			t.Errorf("the server is away, and DeleteTag returns %v", err)
		}
		s.away.Store(false)
		time.Sleep(2 * maxBackoff)
		wants(t, "the value after the tag was deleted", "new")(cache.Get(t.Context(), "id", loads("new", "tag")))
	})
}

func FuzzBehead(f *testing.F) {
	f.Add(encodeTagHeader([]tag{{"shop:7", "c1"}, {"a", "d2"}}) + "value")
	f.Add(tagMagic + "\x02\x01a")
	f.Fuzz(func(t *testing.T, text string) {
		tags, value, ok := splitTagHeader(text)
		if !ok || !strings.HasPrefix(text, tagMagic) {
			return
		}
		if again, same, ok := splitTagHeader(encodeTagHeader(tags) + value); !ok || same != value || len(again) != len(tags) {
			t.Errorf("%q: %v and %q", text, tags, value)
		}
	})
}
