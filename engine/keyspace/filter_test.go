package keyspace

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// coldLookups returns how many of the keys prefix<0> to prefix<n-1> a read would have to look up in the store.
func (h *testKeyspace) coldLookups(prefix string, n int) int {
	var set ColdSet
	h.RLock()
	defer h.RUnlock()
	for i := range n {
		h.CollectCold(&set, []Key{{0, fmt.Append(nil, prefix, i)}})
	}
	return set.Len()
}

func (h *testKeyspace) buildFilters(proceed func() bool) {
	h.t.Helper()
	for more := true; more; {
		var err error
		if more, err = h.BuildFilter(proceed); err != nil {
			h.t.Fatal(err)
		}
	}
}

func TestFiltersAnswerForAbsentKeys(t *testing.T) {
	const keys, probes = 30_000, 6000
	h := open(t, vfs.NewMem())
	defer h.close()
	h.PauseSlotFills(true)
	h.SetFilterLimit(1 << 20)
	h.setMany(0, 0, keys, noTTL)
	h.checkpoint()
	h.evictAll()
	if h.NeedsFilters() || h.coldLookups("absent", probes) < probes/2 {
		t.Fatal("there are filters before any lookup has missed")
	}
	h.setMany(0, keys, keys+probes, noTTL)
	if !h.NeedsFilters() {
		t.Fatal("new keys have not asked for filters")
	}
	all, builds := keys+probes, 0
	h.buildFilters(func() bool {
		if builds++; builds%20 == 1 { // keys become cold behind the scan
			h.setMany(0, all, all+1000, noTTL)
			h.checkpoint()
			h.evictAll()
			all += 1000
		}
		return true
	})
	if got := h.coldLookups("k", all); got != all {
		t.Fatalf("the filters deny %d of %d stored keys", all-got, all)
	}
	if got := h.coldLookups("absent", probes); got > probes/50 {
		t.Errorf("%d of %d absent keys need a lookup", got, probes)
	}
	if used := h.SetFilterLimit(1 << 20); used < keys || used > 3*int64(all) {
		t.Errorf("the filters of %d keys take %d bytes", all, used)
	}
	if used := h.SetFilterLimit(0); used != 0 || h.coldLookups("k", all) != all {
		t.Errorf("after the filters were turned off, they take %d bytes or deny keys", used)
	}
}

func TestFiltersDegradeGraduallyWithTheirLimit(t *testing.T) {
	const keys, probes = 60_000, 8000
	h := open(t, vfs.NewMem())
	defer h.close()
	h.PauseSlotFills(true)
	h.setMany(0, 0, keys, noTTL)
	h.checkpoint()
	for i, c := range []struct{ limit, maxLookups int }{{keys * 3 / 4, probes / 4}, {keys / 4, probes * 4 / 5}} {
		h.evictAll()
		h.SetFilterLimit(0)
		h.SetFilterLimit(int64(c.limit))
		h.setMany(0, keys+i*probes, keys+(i+1)*probes, noTTL)
		h.buildFilters(func() bool { return true })
		if got := h.coldLookups("absent", probes); got > c.maxLookups {
			t.Errorf("with %d bytes, %d of %d absent keys need a lookup, want at most %d", c.limit, got, probes, c.maxLookups)
		}
		if used := h.SetFilterLimit(int64(c.limit)); used > int64(c.limit+c.limit/8) || h.coldLookups("k", keys) != keys {
			t.Errorf("with %d bytes, the filters take %d bytes or deny stored keys", c.limit, used)
		}
		h.checkpoint()
	}
}
