package keyspace

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/value"
)

func TestRandomKeyDuringAMassExpiry(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.write(func(tx *Tx) {
		tx.Put(0, []byte("live"), Entry{Kind: value.String})
		for i := range 10_000 {
			tx.Put(0, fmt.Append(nil, i), Entry{Kind: value.String, Expire: h.now + 1})
		}
	})
	h.now += 10
	check := func(tx *Tx) {
		if key, _ := tx.RandomKey(0); string(key) != "live" && !tx.Cold() {
			t.Errorf("mode %d: got %q, want live", tx.mode, key)
		}
	}
	for range 2 { // in memory, and then on disk
		h.write(check)
		if _, err := h.Detach(nil, false, 0, h.now, 1, check); err != nil {
			t.Fatal(err)
		}
		var tx Tx
		h.RLock()
		tx.Begin(h.Keyspace, Reading, 0, h.now, 1)
		check(&tx)
		h.RUnlock()
		h.checkpoint()
		h.evictAll()
	}
	h.write(func(tx *Tx) {
		tx.level = scansForRandomKeyLevel - 1
		for range 10 {
			if _, ok := tx.RandomKey(0); !ok {
				return
			}
		}
		t.Error("an entry of the previous level always finds the key")
	})
}
