package keyspace

import (
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestViewReadsDeclaredKeysTogetherAndRecordsTheirUse(t *testing.T) {
	const stored, read = 2000, 1000
	h := open(t, vfs.NewMem())
	defer h.close()
	h.storeSessions(0, read, 0)
	h.storeSessions(read, stored, 0)
	h.reopen()
	h.SetAgesLimit(1 << 20)
	var keys []Key
	for i := range read {
		keys = append(keys, Key{0, fmt.Append(nil, "k", i)}, Key{0, fmt.Append(nil, "absent", i/100)})
	}
	waits := 0
	o := DetachOptions{Whole: true, Keys: keys, Now: h.now, OnDiskWait: func(time.Duration) { waits++ }}
	if _, err := h.DetachWith(o, func(tx *Tx) {
		for i, k := range keys {
			if e, ok := tx.Get(0, k.Key); ok != (i%2 == 0) || ok && string(e.Value) != sessionValue(i/2, 0) {
				t.Errorf("%s has a wrong value, or exists: %t", k.Key, ok)
			}
		}
	}); err != nil {
		t.Fatal(err)
	}
	if reads := h.ColdReads().Keys; reads < read || waits > read/20 {
		t.Errorf("%d reads were counted and took %d waits, want %d reads in batches", reads, waits, read)
	}
	for _, k := range h.evictByHand(newVictims(h).NewHand(), EvictionRule{Prefer: LeastRecent}, 200) {
		if numberOf(string(k.Key)) < read {
			t.Fatalf("%s was evicted before the keys that were not read", k.Key)
		}
	}
}

// A view needs no read for a key that is known to be absent, unless the key has been deleted since the view began.
func TestViewUsesOnlyKnowledgeOfUnchangedKeys(t *testing.T) {
	for name, remove := range map[string]func(tx *Tx){
		"delete": func(tx *Tx) { tx.Delete(0, []byte("k0")) },
		"flush":  func(tx *Tx) { tx.Flush(0) },
	} {
		h := open(t, vfs.NewMem())
		h.storeSessions(0, 1, 0)
		h.evictAll()
		if _, err := h.DetachWith(DetachOptions{Whole: true, Now: h.now}, func(tx *Tx) {
			if _, ok := tx.Get(0, []byte("absent")); ok || tx.ViewReads() > 0 {
				t.Errorf("%s: a key of an empty slot took %d reads", name, tx.ViewReads())
			}
			h.write(remove)
			h.checkpoint()
			h.dropCleanEntries()
			if e, _ := tx.Get(0, []byte("k0")); string(e.Value) != sessionValue(0, 0) {
				t.Errorf("%s: the view has lost its key", name)
			}
		}); err != nil {
			t.Error(err)
		}
		h.close()
	}
}
