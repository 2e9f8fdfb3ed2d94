package keyspace

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/internal/test/long"
)

// object is the model of a key's value: a list, or a map of members to values.
type object struct {
	kind   value.Kind
	list   []string
	fields map[string]string
}

func (o *object) clone() *object {
	return &object{o.kind, slices.Clone(o.list), maps.Clone(o.fields)}
}

func (o *object) empty() bool { return len(o.list) == 0 && len(o.fields) == 0 }

func (o *object) String() string {
	if o == nil {
		return "none"
	}
	parts := slices.Clone(o.list)
	for _, f := range slices.Sorted(maps.Keys(o.fields)) {
		parts = append(parts, f+"="+o.fields[f])
	}
	return o.kind.String() + " " + strings.Join(parts, ",")
}

// formatKey formats a key's value, as tx sees it, like object.String.
func formatKey(tx *Tx, db int, key []byte) string {
	o := &object{kind: tx.Kind(db, key), fields: map[string]string{}}
	switch o.kind {
	case value.None:
		return "none"
	case value.String:
		e, _ := tx.Peek(db, key)
		o.list = []string{string(e.Value)}
	case value.List:
		for _, v := range tx.List(db, key).From(0) {
			o.list = append(o.list, string(v))
		}
	case value.Hash:
		for f, v := range tx.Hash(db, key).All() {
			o.fields[string(f)] = string(v)
		}
	case value.Set:
		for m := range tx.Set(db, key).All() {
			o.fields[string(m)] = ""
		}
	case value.ZSet:
		for m, s := range tx.ZSet(db, key).From(0) {
			o.fields[string(m)] = fmt.Sprint(s)
		}
	}
	return o.String()
}

// modelKeyspace is a keyspace together with its model.
type modelKeyspace struct {
	*testKeyspace
	r      *rand.Rand
	model  [2]map[string]*object
	stored [2]map[string]*object // the model as of the last checkpoint
}

var modelKeys = []string{"{a}1", "{a}2", "{a}3", "b", "c", "d"}

func (w *modelKeyspace) key() string { return modelKeys[w.r.IntN(len(modelKeys))] }

func cloneModel(m [2]map[string]*object) (out [2]map[string]*object) {
	for db := range m {
		out[db] = map[string]*object{}
		for k, o := range m[db] {
			out[db][k] = o.clone()
		}
	}
	return out
}

// change applies one random change to the keyspace and the model.
func (w *modelKeyspace) change() {
	r, db := w.r, w.r.IntN(2)
	key := w.key()
	switch op := r.IntN(100); {
	case op < 3:
		w.write(func(tx *Tx) { tx.Delete(db, []byte(key)) })
		delete(w.model[db], key)
	case op < 4:
		w.write(func(tx *Tx) { tx.Put(db, []byte(key), Entry{Kind: value.String, Value: []byte("s")}) })
		w.model[db][key] = &object{kind: value.String, list: []string{"s"}}
	case op < 7:
		w.relocate(db, key, op == 4)
	case op == 7 && r.IntN(20) == 0:
		w.write(func(tx *Tx) { tx.Flush(db) })
		w.model[db] = map[string]*object{}
	case op == 8 && r.IntN(10) == 0:
		w.write(func(tx *Tx) { tx.Swap(0, 1) })
		w.model[0], w.model[1] = w.model[1], w.model[0]
	case op == 9:
		w.trim(db, key)
	default:
		w.edit(db, key)
	}
}

func (w *modelKeyspace) relocate(db int, key string, duplicate bool) {
	to, toDB := w.key(), w.r.IntN(2)
	if w.model[db][key] == nil || to == key && toDB == db {
		return
	}
	w.write(func(tx *Tx) {
		if duplicate {
			tx.Copy(db, []byte(key), toDB, []byte(to), 0)
		} else {
			tx.Move(db, []byte(key), toDB, []byte(to))
		}
	})
	w.model[toDB][to] = w.model[db][key].clone()
	if !duplicate {
		delete(w.model[db], key)
	}
}

