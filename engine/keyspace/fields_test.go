package keyspace

import (
	"fmt"
	"log/slog"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// endingHash stores a hash with so many fields that end at 2000, and one that stays.
func (h *house) endingHash(key string, ending int) {
	h.t.Helper()
	h.write(func(tx *Tx) {
		x := tx.Hash(0, []byte(key))
		x.Set([]byte("stays"), []byte("value"))
		for i := range ending {
			x.SetUntil(fmt.Append(nil, "field", i), []byte("value"), 2000)
		}
	})
}

// raw is how many fields a hash has with those that have ended.
func (h *house) raw(key string) (n int) {
	h.t.Helper()
	var tx Tx
	h.RLock()
	defer h.RUnlock()
	tx.Begin(h.Keyspace, Reading, 0, 0, 1) // nothing ends
	return tx.Hash(0, []byte(key)).Len()
}

// TestFieldsGoInParts: an entry removes a bounded number of fields, however many have ended, and commands on the hash remove none.
func TestFieldsGoInParts(t *testing.T) {
	const ending = 5*maxFieldsPerEntry/2 + 1
	h := open(t, vfs.NewMem())
	defer h.close()
	h.endingHash("a", ending)
	h.endingHash("b", 10)
	h.now = 2001
	h.write(func(tx *Tx) {
		x := tx.Hash(0, []byte("a"))
		if x.Len() != 1 || !x.Set([]byte("field7"), []byte("new")) || x.Len() != 2 || !x.Delete([]byte("field7")) {
			t.Error("fields that have ended show")
		}
	})
	if n := h.raw("a"); n != ending {
		t.Fatalf("a command on the hash has removed %d fields", ending-n)
	}
	keys := []Key{{0, []byte("a")}, {0, []byte("b")}, {0, []byte("missing")}}
	for rounds := 1; ; rounds++ {
		before := h.raw("a") + h.raw("b")
		h.write(func(tx *Tx) {
			for _, k := range keys {
				tx.Expire(k.DB, k.Key)
			}
		})
		if n := before - h.raw("a") - h.raw("b"); n == 0 || n > maxFieldsPerEntry {
			t.Fatalf("one entry has removed %d fields", n)
		}
		if keys = h.StillDue(keys, h.now); len(keys) == 0 {
			if rounds != 3 || h.raw("a") != 1 || h.raw("b") != 1 {
				t.Fatalf("after %d entries %d and %d fields are left", rounds, h.raw("a"), h.raw("b"))
			}
			return
		}
	}
}

// TestCopiesHaveWhatEnded: a hash goes elsewhere with the fields that have ended, and these end there.
func TestCopiesHaveWhatEnded(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.endingHash("small", 10)
	h.endingHash("large", 2000)
	h.now = 2001
	for _, key := range []string{"small", "large"} {
		h.write(func(tx *Tx) {
			tx.Copy(0, []byte(key), 1, []byte("copy"), 0)
			tx.Move(0, []byte(key), 0, []byte("{"+key+"}moved"))
			tx.Move(0, []byte("{"+key+"}moved"), 0, []byte("elsewhere"))
			for _, k := range []Key{{1, []byte("copy")}, {0, []byte("elsewhere")}} {
				if x := tx.Hash(k.DB, k.Key); x.Len() != 1 {
					t.Errorf("%s: %d fields show in %s", key, x.Len(), k.Key)
				}
				for range 3 {
					tx.fieldsRemoved = 0
					tx.Expire(k.DB, k.Key)
				}
			}
		})
		if n := h.raw("elsewhere"); n != 1 {
			t.Errorf("%s: %d fields are left", key, n)
		}
	}
}

// TestExpiryOfColdFieldsIsWarmed: the nodes that the removal of fields needs are in the front before the lock is taken.
func TestExpiryOfColdFieldsIsWarmed(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.endingHash("h", 30*maxFieldsPerEntry)
	h.checkpoint()
	h.chill()
	if err := h.Warm([]Key{{0, []byte("h")}}); err != nil {
		t.Fatal(err)
	}
	expire := func(tx *Tx) { tx.Expire(0, []byte("h")) }
	var tx Tx
	if err := h.runTrial(&tx, 0, 2001, expire); err != nil || len(tx.trialMisses) == 0 {
		t.Fatalf("a trial misses %d nodes, %v", len(tx.trialMisses), err)
	}
	if err := h.WarmFor(0, 2001, expire); err != nil {
		t.Fatal(err)
	}
	if err := h.runTrial(&tx, 0, 2001, expire); err != nil || len(tx.trialMisses) != 0 {
		t.Fatalf("after WarmFor a trial misses %d nodes, %v", len(tx.trialMisses), err)
	}
	if n := h.raw("h"); n != 1+30*maxFieldsPerEntry {
		t.Fatalf("trials have removed %d fields", 1+30*maxFieldsPerEntry-n)
	}
}

// TestRemovalIsWarmedByTheEntry: of many hashes, trials fetch what one entry removes, and no more.
func TestRemovalIsWarmedByTheEntry(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	keys := []Key{{0, []byte("a")}, {0, []byte("b")}}
	for _, k := range keys {
		h.endingHash(string(k.Key), 3*maxFieldsPerEntry)
	}
	h.checkpoint()
	h.chill()
	h.SetBudget(1) // nodes are fetched one by one
	if err := h.Warm(keys); err != nil {
		t.Fatal(err)
	}
	for _, k := range keys {
		if err := h.WarmFor(0, 2001, func(tx *Tx) { tx.Expire(k.DB, k.Key) }); err != nil {
			t.Fatal(err)
		}
		if h.fieldsToWarm != 0 {
			t.Fatalf("after %s, nodes are fetched for %d more fields", k.Key, h.fieldsToWarm)
		}
	}
	h.fieldsToWarm = maxFieldsPerEntry
	for i, k := range keys {
		var tx Tx
		if err := h.runTrial(&tx, 0, 2001, func(tx *Tx) { tx.Expire(k.DB, k.Key) }); err != nil || (len(tx.trialMisses) > 0) != (i > 0) {
			t.Errorf("for %s, %d nodes are missing, %v", k.Key, len(tx.trialMisses), err)
		}
	}
}

// TestEffortOfHashesWithEndedFields: what a script pays for a hash does not depend on who has looked at it before: replicas run no reads.
func TestEffortOfHashesWithEndedFields(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.endingHash("small", 10)
	h.endingHash("large", 2000)
	h.now = 2001
	for _, key := range []string{"small", "large"} {
		var efforts [2]int
		for i := range efforts {
			h.write(func(tx *Tx) {
				if i > 0 {
					tx.Again(Riding, 0)
					tx.Hash(0, []byte(key)).Get([]byte("field1"))
					tx.Again(Writing, 0)
				}
				tx.Effort()
				tx.Hash(0, []byte(key)).Get([]byte("stays"))
				efforts[i] = tx.Effort()
			})
		}
		if efforts[0] != efforts[1] {
			t.Errorf("%s: an effort of %d, and of %d after a read", key, efforts[0], efforts[1])
		}
	}
}

// TestColdHashThatIsOver: a large hash whose fields have all ended is absent though its nodes are on disk. Reads wait for these, and for an
// entry where the log's clock is not past the deadlines.
func TestColdHashThatIsOver(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.endingHash("h", 2000)
	h.write(func(tx *Tx) { tx.Hash(0, []byte("h")).Delete([]byte("stays")) })
	h.checkpoint()
	keys := []Key{{0, []byte("h")}}
	for _, settled := range []bool{false, true} {
		if settled {
			h.now = 2001
			h.write(func(*Tx) {})
		}
		h.chill()
		if err := h.Warm(keys); err != nil {
			t.Fatal(err)
		}
		var tx Tx
		h.RLock()
		for range 2 {
			tx.Begin(h.Keyspace, Reading, 0, 2001, 1)
			if _, there := tx.Peek(0, keys[0].Key); there && !tx.Cold() {
				t.Error("the hash is there")
			}
		}
		h.RUnlock()
		there := false
		due, err := h.Detach(keys, false, 0, 2001, 1, func(tx *Tx) { _, there = tx.Peek(0, keys[0].Key) })
		if err != nil || there || due == settled {
			t.Errorf("settled %t: due %t, there %t, %v", settled, due, there, err)
		}
	}
}

// TestFieldsEndWithoutMemory: where no memory can be had, the removal of fields ends with that error.
func TestFieldsEndWithoutMemory(t *testing.T) {
	h := &house{t: t, now: 1000}
	var err error
	if h.store, err = store.Open(store.Options{FS: vfs.NewMem(), Dir: "db", Logger: slog.New(slog.DiscardHandler)}); err != nil {
		t.Fatal(err)
	}
	if h.Keyspace, err = Open(Options{Store: h.store, Random: func() uint64 { return 99 }, Reserve: 16 << 20}); err != nil {
		t.Fatal(err)
	}
	defer h.close()
	h.endingHash("small", 20)
	h.endingHash("large", 2000)
	c, err := h.BeginCheckpoint() // wants all entries as they are
	if err != nil {
		t.Fatal(err)
	}
	defer c.Cancel()
	for size := collection.LargeString / 2; size > 0; size /= 2 {
		for i := 0; ; i++ {
			var tx Tx
			h.Lock()
			tx.Begin(h.Keyspace, Writing, 0, h.now, 1)
			tx.Put(0, fmt.Append(nil, size, i), Entry{Kind: value.String, Value: make([]byte, size)})
			h.Unlock()
			if tx.Err() != nil {
				break
			}
		}
	}
	for _, key := range []string{"small", "large"} {
		var tx Tx
		h.Lock()
		tx.Begin(h.Keyspace, Writing, 0, 2001, 1)
		tx.Expire(0, []byte(key))
		h.Unlock()
		if tx.Err() == nil {
			t.Errorf("%s: fields were removed without memory", key)
		}
	}
}
