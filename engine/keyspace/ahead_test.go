package keyspace

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/value"
)

// A hash moves to a new block while a checkpoint retains the old one. A location that was looked up earlier must not be used.
func TestPrefetchedKeyThatMoves(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.write(func(tx *Tx) {
		tx.Hash(0, []byte("h")).Set([]byte("f"), []byte("old"))
		tx.Put(0, []byte("other"), Entry{Value: []byte("v")})
	})
	c, err := h.BeginCheckpoint()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Cancel()
	h.write(func(tx *Tx) {
		for _, key := range []string{"h", "other", "h"} {
			tx.Expect(0, []byte(key))
		}
		tx.Approach()
		want := bytes.Repeat([]byte("new"), 10)
		tx.Hash(0, []byte("h")).Set([]byte("f"), want)
		if e, ok := tx.Get(0, []byte("other")); !ok || string(e.Value) != "v" {
			t.Errorf("other is %q, want v", e.Value)
		}
		if v, _ := tx.Hash(0, []byte("h")).Get([]byte("f")); !bytes.Equal(v, want) {
			t.Errorf("the field is %q, want %q", v, want)
		}
	})
}

// A key that was looked up before its slot was disowned is no longer visible.
func TestCachedLookupIsDroppedWithItsSlot(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.set("k", "v", 0)
	slot := Slot([]byte("k"))
	h.write(func(tx *Tx) {
		if _, ok := tx.Get(0, []byte("k")); !ok {
			t.Error("the key is missing")
		}
		for _, step := range []SlotStep{Freeze, Disown} {
			if err := tx.StepSlots(step, 1, 1, []SlotRange{{From: slot, To: slot}}); err != nil {
				t.Fatal(err)
			}
		}
		tx.Again(Writing, 0)
		if _, ok := tx.Get(0, []byte("k")); ok || tx.Kind(0, []byte("k")) != value.None {
			t.Error("the key is still visible after its slot was disowned")
		}
	})
}

// Members of sets of all sizes are added, removed and looked up in prefetched windows, during checkpoints.
func TestPrefetchedMembersMatchModel(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	r := rand.New(rand.NewPCG(7, 8))
	keys := []string{"large", "{large}2", "middle", "small"}
	sizes := []int{20_000, 5000, 600, 50}
	model := make([]map[string]bool, len(keys))
	for i, n := range sizes {
		model[i] = map[string]bool{}
		h.write(func(tx *Tx) {
			for j := range n / 2 {
				m := fmt.Sprint("m", j)
				tx.Set(0, []byte(keys[i])).Add([]byte(m))
				model[i][m] = true
			}
		})
	}
	type step struct{ set, do int }
	for round := range 500 {
		var c *Checkpoint
		if round%3 == 0 {
			var err error
			if c, err = h.BeginCheckpoint(); err != nil {
				t.Fatal(err)
			}
		}
		for range 4 {
			h.write(func(tx *Tx) {
				var steps [Window]step
				var members [Window][]byte
				for i := range steps {
					steps[i] = step{r.IntN(len(keys)), r.IntN(3)}
					members[i] = fmt.Append(nil, "m", r.IntN(sizes[steps[i].set]))
					tx.Expect(0, []byte(keys[steps[i].set]))
				}
				tx.Approach()
				for i, s := range steps {
					x, m := tx.Set(0, []byte(keys[s.set])), string(members[i])
					var got, want bool
					switch s.do {
					case 0:
						got, want = x.Add(members[i]), !model[s.set][m]
						model[s.set][m] = true
					case 1:
						got, want = x.Remove(members[i]), model[s.set][m]
						delete(model[s.set], m)
					default:
						got, want = x.Has(members[i]), model[s.set][m]
					}
					if got != want || x.Len() != len(model[s.set]) {
						t.Fatalf("round %d: step %+v on %s returned %v, want %v; the set has %d members, want %d", round, s, m, got, want, x.Len(), len(model[s.set]))
					}
				}
			})
		}
		if c != nil {
			c.Cancel()
		}
	}
}
