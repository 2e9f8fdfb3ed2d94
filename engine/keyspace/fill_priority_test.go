package keyspace

import (
	"slices"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// queueFetches calls enqueue while no worker runs, and then lets one worker serve the queues.
func (h *testKeyspace) queueFetches(enqueue func()) {
	h.SetFillWorkers(1)
	h.fills.mu.Lock()
	h.fills.mu.active += DefaultFillWorkers
	h.fills.mu.Unlock()
	enqueue()
	h.fills.mu.Lock()
	h.fills.mu.active -= DefaultFillWorkers
	h.addFillWorkerLocked(1)
	h.fills.mu.Unlock()
	h.fills.batches.Wait()
}

func TestUrgentAndSmallFillsOvertakeBulk(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	const bulk = 4 * maxBatchKeys
	keys, _ := h.storeCold(make([]int, bulk+2))
	var mu sync.Mutex
	var order []string
	fetch := func(name string, class fillClass, keys []Key) {
		h.startFetch(h.coldAmong(keys), class, nil, func(error) {
			mu.Lock()
			defer mu.Unlock()
			order = append(order, name)
		})
	}
	h.queueFetches(func() {
		fetch("bulk", bulkFill, keys[:bulk])
		fetch("small", smallFill, keys[bulk:bulk+1])
		fetch("urgent", urgentFill, keys[bulk+1:])
		fetch("promoted", urgentFill, keys[bulk/2:bulk/2+1])
	})
	if want := []string{"urgent", "promoted", "small", "bulk"}; !slices.Equal(order, want) {
		t.Errorf("the fetches ended in the order %q, want %q", order, want)
	}
}

func TestAbandonedFillsAreDropped(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	keys, _ := h.storeCold(make([]int, 2*maxBatchKeys))
	unwanted, shared := keys[:maxBatchKeys], keys[maxBatchKeys:]
	ended := 0
	h.queueFetches(func() {
		left := FetchOptions{Bulk: true, Abandoned: func() bool { return true }}
		h.StartFetchWith(h.coldAmong(unwanted), left, func(error) { ended++ })
		h.StartFetchWith(h.coldAmong(shared), left, func(error) { ended++ })
		h.StartFetch(h.coldAmong(shared), func(error) { ended++ })
	})
	if cold, dropped := h.coldAmong(unwanted).Len(), h.ColdReads().Abandoned; cold != len(unwanted) || dropped != int64(cold) {
		t.Errorf("%d abandoned keys are cold and %d were counted, want %d", cold, dropped, len(unwanted))
	}
	if cold := h.coldAmong(shared).Len(); cold != 0 || ended != 3 {
		t.Errorf("%d keys that another client needs are cold, and %d fetches have ended, want 0 and 3", cold, ended)
	}
}

// The batches of a request share an array. After a promotion, the newest batch of a class may be in the middle of it.
func TestFillThatJoinsAPromotedBatchDisplacesNoOther(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	const bulk = maxBatchKeys + 2 // two batches with room for more
	keys, _ := h.storeCold(make([]int, bulk+1))
	h.queueFetches(func() {
		h.startFetch(h.coldAmong(keys[:bulk]), bulkFill, nil, nil)
		first := h.fills.mu.queues.byClass[bulkFill][0].entries[0]
		h.startFetch(&ColdSet{entries: []coldEntry{first}}, urgentFill, nil, nil)
		h.startFetch(h.coldAmong(keys[bulk:]), urgentFill, nil, nil)
	})
	if cold, inFlight := h.coldAmong(keys).Len(), len(h.fills.mu.inFlight); cold != 0 || inFlight != 0 {
		t.Errorf("%d keys are cold and %d fills are in flight for ever, want none", cold, inFlight)
	}
}
