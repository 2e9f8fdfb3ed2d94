package client

import (
	"context"
	"errors"
	"testing"
	"time"
)

// Values in a Cache[any] keep their types, and are cached.
func TestValuesOfAnyType(t *testing.T) {
	t.Parallel()
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		db := open(t, s.url())
		c := NewCache[any](db, prefix, Keep{})
		for id, value := range map[string]any{"digits": "42", "text": "hello", "number": 4.5, "nothing": nil} {
			for range 2 {
				loads := 0
				got, err := c.Get(t.Context(), id, func(context.Context, string) (any, error) { loads++; return value, nil })
				if err != nil || got != value {
					t.Errorf("%s: got %#v, %v, want %#v", id, got, err, value)
				}
			}
			got, err := c.Get(t.Context(), id, failLoader[any](t))
			if err != nil || got != value {
				t.Errorf("%s from the cache: got %#v, %v, want %#v", id, got, err, value)
			}
		}
	})
}

// Put and Peek store and read values without a loader.
func TestPutAndPeek(t *testing.T) {
	t.Parallel()
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		db := open(t, s.url())
		c := NewCache[string](db, prefix, Keep{None: time.Hour})
		if got, err := c.Peek(t.Context(), "id"); !errors.Is(err, ErrMissing) {
			t.Errorf("Peek of a missing value returned %q, %v, want ErrMissing", got, err)
		}
		if err := c.Put(t.Context(), "id", "put"); err != nil {
			t.Fatal(err)
		}
		if got, err := c.Peek(t.Context(), "id"); err != nil || got != "put" {
			t.Errorf("Peek returned %q, %v, want put", got, err)
		}
		if got, err := c.Get(t.Context(), "id", failLoader[string](t)); err != nil || got != "put" {
			t.Errorf("Get returned %q, %v, want put", got, err)
		}
		// A Put during a load takes precedence over the loaded value.
		got, err := c.Get(t.Context(), "other", func(ctx context.Context, _ string) (string, error) {
			return "old", c.Put(ctx, "other", "put")
		})
		if err != nil {
			t.Errorf("Get: %q, %v", got, err)
		}
		for until := time.Now().Add(testTimeout); ; {
			if got, err = c.Peek(t.Context(), "other"); err == nil && got == "put" {
				break
			}
			if err == nil && got == "old" || time.Now().After(until) {
				t.Fatalf("Peek returned %q, %v, want the value of Put", got, err)
			}
		}
	})
}
