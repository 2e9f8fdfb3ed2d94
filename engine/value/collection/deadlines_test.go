package collection

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/race"
)

// endingField is a field of the model: its value, and when it ends.
type endingField struct {
	val string
	at  int64 // 0: never
}

type endingHash map[string]endingField

// first is the earliest deadline.
func (h endingHash) first() (at int64) {
	for _, f := range h {
		if f.at != 0 && (at == 0 || f.at < at) {
			at = f.at
		}
	}
	return at
}

// expire moves what has ended at now to ended.
func (h endingHash) expire(now int64, ended map[string]bool) {
	for name, f := range h {
		if f.at != 0 && now > f.at {
			delete(h, name)
			ended[name] = true
		}
	}
}

// TestDeadlinesAreTheirModel: fields that have ended are as if they were not there, be they removed or not.
func TestDeadlinesAreTheirModel(t *testing.T) {
	race.SkipSequential(t)
	for seed := range long.Or[uint64](6, 3) {
		r := rand.New(rand.NewPCG(seed, 9))
		m := newMemory(t)
		var h Hash
		h.Open(m)
		model, ended := endingHash{}, map[string]bool{}
		m.now = 1 << 40
		for i := range rounds {
			if m.now += r.Int64N(2); r.IntN(1000) == 0 {
				m.now += 1000
			}
			if model.expire(m.now, ended); len(model) == 0 {
				if m.root != nil && !h.Over() {
					t.Fatalf("a hash of %d ended fields is there", len(ended))
				}
				m.Drop()
				clear(ended)
			}
			f, v := member(r, 1500), member(r, 100)
			name := string(f)
			old, there := model[name]
			switch op := r.IntN(20); {
			case op < 6 && growing(i), op < 1:
				if h.Set(f, v) == there {
					t.Fatalf("Set(%q) of a field that is there: %v", f, there)
				}
				model[name] = endingField{string(v), 0}
			case op < 9 && growing(i):
				if h.Update(f, v) == there {
					t.Fatalf("Update(%q) of a field that is there: %v", f, there)
				}
				model[name] = endingField{string(v), old.at}
			case op < 10:
				if h.Delete(f) != there {
					t.Fatalf("Delete(%q) of a field that is there: %v", f, there)
				}
				delete(model, name)
			case op < 12:
				h.SetDeadline(f, 0)
				if there {
					model[name] = endingField{old.val, 0}
				}
			case op < 18:
				at := m.now + r.Int64N(5000)
				h.SetDeadline(f, at)
				if there {
					model[name] = endingField{old.val, at}
				}
			case op < 19:
				if got := h.Expire(1<<30, nil); got != len(ended) {
					t.Fatalf("Expire removed %d fields, want %d", got, len(ended))
				}
				clear(ended)
			}
			if model[name] != (endingField{}) {
				delete(ended, name)
			}
			at, ok := h.Deadline(f)
			if want, there := model[name]; ok != there || at != want.at {
				t.Fatalf("the deadline of %q is %d, %v, want %d, %v", f, at, ok, want.at, there)
			}
			if first := h.FirstDeadline(); first != model.first() {
				t.Fatalf("%d is the earliest deadline, want %d", first, model.first())
			}
			if len(model) == 0 {
				clear(ended)
			}
			if i%97 == 0 || len(model) == 0 {
				m.check(pairs)
				values := map[string]string{}
				for name, f := range model {
					values[name] = f.val
				}
				checkHash(t, &h, values)
			}
		}
	}
}

// TestExpireTakesTurns: a large hash may lose its fields a bounded number at a time, and goes with the last one.
func TestExpireTakesTurns(t *testing.T) {
	m := newMemory(t)
	var h Hash
	h.Open(m)
	const fields, least = 5000, 700
	name := func(i int) []byte { return fmt.Append(nil, "field ", i) }
	for i := range fields {
		h.Set(name(i), []byte("v"))
		h.SetDeadline(name(i), int64(100+i/1000))
	}
	h.Set([]byte("stays"), nil)
	m.now = 1000
	for left := fields; left > 0; {
		n := h.Expire(least, nil)
		if n != min(least, left) || h.Len() != 1 || h.core.Len() != 1+left-n {
			t.Fatalf("%d of %d fields went, %d are there, and %d show", n, left, h.core.Len(), h.Len())
		}
		left -= n
		m.check(pairs)
	}
	if m.due = 0; value.FirstDeadline(value.Hash, m.enc, m.root) != 0 || len(m.root) != rootSize {
		t.Fatal("a hash without deadlines keeps room for them")
	}
	h.SetDeadline([]byte("stays"), 2000)
	m.now = 2000
	stays := !h.Over()
	m.now++
	if !stays || !h.Over() || h.Expire(1, nil) != 1 || m.root != nil || len(m.nodes) > 0 {
		t.Fatal("the hash did not go with its last field")
	}
}

// TestPairsWithDeadlines: a pair is what it was made of, whatever its field's length, and one without a deadline pays nothing.
func TestPairsWithDeadlines(t *testing.T) {
	for _, n := range []int{0, 1, 127, 128, 300, 1 << 14, 1 << 21} {
		field := []byte(strings.Repeat("f", n))
		for _, at := range []int64{0, 1, 1 << 32, LastDeadline} {
			e := appendTimedPair(nil, field, []byte("value"), at)
			key, val, got := openPair(e)
			if !bytes.Equal(key, field) || string(val) != "value" || got != at || !bytes.Equal(pairs.keyOf(e), field) || string(valueOf(e)) != "value" || deadlineOf(e) != at {
				t.Fatalf("a field of %d bytes that ends at %d came back with %d bytes, %q, %d", n, at, len(key), val, got)
			}
		}
		if e := appendTimedPair(nil, field, nil, 0); !bytes.Equal(e, appendPair(nil, field, nil)) {
			t.Fatal("a field without a deadline has room for one")
		}
	}
}