// trim removes a large range from a long list, or extends a short list.
func (w *modelKeyspace) trim(db int, key string) {
	o := w.model[db][key]
	if o == nil || o.kind != value.List {
		return
	}
	w.write(func(tx *Tx) {
		l := tx.List(db, []byte(key))
		if n := len(o.list); n > 400 {
			from, to := w.r.IntN(n/2), n/2+w.r.IntN(n/2)
			if w.r.IntN(2) == 0 {
				l.RemoveRange(from, to)
				o.list = slices.Delete(o.list, from, to)
				return
			}
			from = to - 1 - w.r.IntN(min(to, 60))
			l.Keep(from, to)
			o.list = slices.Clone(o.list[from:to])
			return
		}
		for i := range 500 {
			v := fmt.Sprint(strings.Repeat("long", 200), i)
			l.Append([]byte(v))
			o.list = append(o.list, v)
		}
	})
}

// edit adds several elements to a collection, or removes several.
func (w *modelKeyspace) edit(db int, key string) {
	r := w.r
	o := w.model[db][key]
	if o == nil {
		o = &object{kind: []value.Kind{value.List, value.Set, value.Hash, value.ZSet}[r.IntN(4)], fields: map[string]string{}}
		w.model[db][key] = o
	}
	n, grow := 1+r.IntN(150), r.IntN(5) > 0
	w.write(func(tx *Tx) {
		for range n {
			m, v := fmt.Sprint("m", r.IntN(3000)), fmt.Sprint(r.IntN(100))
			switch o.kind {
			case value.List:
				editList(tx, db, key, o, r.IntN(len(o.list)+1), m, grow)
			case value.Set, value.Hash, value.ZSet:
				editMembers(tx, db, key, o, m, v, grow)
			}
		}
	})
	if o.empty() {
		delete(w.model[db], key)
	}
}

func editList(tx *Tx, db int, key string, o *object, at int, v string, grow bool) {
	l := tx.List(db, []byte(key))
	if grow {
		l.Insert(at, []byte(v))
		o.list = slices.Insert(o.list, at, v)
	} else if at < len(o.list) {
		l.RemoveRange(at, at+1)
		o.list = slices.Delete(o.list, at, at+1)
	}
}

func editMembers(tx *Tx, db int, key string, o *object, m, v string, grow bool) {
	k, b := []byte(key), []byte(m)
	switch {
	case o.kind == value.Set && grow:
		tx.Set(db, k).Add(b)
		v = ""
	case o.kind == value.Set:
		tx.Set(db, k).Remove(b)
	case o.kind == value.Hash && grow:
		tx.Hash(db, k).Set(b, []byte(v))
	case o.kind == value.Hash:
		tx.Hash(db, k).Delete(b)
	case grow:
		var score float64
		fmt.Sscan(v, &score)
		tx.ZSet(db, k).Set(b, score)
	default:
		tx.ZSet(db, k).Remove(b)
	}
	if grow {
		o.fields[m] = v
	} else {
		delete(o.fields, m)
	}
}

// compare reads a key in a random mode, and compares it with the model.
func (w *modelKeyspace) compare(db int, key string) {
	w.t.Helper()
	want := w.model[db][key].String()
	var got string
	var tx Tx
	readMode := w.r.IntN(3)
	switch readMode {
	case 0:
		w.RLock()
		tx.Begin(w.Keyspace, Reading, 0, w.now, 1)
		got = formatKey(&tx, db, []byte(key))
		w.RUnlock()
	case 1:
		w.Lock()
		tx.Begin(w.Keyspace, Riding, 0, w.now, 1)
		got = formatKey(&tx, db, []byte(key))
		w.Unlock()
	}
	if readMode == 2 || tx.Cold() {
		_, err := w.Detach([]Key{{db, []byte(key)}}, false, 0, w.now, 1, func(tx *Tx) { got = formatKey(tx, db, []byte(key)) })
		if err != nil {
			w.t.Fatal(err)
		}
	}
	if tx.Err() != nil {
		w.t.Fatal(tx.Err())
	}
	if got != want {
		w.t.Fatalf("database %d, key %s, read mode %d: got %.300s\nwant %.300s", db, key, readMode, got, want)
	}
}

