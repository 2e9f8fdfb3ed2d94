package front

import (
	"errors"
	"math"
	"testing"

	"github.com/larder-db/larder/engine/value"
)

func fillClean(t *testing.T, f *Front, sp *Space, key []byte, val string) {
	t.Helper()
	l := locate(f, sp, key)
	if err := f.Fill(&l, Item{Kind: value.String, Value: []byte(val)}, 0); err != nil {
		t.Fatal(err)
	}
}

func evictAll(f *Front) {
	for range 200 {
		f.Evict(math.MaxInt64, 1000, func(uint32) uint32 { return 0 })
	}
}

// wantInView checks a key's value in a view. An empty want means that the key must be read from the store.
func wantInView(t *testing.T, f *Front, w *Walk, sp *Space, key []byte, want string) {
	t.Helper()
	if it, known := w.Lookup(sp, f.slotOf(sp, key), f.hash(sp, key), key); string(it.Value) != want || known != (want != "") {
		t.Errorf("key %x: got %q (known: %t), want %q", key, it.Value, known, want)
	}
}

func TestSparseViewIgnoresFillsAndEvictions(t *testing.T) {
	f := newFront(t, strongHash, oneSlot)
	sp := f.AddSpace(0, nil, 0)
	for i := range 100 {
		fillClean(t, f, sp, number(i), "stored")
	}
	put(t, f, sp, number(100), []byte("dirty"))
	w := f.BeginSparseView([]*Space{sp}, 0)
	defer w.End()
	put(t, f, sp, number(0), []byte("new"))
	put(t, f, sp, number(100), []byte("new"))
	for i := range 100 {
		fillClean(t, f, sp, number(200+i), "stored")
	}
	evictAll(f)
	if n := w.versions.usage.Versions; n != 2 || f.Stats().Entries != 2 {
		t.Errorf("the view has saved %d versions, and the front has %d entries; want 2 each", n, f.Stats().Entries)
	}
	wantInView(t, f, w, sp, number(0), "")
	wantInView(t, f, w, sp, number(100), "dirty")
}

func TestSparseViewKeepsEntriesThatACheckpointHasCleaned(t *testing.T) {
	for _, checkpointFirst := range []bool{false, true} {
		f := newFront(t, strongHash, oneSlot)
		sp := f.AddSpace(0, nil, 0)
		put(t, f, sp, number(1), []byte("dirty"))
		var checkpoint *Walk
		if checkpointFirst {
			checkpoint = f.BeginCheckpoint()
		}
		w := f.BeginSparseView([]*Space{sp}, 0)
		if !checkpointFirst {
			checkpoint = f.BeginCheckpoint()
		}
		for checkpoint.Settle(true, 1000) {
		}
		if evictAll(f); f.Stats().Entries != 0 {
			t.Fatal("the entry was not evicted")
		}
		wantInView(t, f, w, sp, number(1), "dirty")
		w.End()
	}
}

func TestSparseViewLimit(t *testing.T) {
	f := newFront(t, strongHash, oneSlot)
	sp := f.AddSpace(0, nil, 0)
	w := f.BeginSparseView([]*Space{sp}, 10)
	defer w.End()
	for i := range 100 {
		if got, want := errors.Is(w.Err(), ErrViewLimit), i > 10; got != want {
			t.Fatalf("after %d changes: Err() = %v, want ErrViewLimit only after more than 10", i, w.Err())
		}
		put(t, f, sp, number(i), []byte("new"))
	}
	if n := w.versions.usage.Versions; n > 11 {
		t.Errorf("the view has saved %d versions, want at most 11", n)
	}
}

func TestCollectionViewIgnoresOtherCollections(t *testing.T) {
	f := newFront(t, strongHash, oneSlot)
	sp := f.AddSpace(0, nil, 0)
	f.AddNodes(sp, 1, nil)
	nodes := sp.Nodes
	key := func(collection uint64) []byte { return AppendNodeKey(nil, 77, NodeHash(collection, 1)) }
	put(t, f, nodes, key(1), []byte("old"))
	put(t, f, nodes, key(2), []byte("old"))
	w := f.BeginCollectionView(nodes, 2)
	defer w.End()
	for collection := range uint64(3) {
		put(t, f, nodes, key(collection+1), []byte("new"))
	}
	if n := w.versions.usage.Versions; n != 1 {
		t.Errorf("the view has saved %d versions, want 1", n)
	}
	wantInView(t, f, w, nodes, key(2), "old")
}
