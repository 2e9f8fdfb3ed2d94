package collection

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/test/long"
)

// expiringField is the model's value and deadline of a field.
type expiringField struct {
	val string
	at  int64 // 0 if the field does not expire
}

type expiringHash map[string]expiringField

// first returns the earliest deadline.
func (h expiringHash) first() (at int64) {
	for _, f := range h {
		if f.at != 0 && (at == 0 || f.at < at) {
			at = f.at
		}
	}
	return at
}

// expire moves the fields whose deadline is before now into expired.
func (h expiringHash) expire(now int64, expired map[string]bool) {
	for name, f := range h {
		if f.at != 0 && now > f.at {
			delete(h, name)
			expired[name] = true
		}
	}
}

// Expired fields are invisible, whether or not they have been removed yet.
func TestFieldDeadlinesMatchModel(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	for seed := range long.Shrink(long.Or[uint64](6, 3), 1) {
		r := rand.New(rand.NewPCG(seed, 9))
		m := newMemHome(t)
		var h Hash
		h.Open(m)
		model, expired := expiringHash{}, map[string]bool{}
		m.now = 1 << 40
		for i := range rounds {
			if m.now += r.Int64N(2); r.IntN(1000) == 0 {
				m.now += 1000
			}
			if model.expire(m.now, expired); len(model) == 0 {
				if m.root != nil && !h.Over() {
					t.Fatalf("the hash has not expired, although all %d of its fields have", len(expired))
				}
				m.Drop()
				clear(expired)
			}
			f, v := member(r, 1500), member(r, 100)
			name := string(f)
			old, exists := model[name]
			switch op := r.IntN(20); {
			case op < 6 && growing(i), op < 1:
				if h.Set(f, v) == exists {
					t.Fatalf("Set(%q) = %v, want %v", f, exists, !exists)
				}
				model[name] = expiringField{string(v), 0}
			case op < 9 && growing(i):
				if h.Update(f, v) == exists {
					t.Fatalf("Update(%q) = %v, want %v", f, exists, !exists)
				}
				model[name] = expiringField{string(v), old.at}
			case op < 10:
				if h.Delete(f) != exists {
					t.Fatalf("Delete(%q) = %v, want %v", f, !exists, exists)
				}
				delete(model, name)
			case op < 12:
				h.SetDeadline(f, 0)
				if exists {
					model[name] = expiringField{old.val, 0}
				}
			case op < 18:
				at := m.now + r.Int64N(5000)
				h.SetDeadline(f, at)
				if exists {
					model[name] = expiringField{old.val, at}
				}
			case op < 19:
				if got := h.Expire(1<<30, nil); got != len(expired) {
					t.Fatalf("Expire removed %d fields, want %d", got, len(expired))
				}
				clear(expired)
			}
			if model[name] != (expiringField{}) {
				delete(expired, name)
			}
			at, ok := h.Deadline(f)
			if want, exists := model[name]; ok != exists || at != want.at {
				t.Fatalf("the deadline of %q is %d, %v, want %d, %v", f, at, ok, want.at, exists)
			}
			if first := h.FirstDeadline(); first != model.first() {
				t.Fatalf("FirstDeadline() = %d, want %d", first, model.first())
			}
			if len(model) == 0 {
				clear(expired)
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

// A large hash removes expired fields in bounded batches, and is deleted with its last field.
func TestExpireRemovesFieldsInBatches(t *testing.T) {
	m := newMemHome(t)
	var h Hash
	h.Open(m)
	const fields, batchSize = 5000, 700
	name := func(i int) []byte { return fmt.Append(nil, "field ", i) }
	for i := range fields {
		h.Set(name(i), []byte("v"))
		h.SetDeadline(name(i), int64(100+i/1000))
	}
	h.Set([]byte("stays"), nil)
	m.now = 1000
	for left := fields; left > 0; {
		n := h.Expire(batchSize, nil)
		if n != min(batchSize, left) || h.Len() != 1 || h.core.Len() != 1+left-n {
			t.Fatalf("Expire removed %d of %d fields; %d are stored and %d visible", n, left, h.core.Len(), h.Len())
		}
		left -= n
		m.check(pairs)
	}
	if m.due = 0; value.FirstDeadline(value.Hash, m.enc, m.root) != 0 || len(m.root) != rootSize {
		t.Fatal("a hash without deadlines still reserves space for them")
	}
	h.SetDeadline([]byte("stays"), 2000)
	m.now = 2000
	aliveAtDeadline := !h.Over()
	m.now++
	if !aliveAtDeadline || !h.Over() || h.Expire(1, nil) != 1 || m.root != nil || len(m.nodes) > 0 {
		t.Fatal("the hash was not deleted exactly when its last field expired")
	}
}

// Pairs round-trip for every field length, and a pair without a deadline uses no space for one.
func TestPairsWithDeadlines(t *testing.T) {
	for _, n := range []int{0, 1, 127, 128, 300, 1 << 14, 1 << 21} {
		field := []byte(strings.Repeat("f", n))
		for _, at := range []int64{0, 1, 1 << 32, LastDeadline} {
			e := appendTimedPair(nil, field, []byte("value"), at)
			key, val, got := openPair(e)
			if !bytes.Equal(key, field) || string(val) != "value" || got != at || !bytes.Equal(pairs.keyOf(e), field) || string(valueOf(e)) != "value" || deadlineOf(e) != at {
				t.Fatalf("a field of %d bytes with deadline %d was decoded with %d bytes, value %q and deadline %d", n, at, len(key), val, got)
			}
		}
		if e := appendTimedPair(nil, field, nil, 0); !bytes.Equal(e, appendPair(nil, field, nil)) {
			t.Fatal("a field without a deadline reserves space for one")
		}
	}
}