// upkeep runs a random background operation.
func (w *modelKeyspace) upkeep() {
	switch w.r.IntN(8) {
	case 0:
		w.checkpoint()
		w.stored = cloneModel(w.model)
	case 1: // changes during a checkpoint
		c, err := w.BeginCheckpoint()
		if err != nil {
			w.t.Fatal(err)
		}
		w.stored = cloneModel(w.model)
		c.Pace = func() { w.change() }
		w.index++
		if err := c.Commit(w.index, 1, nil, 0); err != nil {
			w.t.Fatal(err)
		}
	case 2: // a cancelled checkpoint
		c, err := w.BeginCheckpoint()
		if err != nil {
			w.t.Fatal(err)
		}
		for range 5 {
			w.change()
		}
		c.Cancel()
	case 3: // simulates a crash, which loses all changes since the last checkpoint
		w.reopen()
		w.model = cloneModel(w.stored)
	case 4:
		w.SetBudget(1 + int64(w.r.IntN(200<<10)))
		for range 20 {
			w.Upkeep()
		}
		w.SetBudget(0)
	default:
		for range w.r.IntN(10) {
			w.Upkeep()
		}
	}
}

func TestCollectionsMatchModel(t *testing.T) {
	steps := long.Shrink(long.Or(700, 350), 100) / raceFactor
	for seed := range uint64(long.Or(4, 1)) {
		w := &modelKeyspace{testKeyspace: open(t, vfs.NewMem()), r: rand.New(rand.NewPCG(seed, 77))}
		w.model = cloneModel(w.model)
		w.stored = cloneModel(w.model)
		for range steps {
			w.change()
			if w.r.IntN(4) == 0 {
				w.upkeep()
			}
			w.compare(w.r.IntN(2), w.key())
		}
		for db := range w.model {
			for _, key := range modelKeys {
				w.compare(db, key)
			}
		}
		w.wantNodesFreed()
		w.close()
	}
}

// wantNodesFreed deletes all keys, and checks that no node remains in the front or the store.
func (w *modelKeyspace) wantNodesFreed() {
	w.t.Helper()
	w.write(func(tx *Tx) {
		for db := range 2 {
			for _, key := range modelKeys {
				tx.Delete(db, []byte(key))
			}
		}
	})
	w.checkpoint()
	for w.Upkeep() {
	}
	w.checkpoint()
	if len(w.mu.dead)+len(w.mu.toDrop)+len(w.mu.toFree) != 0 {
		w.t.Fatalf("%d deleted collections are still tracked, want 0", len(w.mu.dead))
	}
	for _, sp := range w.front.Spaces() {
		if sp.Len() != 0 {
			w.t.Fatalf("namespace %x has %d entries, want 0", sp.Number, sp.Len())
		}
		if !sp.OfNodes() {
			continue // the lookup of a missing key may have left a clean tombstone
		}
		for slot := uint16(0); slot < front.Slots; {
			slot = w.front.Range(sp, slot, 0, 1, func(r front.Record) {
				w.t.Fatalf("node %x of slot %d is left in the front", r.Hash, r.Slot)
			}).Slot
		}
		wantNoRecords(w.t, w.store, sp)
	}
}

func wantNoRecords(t testing.TB, s *store.Store, sp *front.Space) {
	t.Helper()
	v, err := s.View()
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	it, err := v.Iter(store.InNamespace(sp.Number))
	if err != nil {
		t.Fatal(err)
	}
	for it.Next() {
		t.Fatalf("namespace %x still has the record %x", sp.Number, it.Key())
	}
	if err := it.Close(); err != nil {
		t.Fatal(err)
	}
}

