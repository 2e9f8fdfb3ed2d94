package keyspace

import (
	"fmt"
	"log/slog"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// putExpiringHash stores a hash with the given number of fields that expire at 2000, and one field without a TTL.
func (h *testKeyspace) putExpiringHash(key string, expiring int) {
	h.t.Helper()
	h.write(func(tx *Tx) {
		x := tx.Hash(0, []byte(key))
		x.Set([]byte("stays"), []byte("value"))
		for i := range expiring {
			x.SetUntil(fmt.Append(nil, "field", i), []byte("value"), 2000)
		}
	})
}

// storedFields returns the number of a hash's fields, including expired ones.
func (h *testKeyspace) storedFields(key string) (n int) {
	h.t.Helper()
	var tx Tx
	h.RLock()
	defer h.RUnlock()
	tx.Begin(h.Keyspace, Reading, 0, 0, 1) // at time 0, nothing has expired
	return tx.Hash(0, []byte(key)).Len()
}

// One log entry removes a bounded number of expired fields, and commands on the hash remove none.
func TestExpiredFieldsAreRemovedInBatches(t *testing.T) {
	const expiring = 5*maxFieldsPerEntry/2 + 1
	h := open(t, vfs.NewMem())
	defer h.close()
	h.putExpiringHash("a", expiring)
	h.putExpiringHash("b", 10)
	h.now = 2001
	h.write(func(tx *Tx) {
		x := tx.Hash(0, []byte("a"))
		if x.Len() != 1 || !x.Set([]byte("field7"), []byte("new")) || x.Len() != 2 || !x.Delete([]byte("field7")) {
			t.Error("expired fields are visible")
		}
	})
	if n := h.storedFields("a"); n != expiring {
		t.Fatalf("a command on the hash removed %d fields, want 0", expiring-n)
	}
	keys := []Key{{0, []byte("a")}, {0, []byte("b")}, {0, []byte("missing")}}
	for rounds := 1; ; rounds++ {
		before := h.storedFields("a") + h.storedFields("b")
		h.write(func(tx *Tx) {
			for _, k := range keys {
				tx.Expire(k.DB, k.Key)
			}
		})
		if n := before - h.storedFields("a") - h.storedFields("b"); n == 0 || n > maxFieldsPerEntry {
			t.Fatalf("one entry removed %d fields, want 1 to %d", n, maxFieldsPerEntry)
		}
		if keys = h.StillDue(keys, h.now); len(keys) == 0 {
			if rounds != 3 || h.storedFields("a") != 1 || h.storedFields("b") != 1 {
				t.Fatalf("after %d entries, %d and %d fields are left; want 3 entries and 1 field each", rounds, h.storedFields("a"), h.storedFields("b"))
			}
			return
		}
	}
}

// A copied or moved hash includes its expired fields, which are then removed at the destination.
func TestCopiesIncludeExpiredFields(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.putExpiringHash("small", 10)
	h.putExpiringHash("large", 2000)
	h.now = 2001
	for _, key := range []string{"small", "large"} {
		h.write(func(tx *Tx) {
			tx.Copy(0, []byte(key), 1, []byte("copy"), 0)
			tx.Move(0, []byte(key), 0, []byte("{"+key+"}moved"))
			tx.Move(0, []byte("{"+key+"}moved"), 0, []byte("elsewhere"))
			for _, k := range []Key{{1, []byte("copy")}, {0, []byte("elsewhere")}} {
				if x := tx.Hash(k.DB, k.Key); x.Len() != 1 {
					t.Errorf("%s: %d fields are visible in %s, want 1", key, x.Len(), k.Key)
				}
				for range 3 {
					tx.fieldsRemoved = 0
					tx.Expire(k.DB, k.Key)
				}
			}
		})
		if n := h.storedFields("elsewhere"); n != 1 {
			t.Errorf("%s: %d fields are left, want 1", key, n)
		}
	}
}

// The nodes that the removal of expired fields needs are loaded before the lock is taken.
func TestExpiryOfColdFieldsIsWarmed(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.putExpiringHash("h", 30*maxFieldsPerEntry)
	h.checkpoint()
	h.dropCleanEntries()
	if err := h.Warm([]Key{{0, []byte("h")}}); err != nil {
		t.Fatal(err)
	}
	expire := func(tx *Tx) { tx.Expire(0, []byte("h")) }
	var tried trial
	if err := h.runTrial(&tried, 0, 2001, expire); err != nil || len(tried.misses) == 0 {
		t.Fatalf("a trial missed %d nodes (%v), want at least 1", len(tried.misses), err)
	}
	if err := h.warmFor(new(trial), 0, 2001, expire); err != nil {
		t.Fatal(err)
	}
	if err := h.runTrial(&tried, 0, 2001, expire); err != nil || len(tried.misses) != 0 {
		t.Fatalf("a trial after WarmFor missed %d nodes (%v), want 0", len(tried.misses), err)
	}
	if n := h.storedFields("h"); n != 1+30*maxFieldsPerEntry {
		t.Fatalf("trials removed %d fields, want 0", 1+30*maxFieldsPerEntry-n)
	}
}

// Across several hashes, trials load only the nodes that one log entry will remove.
func TestWarmingForExpiryIsLimitedPerEntry(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	keys := []Key{{0, []byte("a")}, {0, []byte("b")}}
	for _, k := range keys {
		h.putExpiringHash(string(k.Key), 3*maxFieldsPerEntry)
	}
	h.checkpoint()
	h.dropCleanEntries()
	h.SetBudget(1) // nodes are fetched one by one
	if err := h.Warm(keys); err != nil {
		t.Fatal(err)
	}
	for _, k := range keys {
		if err := h.warmFor(new(trial), 0, 2001, func(tx *Tx) { tx.Expire(k.DB, k.Key) }); err != nil {
			t.Fatal(err)
		}
		if h.fieldsToWarm != 0 {
			t.Fatalf("after %s, fieldsToWarm is %d, want 0", k.Key, h.fieldsToWarm)
		}
	}
	h.fieldsToWarm = maxFieldsPerEntry
	for i, k := range keys {
		var tried trial
		if err := h.runTrial(&tried, 0, 2001, func(tx *Tx) { tx.Expire(k.DB, k.Key) }); err != nil || (len(tried.misses) > 0) != (i > 0) {
			t.Errorf("%s: a trial missed %d nodes (%v), want misses only for the second hash", k.Key, len(tried.misses), err)
		}
	}
}

// A script's cost for a hash must not depend on earlier reads, because replicas do not run reads.
func TestEffortOfHashWithExpiredFields(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.putExpiringHash("small", 10)
	h.putExpiringHash("large", 2000)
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
			t.Errorf("%s: the effort is %d, but %d after a read", key, efforts[0], efforts[1])
		}
	}
}

