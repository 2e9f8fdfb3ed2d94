package keyspace

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/test/long"
)

// An unwritten piece of a long string is missing in a view too, even after an earlier lookup has left a tombstone for it.
func TestHolesHaveNoNodes(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	k := []byte("k")
	h.write(func(tx *Tx) { tx.Lengthen(0, k).Write(4<<20, []byte("end")) })
	h.checkpoint()
	h.dropCleanEntries()
	h.write(func(tx *Tx) { tx.LongString(0, k).AppendTo(nil, 0, 100) }) // leaves a clean tombstone
	_, err := h.Detach([]Key{{0, k}}, false, 0, h.now, 1, func(tx *Tx) {
		x := &collectionHome{tx: tx, key: k, kind: value.String}
		if b, enc := x.Root(); b == nil || enc != value.Large {
			t.Fatal("the string is not stored in pieces")
		}
		if x.HasNode(0) {
			t.Error("a view has a node where none was written")
		}
		if s := tx.LongString(0, k); string(s.AppendTo(nil, 4<<20-1, 4<<20+3)) != "\x00end" {
			t.Error("the end of the string has the wrong contents")
		}
	})
	if err != nil {
		t.Fatal(err)
	}
}

// Lengthen of an expired string starts from an empty value without a TTL.
func TestLengthenOfExpiredKey(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.set("k", "old", h.now-1)
	h.write(func(tx *Tx) {
		s := tx.Lengthen(0, []byte("k"))
		if n := s.Len(); n != 0 {
			t.Errorf("the new string has %d bytes, want 0", n)
		}
		s.Write(0, []byte("new"))
		if e, ok := tx.Get(0, []byte("k")); !ok || e.Expire != 0 {
			t.Errorf("exists: %t, expiry: %d; want true and 0", ok, e.Expire)
		}
	})
}

// An unreadable record does not prevent reads of the other records in its slot.
func TestDamagedNeighbour(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.set("{a}1", "one", 0)
	h.set("{a}2", "two", 0)
	h.checkpoint()
	m, _ := h.store.Meta()
	c, err := h.store.NewCheckpoint()
	if err != nil {
		t.Fatal(err)
	}
	bad := []byte("{a}2")
	p := store.Position{Namespace: h.mu.dbs[0].Number, Slot: Slot(bad), Hash: h.hash(bad)}
	broken := appendRecord(nil, front.Item{Kind: value.Hash, Value: []byte{9}})
	if err := c.Set(p, bad, broken, 0); err != nil {
		t.Fatal(err)
	}
	if err := c.Commit(m); err != nil {
		t.Fatal(err)
	}
	h.dropCleanEntries()
	h.want("{a}1", "one")
	_, err = h.Detach([]Key{{0, bad}}, false, 0, h.now, 1, func(*Tx) {})
	if err == nil {
		t.Fatal("reading a damaged record returned no error")
	}
}

// A trial run stops early if the command misses many nodes, or reads much before its first change.
func TestTrialsAreBounded(t *testing.T) {
	long.Costly(t, "builds a list of 600 000 elements")
	h := open(t, vfs.NewMem())
	defer h.close()
	const n = 600_000
	k := []byte("l")
	h.write(func(tx *Tx) {
		l := tx.List(0, k)
		for i := range n {
			l.Insert(i, fmt.Appendf(nil, "%032d", i))
		}
	})
	var tried trial
	reached := 0
	read := func(tx *Tx) {
		for i := range tx.List(0, k).From(0) {
			reached = i
		}
	}
	if err := h.runTrial(&tried, 0, 0, read); err != nil || reached == n-1 {
		t.Fatalf("a trial read up to element %d (%v), want it to stop early", reached, err)
	}
	h.checkpoint()
	h.dropCleanEntries()
	h.want("l", func() string { v, _ := h.get("l"); return v }()) // loads only the root
	misses := func(tx *Tx) {
		for i := range n {
			tx.List(0, k).At(i)
		}
	}
	if err := h.runTrial(&tried, 0, 0, misses); err != nil || len(tried.misses) > maxFillsPerCall {
		t.Fatalf("a trial recorded %d missing nodes (%v), want at most %d", len(tried.misses), err, maxFillsPerCall)
	}
}
