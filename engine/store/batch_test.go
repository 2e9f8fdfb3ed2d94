package store

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// A batch returns the same values as single lookups, in whichever order its keys come.
func TestGetBatchAgreesWithGet(t *testing.T) {
	s := open(t, vfs.NewMem())
	defer closeStore(t, s)
	checkpoint(t, s, 1, func(c *Checkpoint) { setMany(t, c, 1, 1, 200, "old") })
	checkpoint(t, s, 2, func(c *Checkpoint) {
		c.DropRun(1, 1, 120<<20, 150<<20)
		setMany(t, c, 1, 1, 50, "new")
	})
	var lookups []Lookup
	for i := range 220 {
		p := Position{1, 1, uint64(i) << 20}
		lookups = append(lookups, Lookup{p, fmt.Append(nil, "k", i)}, Lookup{p, []byte("collides")}, Lookup{p, fmt.Append(nil, "k", i)})
	}
	slices.SortFunc(lookups, Lookup.Compare)
	for range 2 {
		got := map[int]string{}
		if err := s.GetBatch(lookups, func(i int, value []byte) error { got[i] = string(value); return nil }); err != nil {
			t.Fatal(err)
		}
		if len(got) != 2*170 {
			t.Errorf("%d values, want %d", len(got), 2*170)
		}
		for i, l := range lookups {
			want, _, err := s.Get(l.Position, l.Key, nil)
			if err != nil || got[i] != string(want) {
				t.Fatalf("%s: got %q, want %q (%v)", l.Key, got[i], want, err)
			}
		}
		slices.Reverse(lookups)
	}
	failure := errors.New("failure of the callback")
	if err := s.GetBatch(lookups, func(int, []byte) error { return failure }); err != failure {
		t.Errorf("got %v, want %v", err, failure)
	}
}
