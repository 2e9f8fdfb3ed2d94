package buckettest

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/larder-db/larder/backup"
)

// Conforms tests that b, which must be empty, behaves as backup.Bucket requires.
func Conforms(t *testing.T, b backup.Bucket) {
	t.Helper()
	ctx := context.Background()
	list := func(prefix, after string) (names []string) {
		for o, err := range b.List(ctx, prefix, after) {
			if err != nil {
				t.Fatal(err)
			}
			names = append(names, o.Name)
		}
		return names
	}
	put := func(name, text string, ifAbsent bool) error { return b.Put(ctx, name, []byte(text), ifAbsent) }
	if got := list("", ""); got != nil {
		t.Fatalf("an empty bucket has %q", got)
	}
	if _, err := b.Get(ctx, "a/b"); !errors.Is(err, backup.ErrNotFound) {
		t.Fatalf("reading a missing object: %v", err)
	}
	for _, name := range []string{"top", "a/b", "a/c/d", "a/c/e", "ab/f"} {
		if err := put(name, "text of "+name, true); err != nil {
			t.Fatal(err)
		}
	}
	if err := put("a/b", "other", true); !errors.Is(err, backup.ErrExists) {
		t.Fatalf("creating an existing object: %v", err)
	}
	if got, err := b.Get(ctx, "a/b"); err != nil || string(got) != "text of a/b" {
		t.Fatalf("reading an object: %q, %v", got, err)
	}
	if err := put("a/b", "", false); err != nil {
		t.Fatal(err)
	}
	if got, err := b.Get(ctx, "a/b"); err != nil || len(got) != 0 {
		t.Fatalf("reading an object overwritten with no data: %q, %v", got, err)
	}
	large := bytes.Repeat([]byte("0123456789abcdef"), 200_000)
	if err := b.Put(ctx, "large", large, true); err != nil {
		t.Fatal(err)
	}
	if got, err := b.Get(ctx, "large"); err != nil || !bytes.Equal(got, large) {
		t.Fatalf("%d bytes of %d, %v", len(got), len(large), err)
	}
	for _, c := range []struct {
		prefix, after string
		want          []string
	}{
		{"", "", []string{"a/b", "a/c/d", "a/c/e", "ab/f", "large", "top"}},
		{"a", "", []string{"a/b", "a/c/d", "a/c/e", "ab/f"}},
		{"a/", "", []string{"a/b", "a/c/d", "a/c/e"}},
		{"a/c/", "a/c/d", []string{"a/c/e"}},
		{"a/c/e", "", []string{"a/c/e"}},
		{"b", "", nil},
		{"", "large", []string{"top"}},
	} {
		if got := list(c.prefix, c.after); !slices.Equal(got, c.want) {
			t.Errorf("below %q, after %q: %q, want %q", c.prefix, c.after, got, c.want)
		}
	}
	for _, name := range []string{"", "/a", "../a", "a/../b", "a//b", ".a", "a/.b", `a\b`, "a/"} {
		if err := put(name, "x", false); err == nil {
			t.Errorf("the invalid name %q was accepted", name)
		}
	}
	if err := b.Delete(ctx, "a/b", "a/c/d", "a/c/e", "never"); err != nil {
		t.Fatal(err)
	}
	if got := list("", ""); !slices.Equal(got, []string{"ab/f", "large", "top"}) {
		t.Fatalf("remaining objects: %q", got)
	}
	if err := put("a/c", "the name of an emptied directory can be reused", true); err != nil {
		t.Fatal(err)
	}
	canceled, cancel := context.WithCancel(ctx)
	cancel()
	if err := b.Put(canceled, "late", nil, true); err == nil {
		t.Error("Put succeeded with a canceled context")
	}
}
