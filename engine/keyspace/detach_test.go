package keyspace

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// TestDetachedReadOfManyLargeValues checks that such a read holds one value at a time, sees one point in time, and reports expired keys.
func TestDetachedReadOfManyLargeValues(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	old := strings.Repeat("v", 512<<10)
	var keys []Key
	for i := range 2 * maxCopiedBytes / len(old) {
		keys = append(keys, Key{0, fmt.Append(nil, "key", i)})
		h.set(string(keys[i].Key), old, 0)
	}
	h.checkpoint()
	h.dropCleanEntries()
	h.set("expiring", "v", h.now+1)
	keys = append(keys, Key{0, []byte("expiring")})
	due, err := h.Detach(keys, false, 0, h.now+2, 1, func(tx *Tx) {
		for _, k := range keys[:len(keys)-1] {
			h.set(string(k.Key), "new", 0)
			if e, _ := tx.Get(0, k.Key); string(e.Value) != old || len(tx.view.copies) != 1 {
				t.Errorf("%s is %.10q, among %d copies", k.Key, e.Value, len(tx.view.copies))
			}
			tx.Recycle()
		}
		if _, found := tx.Get(0, []byte("expiring")); found {
			t.Error("an expired key was found")
		}
	})
	if !due || err != nil {
		t.Errorf("due: %t, error: %v", due, err)
	}
}
