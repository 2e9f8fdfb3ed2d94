package keyspace

import (
	"fmt"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// collidingKeys returns pairs of keys of one slot whose positions are in the same group.
func (h *testKeyspace) collidingKeys(pairs int) (keys []string) {
	byGroup := map[uint64]string{}
	for i := 0; len(keys) < 2*pairs; i++ {
		key := fmt.Sprint("{tag}", i)
		group := h.hash([]byte(key)) >> groupBits
		if other, ok := byGroup[group]; ok {
			keys = append(keys, other, key)
		}
		byGroup[group] = key
	}
	return keys
}

// scanPage runs one SCAN with COUNT 1 and a client's cursor, as an entry of the given level would, or a worker.
func (h *testKeyspace) scanPage(mode Mode, level uint8, cursor uint64, keys *[]string) (next uint64) {
	page := func(tx *Tx) {
		tx.SetLevel(level)
		next = tx.EncodeCursor(tx.Scan(0, tx.DecodeCursor(cursor), 1, func(key []byte, _ Entry) { *keys = append(*keys, string(key)) }))
	}
	if mode == Writing {
		h.write(page)
	} else if _, err := h.Detach(nil, false, 0, h.now, 1, page); err != nil {
		h.t.Fatal(err)
	}
	return next
}

func TestShortCursorsVisitEachKeyOnce(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer func() { h.close() }()
	want := h.collidingKeys(5)
	for i := range 50 {
		want = append(want, fmt.Sprint("key", i))
	}
	slices.Sort(want)
	for _, key := range want {
		h.set(key, "v", 0)
	}
	for _, state := range []string{"resident", "cold"} {
		for _, mode := range []Mode{Writing, Detached} {
			for oldPages := 0; oldPages < len(want); oldPages += 3 { // the scan begins before an upgrade
				var got []string
				for cursor, page := uint64(0), 0; page == 0 || cursor != 0; page++ {
					if page < oldPages {
						cursor = h.scanPage(mode, 4, cursor, &got)
					} else if cursor = h.scanPage(mode, 5, cursor, &got); cursor >= 1e14 {
						t.Fatalf("%s, mode %d: the cursor %d has more than 14 digits", state, mode, cursor)
					}
				}
				if slices.Sort(got); !slices.Equal(got, want) {
					t.Fatalf("%s, mode %d, %d old pages: got %q, want %q", state, mode, oldPages, got, want)
				}
			}
		}
		h.checkpoint()
		h.reopen()
	}
}

func TestOldLevelsKeepTheirCursors(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.set("a", "v", 0)
	want := cursorOf(Slot([]byte("a")), h.hash([]byte("a"))+1)
	var keys []string
	if got := h.scanPage(Writing, 4, 1, &keys); got != want || len(keys) != 1 {
		t.Errorf("an entry of level 4 gets cursor %d and keys %q, want %d and one key", got, keys, want)
	}

}
