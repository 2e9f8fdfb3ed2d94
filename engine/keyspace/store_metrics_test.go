package keyspace

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/value"
)

func TestStoreMetricsCountOverwrittenRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := open(t, vfs.NewMem())
		defer h.close()
		for version := range 3 {
			h.write(func(tx *Tx) {
				for i := range 2000 {
					tx.Put(0, fmt.Append(nil, "k", i), Entry{Kind: value.String, Value: []byte(sessionValue(i, version)[:40])})
				}
			})
			h.checkpoint()
		}
		synctest.Wait() // for Pebble's statistics
		if m := h.StoreMetrics(); m.GarbageBytes < m.LiveBytes*3/2 || m.GarbageBytes > m.LiveBytes*5/2 {
			t.Errorf("three versions of each key: %d bytes of garbage and %d live ones, want twice as many", m.GarbageBytes, m.LiveBytes)
		}
		if err := h.store.Reclaim(t.Context()); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if m := h.StoreMetrics(); m.GarbageBytes > m.LiveBytes/100 {
			t.Errorf("after a compaction: %d bytes of garbage and %d live ones", m.GarbageBytes, m.LiveBytes)
		}
	})
}
