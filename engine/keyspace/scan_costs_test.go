package keyspace

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
)

func TestScansTakeStepsAndReuseTheirMemory(t *testing.T) {
	const keys, maxBytesPerKey = 20_000, 100
	h := open(t, vfs.NewMem())
	defer h.close()
	h.write(func(tx *Tx) {
		for i := range keys {
			tx.Put(0, fmt.Append(nil, "k", i), Entry{Kind: value.String, Value: []byte("v")})
		}
	})
	h.checkpoint()
	h.evictAll()
	var visited int
	scan := func(listsKeys bool) error {
		steps := 0
		pace := func() {
			steps++
			h.mu.Lock() // a read that sleeps must not hold it
			defer h.mu.Unlock()
		}
		_, err := h.DetachWith(DetachOptions{ListsKeys: listsKeys, Pace: pace}, func(tx *Tx) {
			tx.Scan(0, 0, 2*keys, func([]byte, Entry) { visited++ })
		})
		if steps < keys/scanStep {
			t.Errorf("a scan of %d keys took only %d steps", keys, steps)
		}
		return err
	}
	for name, run := range map[string]func() error{
		"SCAN":   func() error { return scan(false) },
		"KEYS":   func() error { return scan(true) },
		"export": func() error { return h.Each(func(*Tx, int, []byte, Entry) error { visited++; return nil }) },
	} {
		var before, after runtime.MemStats
		for range 2 { // the first run fills the block cache
			visited = 0
			runtime.ReadMemStats(&before)
			if err := run(); err != nil || visited != keys {
				t.Fatalf("%s visited %d of %d keys: %v", name, visited, keys, err)
			}
			runtime.ReadMemStats(&after)
		}
		got := (after.TotalAlloc - before.TotalAlloc) / keys
		if got > uint64(maxBytesPerKey*raceFactor) {
			t.Errorf("%s allocates %d bytes per key, want at most %d", name, got, maxBytesPerKey)
		}
	}
}

func TestExportKeepsNoEvictedEntries(t *testing.T) {
	const keys = 4 * scanStep
	h := open(t, vfs.NewMem())
	defer h.close()
	var views front.ViewBudget
	h.SetViewBudget(&views)
	setAll := func(v string) {
		h.write(func(tx *Tx) {
			for i := range keys {
				tx.Put(0, fmt.Append(nil, "k", i), Entry{Kind: value.String, Value: []byte(v)})
			}
		})
		h.checkpoint()
	}
	setAll("old")
	visited := 0
	err := h.Each(func(_ *Tx, _ int, key []byte, e Entry) error {
		if visited == 0 {
			h.evictAll()
			if kept := views.Bytes(); kept > 0 {
				t.Errorf("the view keeps %d bytes of entries that the store has", kept)
			}
			setAll("new")
		}
		visited++
		if string(e.Value) != "old" {
			return fmt.Errorf("%s is %q, want the value from the start of the export", key, e.Value)
		}
		return nil
	})
	if err != nil || visited != keys {
		t.Errorf("visited %d of %d keys: %v", visited, keys, err)
	}
}
