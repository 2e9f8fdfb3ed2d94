package keyspace

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// TestDetachedReadOfManyLargeValues checks that such a read holds one value at a time, sees one point in time, and reports expired keys.
func TestDetachedReadOfManyLargeValues(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	old := strings.Repeat("v", 512<<10)
	var keys []Key
	for i := range 2 * maxCopiedBytes / len(old) {
		keys = append(keys, Key{0, fmt.Append(nil, "key", i)})
		h.set(string(keys[i].Key), old, 0)
	}
	h.checkpoint()
	h.dropCleanEntries()
	h.set("expiring", "v", h.now+1)
	keys = append(keys, Key{0, []byte("expiring")})
	due, err := h.Detach(keys, false, 0, h.now+2, 1, func(tx *Tx) {
		for _, k := range keys[:len(keys)-1] {
			h.set(string(k.Key), "new", 0)
			if e, _ := tx.Get(0, k.Key); string(e.Value) != old || len(tx.view.copies) != 1 {
				t.Errorf("%s is %.10q, among %d copies", k.Key, e.Value, len(tx.view.copies))
			}
			tx.Recycle()
		}
		if _, found := tx.Get(0, []byte("expiring")); found {
			t.Error("an expired key was found")
		}
	})
	if !due || err != nil {
		t.Errorf("due: %t, error: %v", due, err)
	}
}

// TestDetachedReadOfManyColdLists checks that such a read holds the nodes of one list at a time, and none that it has read ahead and
// then found in the front.
func TestDetachedReadOfManyColdLists(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	const length = 1000
	var keys []Key
	for i := range maxKeyViews + 1 {
		keys = append(keys, Key{0, fmt.Append(nil, "key", i)})
		h.write(func(tx *Tx) {
			for l, j := tx.List(0, keys[i].Key), 0; j < length; j++ {
				l.Insert(j, fmt.Appendf(nil, "%0100d", j))
			}
		})
	}
	h.checkpoint()
	h.dropCleanEntries()
	_, err := h.Detach(keys, false, 0, h.now, 1, func(tx *Tx) {
		for _, k := range keys {
			for i := range tx.List(0, k.Key).From(0) {
				if i == length/2 {
					h.write(func(tx *Tx) { formatKey(tx, 0, k.Key) }) // loads the rest
				}
			}
			if copies, ahead := len(tx.view.copies), tx.findCopy(0, k.Key).nodes.ahead.bytes; copies != 1 || ahead != 0 {
				t.Errorf("after %s, the read holds %d copies, and %d bytes that it has read ahead", k.Key, copies, ahead)
			}
			tx.Recycle()
		}
	})
	if err != nil {
		t.Error(err)
	}
}

// TestInterruptedViewsAllowAReplacement checks that each kind of view fails, although the front that it was reading has been freed.
func TestInterruptedViewsAllowAReplacement(t *testing.T) {
	onView := func(o DetachOptions, read func(tx *Tx)) func(*Keyspace, func()) error {
		return func(ks *Keyspace, replace func()) error {
			_, err := ks.DetachWith(o, func(tx *Tx) {
				replace()
				read(tx)
			})
			return err
		}
	}
	for name, read := range map[string]func(ks *Keyspace, replace func()) error{
		"lookup": onView(DetachOptions{Whole: true}, func(tx *Tx) { tx.Get(0, []byte("key1")) }),
		"count":  onView(DetachOptions{Whole: true}, func(tx *Tx) { tx.Len(0) }),
		"scan":   onView(DetachOptions{ListsKeys: true}, func(tx *Tx) { tx.Scan(0, 0, 10, func([]byte, Entry) {}) }),
		"all keys": func(ks *Keyspace, replace func()) error {
			replace = sync.OnceFunc(replace)
			return ks.Each(func(*Tx, int, []byte, Entry) error {
				replace()
				return nil
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := open(t, vfs.NewMem())
			defer h.close()
			h.set("stored", "v", 0)
			h.checkpoint()
			for i := range 100 {
				h.set(fmt.Sprint("key", i), "v", 0)
			}
			err := read(h.Keyspace, func() {
				h.set("key1", "changed", 0)
				keepStore := func() error { return nil }
				if err := h.Replace(keepStore); !errors.Is(err, ErrViewed) {
					t.Errorf("Replace beside a view: got %v, want %v", err, ErrViewed)
				}
				h.InterruptViews()
				if err := h.Replace(keepStore); err != nil {
					t.Errorf("Replace after the interruption: %v", err)
				}
			})
			if !errors.Is(err, ErrViewInterrupted) || errors.Is(err, ErrViewLimit) {
				t.Errorf("the read has ended with %v, want only %v", err, ErrViewInterrupted)
			}
			var keys int64
			if err := h.DetachWhole(0, h.now, 0, nil, func(tx *Tx) { keys = tx.Len(0) }); err != nil || keys != 1 {
				t.Errorf("a later read counts %d keys (%v), want 1", keys, err)
			}
		})
	}
}