// A detached read sees a collection as of its start, regardless of later changes.
func TestDetachedReadSeesSnapshotOfNodes(t *testing.T) {
	for _, cold := range []bool{false, true} {
		h := open(t, vfs.NewMem())
		const n = 100_000 // large enough that RemoveRange drops nodes without reading them
		add := func(from, to int) {
			h.write(func(tx *Tx) {
				l := tx.List(0, []byte("k"))
				for i := from; i < to; i++ {
					l.Insert(i, fmt.Append(nil, i))
				}
			})
		}
		add(0, n)
		if cold {
			h.checkpoint()
			h.dropCleanEntries()
		}
		_, err := h.Detach([]Key{{0, []byte("k")}}, false, 0, h.now, 1, func(tx *Tx) {
			next := 0
			for i, v := range tx.List(0, []byte("k")).From(0) {
				if i != next || string(v) != fmt.Sprint(i) {
					t.Fatalf("element %d is %q, want element %d", i, v, next)
				}
				switch i {
				case 10:
					h.write(func(tx *Tx) { tx.List(0, []byte("k")).RemoveRange(5, n/2) })
				case 20:
					h.del("k")
				case 30:
					h.checkpoint()
				case 40:
					for h.Upkeep() {
					}
					add(0, 100)
				case 50:
					h.write(func(tx *Tx) { tx.Flush(0) })
				}
				next++
			}
			if next != n {
				t.Fatalf("the list ended after %d elements, want %d", next, n)
			}
		})
		if err != nil {
			t.Fatal(err)
		}
		h.close()
	}
}

// Changing one field of a large hash dirties only the nodes on its path.
func TestFieldUpdateDirtiesOnlyItsPath(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.write(func(tx *Tx) {
		x := tx.Hash(0, []byte("h"))
		for i := range 50000 {
			x.Set(fmt.Append(nil, "field", i), []byte("value"))
		}
	})
	h.checkpoint()
	h.write(func(tx *Tx) { tx.Hash(0, []byte("h")).Set([]byte("field77"), []byte("other")) })
	if s := h.Stats(); s.DirtyKeys != 1 {
		t.Fatalf("replacing a value dirtied %d entries, want only its leaf", s.DirtyKeys)
	}
	h.write(func(tx *Tx) { tx.Hash(0, []byte("h")).Set([]byte("new"), []byte("other")) })
	if s := h.Stats(); s.DirtyKeys > 6 {
		t.Fatalf("adding a field dirtied %d entries, want at most 6", s.DirtyKeys)
	}
	h.checkpoint()
	h.dropCleanEntries()
	h.write(func(tx *Tx) { tx.Hash(0, []byte("h")).Set([]byte("field78"), []byte("other")) })
	if s := h.Stats(); s.Entries > SlotFill {
		t.Fatalf("changing a cold hash loaded %d entries, want at most %d", s.Entries, SlotFill)
	}
}

// A read of much of a large collection aborts under the shared lock, and runs detached instead. A read of a few elements completes
// immediately.
func TestLongReadsAreDetached(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	const n = 500_000
	h.write(func(tx *Tx) {
		l := tx.List(0, []byte("k"))
		for i := range n {
			l.Insert(i, fmt.Append(nil, i))
		}
	})
	count := func(tx *Tx) (read int) {
		for range tx.List(0, []byte("k")).From(0) {
			read++
		}
		return read
	}
	var tx Tx
	h.RLock()
	tx.Begin(h.Keyspace, Reading, 0, h.now, 1)
	read := count(&tx)
	cold := tx.Cold()
	tx.Again(Reading, 0)
	at := string(tx.List(0, []byte("k")).At(n / 2))
	h.RUnlock()
	if !cold || read >= n/2 {
		t.Fatalf("%d elements were read on the loop (aborted: %t), want an abort before half of them", read, cold)
	}
	if tx.Cold() || at != fmt.Sprint(n/2) {
		t.Fatalf("reading one element returned %q (aborted: %t), want %d", at, tx.Cold(), n/2)
	}
	if _, err := h.Detach([]Key{{0, []byte("k")}}, false, 0, h.now, 1, func(tx *Tx) { read = count(tx) }); err != nil || read != n {
		t.Fatalf("a detached read returned %d elements (%v), want %d", read, err, n)
	}
}

