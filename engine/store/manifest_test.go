package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/test/damage"
)

// scrubAll returns the damage that a whole scrub finds.
func scrubAll(t *testing.T, s *Store) (all error) {
	t.Helper()
	var c ScrubCursor
	for {
		more, found, err := s.ScrubNext(&c, func(int) error { return nil })
		if err != nil {
			t.Fatal(err)
		}
		if all = errors.Join(all, found); !more {
			return all
		}
	}
}

func TestScrubRewritesADamagedManifest(t *testing.T) {
	for _, kind := range damage.Kinds {
		for _, reopened := range []bool{false, true} {
			t.Run(fmt.Sprint(kind, ", reopened: ", reopened), func(t *testing.T) {
				fs := vfs.NewCrashableMem()
				o := Options{FS: fs, Dir: "shard", Logger: quiet(), HoldCompactions: true}
				s := openWith(t, o)
				defer func() { closeStore(t, s) }()
				checkpoint(t, s, 1, func(c *Checkpoint) { setMany(t, c, 0, 0, 20, "first") })
				if reopened {
					closeStore(t, s)
					s = openWith(t, o)
				}
				if found := scrubAll(t, s); found != nil {
					t.Fatalf("an intact store: %v", found)
				}
				path := slices.Max(damage.Files(fs, "shard", "MANIFEST-*"))
				if err := damage.File(fs, path, kind, rand.New(rand.NewPCG(1, 1))); err != nil {
					t.Fatal(err)
				}
				if found := scrubAll(t, s); found == nil || errors.Is(found, ErrCorrupt) || !strings.Contains(found.Error(), path) {
					t.Fatalf("got %v, want repaired damage in %s", found, path)
				}
				for index := range uint64(2) {
					o.FS = fs.CrashClone(vfs.CrashCloneCfg{})
					crashed := openWith(t, o)
					if got, want := contents(t, crashed), contents(t, s); !slices.Equal(got, want) {
						t.Errorf("%d records after a crash, want %d", len(got), len(want))
					}
					closeStore(t, crashed)
					checkpoint(t, s, index+2, func(c *Checkpoint) { setMany(t, c, 0, uint16(index+1), 20, "later") })
				}
				if found := scrubAll(t, s); found != nil {
					t.Errorf("after the repair: %v", found)
				}
			})
		}
	}
}