// Logged scripts that restore a small hash were charged for setting each of its fields.
func TestFillOfASmallHashEqualsSettingItsFields(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	for name, c := range map[string]struct {
		count, valueSize int
		middle           value.Field // replaces the field in the middle, if it has a name
	}{
		"one field":        {count: 1},
		"most fields":      {count: 512, valueSize: 3},
		"too many bytes":   {count: 512, valueSize: 64},
		"a long value":     {count: 9, middle: value.Field{Name: []byte("long"), Value: make([]byte, 65)}},
		"a deadline":       {count: 9, middle: value.Field{Name: []byte("timed"), Deadline: 1 << 50}},
		"a first deadline": {count: 1, middle: value.Field{Name: []byte("timed"), Deadline: 1 << 50}},
	} {
		fields := make([]value.Field, c.count)
		for i := range fields {
			fields[i] = value.Field{Name: fmt.Append(nil, "field", i), Value: make([]byte, c.valueSize)}
		}
		if c.middle.Name != nil {
			fields[c.count/2] = c.middle
		}
		var results [2]string
		for i := range results {
			h.write(func(tx *Tx) {
				key := []byte("hash")
				tx.Effort()
				hash := tx.Hash(0, key)
				if i == 0 {
					hash.Fill(len(fields), slices.Values(fields))
				}
				for _, f := range fields[:i*len(fields)] {
					if f.Deadline == 0 {
						hash.Set(f.Name, f.Value)
					} else {
						hash.SetUntil(f.Name, f.Value, f.Deadline)
					}
				}
				results[i] = fmt.Sprint(tx.Effort(), hash.Large(), slices.Collect(hash.Fields()))
				tx.Delete(0, key)
			})
		}
		if results[0] != results[1] {
			t.Errorf("%s: effort and fields are %.80s, want %.80s", name, results[0], results[1])
		}
	}
}

// A large hash whose fields have all expired is absent, even though its nodes are on disk. A read waits for those nodes, and for a log
// entry if the log's clock has not passed the deadlines.
func TestColdHashWithAllFieldsExpired(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.putExpiringHash("h", 2000)
	h.write(func(tx *Tx) { tx.Hash(0, []byte("h")).Delete([]byte("stays")) })
	h.checkpoint()
	keys := []Key{{0, []byte("h")}}
	for _, settled := range []bool{false, true} {
		if settled {
			h.now = 2001
			h.write(func(*Tx) {})
		}
		h.dropCleanEntries()
		if err := h.Warm(keys); err != nil {
			t.Fatal(err)
		}
		var tx Tx
		h.RLock()
		for range 2 {
			tx.Begin(h.Keyspace, Reading, 0, 2001, 1)
			if _, exists := tx.Peek(0, keys[0].Key); exists && !tx.Cold() {
				t.Error("the expired hash is visible")
			}
		}
		h.RUnlock()
		exists := false
		due, err := h.Detach(keys, false, 0, 2001, 1, func(tx *Tx) { _, exists = tx.Peek(0, keys[0].Key) })
		if err != nil || exists || due == settled {
			t.Errorf("settled %t: got due %t, exists %t, %v; want due only if not settled, and no hash", settled, due, exists, err)
		}
	}
}

// If memory is exhausted, the removal of expired fields fails with an error.
func TestFieldExpiryWithoutMemory(t *testing.T) {
	h := &testKeyspace{t: t, now: 1000}
	var err error
	if h.store, err = store.Open(store.Options{FS: vfs.NewMem(), Dir: "db", Logger: slog.New(slog.DiscardHandler)}); err != nil {
		t.Fatal(err)
	}
	if h.Keyspace, err = Open(Options{Store: h.store, Random: func() uint64 { return 99 }, Reserve: 16 << 20}); err != nil {
		t.Fatal(err)
	}
	defer h.close()
	h.putExpiringHash("small", 20)
	h.putExpiringHash("large", 2000)
	c, err := h.BeginCheckpoint() // forces changed entries to be copied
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
			t.Errorf("%s: Expire returned no error although memory is exhausted", key)
		}
	}
}