// WarmFor loads the nodes that a change of a cold collection reads first, before the lock is taken. Its trial runs change nothing.
func TestWarmForFetchesThePath(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.write(func(tx *Tx) {
		x := tx.Hash(0, []byte("h"))
		for i := range 200000 {
			x.Set(fmt.Append(nil, "field", i), []byte("value"))
		}
	})
	h.checkpoint()
	h.dropCleanEntries()
	h.want("h", func() string { v, _ := h.get("h"); return v }()) // loads only the root
	change := func(tx *Tx) { tx.Hash(0, []byte("h")).Set([]byte("field77"), []byte("other")) }
	var tried trial
	if err := h.runTrial(&tried, 0, 0, change); err != nil || len(tried.misses) == 0 {
		t.Fatalf("a trial missed %d nodes (%v), want at least 1", len(tried.misses), err)
	}
	if err := h.warmFor(new(trial), 0, 0, change); err != nil {
		t.Fatal(err)
	}
	if err := h.runTrial(&tried, 0, 0, change); err != nil || len(tried.misses) != 0 {
		t.Fatalf("a trial after WarmFor missed %d nodes (%v), want 0", len(tried.misses), err)
	}
	if s := h.Stats(); s.DirtyKeys != 0 {
		t.Fatalf("trials dirtied %d entries, want 0", s.DirtyKeys)
	}
	h.write(func(tx *Tx) {
		if v, _ := tx.Hash(0, []byte("h")).Get([]byte("field77")); string(v) != "value" {
			t.Fatalf("the field is %q, want it unchanged", v)
		}
	})
}

// Trimming a cold list does not load the removed elements. The next checkpoint deletes them from the store.
func TestTrimDoesNotLoadRemovedElements(t *testing.T) {
	const n = 8000
	trims := []func(l *collection.List){
		func(l *collection.List) { l.RemoveRange(0, n/2) },
		func(l *collection.List) { l.Keep(n-10, n) },
	}
	for i, left := range []int{n / 2, 10} {
		h := open(t, vfs.NewMem())
		text := func(i int) string { return fmt.Sprint(strings.Repeat("long", 200), i) }
		h.write(func(tx *Tx) {
			for i := range n {
				tx.List(0, []byte("k")).Append([]byte(text(i)))
			}
		})
		h.checkpoint()
		h.dropCleanEntries()
		before := h.front.Stats().Live
		h.write(func(tx *Tx) { trims[i](tx.List(0, []byte("k"))) })
		if grown := h.front.Stats().Live - before; grown > n*800/20 {
			t.Errorf("trimming to %d elements loaded %d bytes, want at most a twentieth of the list", left, grown)
		}
		h.checkpoint()
		h.reopen()
		h.write(func(tx *Tx) {
			l := tx.List(0, []byte("k"))
			if first, last := string(l.At(0)), string(l.At(left-1)); l.Len() != left || first != text(n-left) || last != text(n-1) {
				t.Errorf("%d elements are left, from %.12q to %.12q; want the last %d", l.Len(), first, last, left)
			}
		})
		if nodes := h.mu.dbs[0].Nodes.Len(); nodes > int64(left) {
			t.Errorf("%d elements occupy %d nodes, want at most one each", left, nodes)
		}
		h.del("k")
		h.checkpoint()
		wantNoRecords(t, h.store, h.mu.dbs[0].Nodes)
		h.close()
	}
}
