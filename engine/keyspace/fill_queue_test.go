package keyspace

import (
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
)

// storeCold stores keys with values of the given sizes, and reopens the key space so that fills take single keys.
func (h *testKeyspace) storeCold(sizes []int) (keys []Key, values []string) {
	for i, size := range sizes {
		keys = append(keys, Key{0, fmt.Append(nil, "{tag}", i)})
		values = append(values, fmt.Sprint(i, strings.Repeat("v", size)))
		h.set(string(keys[i].Key), values[i], 0)
	}
	h.checkpoint()
	h.reopen()
	h.memory.exceedsBudget.Store(true)
	h.fills.recordSize.Store(1)
	return keys, values
}

func (h *testKeyspace) coldAmong(keys []Key) *ColdSet {
	var set ColdSet
	h.RLock()
	defer h.RUnlock()
	h.CollectCold(&set, keys)
	return &set
}

func TestPauseSlotFills(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	keys, _ := h.storeCold([]int{1, 1, 1})
	h.memory.exceedsBudget.Store(false)
	for i, c := range []struct{ paused, lastIsCold bool }{{true, true}, {false, false}} {
		h.PauseSlotFills(c.paused)
		if err := h.Fetch(keys[i : i+1]); err != nil {
			t.Fatal(err)
		}
		if cold := h.coldAmong(keys[2:]).Len() > 0; cold != c.lastIsCold {
			t.Errorf("paused %t: another key of the slot is cold: %t, want %t", c.paused, cold, c.lastIsCold)
		}
	}
}

func TestBatchesFillEveryKey(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	sizes := make([]int, 300)
	for i := 0; i < len(sizes); i += 10 {
		sizes[i] = maxBatchBytes / 3 // so that batches are interrupted
	}
	keys, values := h.storeCold(sizes)
	wanted := append(keys[:len(keys):len(keys)], Key{0, []byte("{tag}missing")}, keys[0])
	var all sync.WaitGroup
	for range 4 {
		all.Add(1)
		h.StartFetch(h.coldAmong(wanted), func(err error) {
			defer all.Done()
			if err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	if n := h.coldAmong(wanted).Len(); n > 0 {
		t.Errorf("%d keys are still cold", n)
	}
	for i, k := range keys {
		h.want(string(k.Key), values[i])
	}
	if val, ok := h.get("{tag}missing"); ok {
		t.Errorf("a missing key has the value %.20q", val)
	}
	h.wantEntriesOnce()
}

// A key is changed, checkpointed and evicted between the read and the insertion of a batch.
func TestBatchNeverInsertsStaleRecord(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	keys, _ := h.storeCold([]int{1})
	b := fillBuffers{reads: []fillRead{{coldEntry: &h.coldAmong(keys).entries[0]}}}
	h.prepareReads(&b)
	if err := h.readRecords(&b); err != nil {
		t.Fatal(err)
	}
	h.set(string(keys[0].Key), "new", 0)
	h.checkpoint()
	h.dropCleanEntries()
	if err := h.insertRecords(&b, true); err != nil || len(b.reads) != 1 {
		t.Errorf("%d reads are to be repeated, want 1 (%v)", len(b.reads), err)
	}
	h.want(string(keys[0].Key), "new")
}

func TestDamagedRecordFailsOnlyItsOwnReader(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	damaged := Key{0, []byte("{tag}damaged")}
	h.write(func(tx *Tx) {
		l, _, _ := tx.find(0, damaged.Key)
		if err := h.front.Put(&l, front.Item{Kind: value.Hash, Value: []byte("no hash")}, 0); err != nil {
			t.Fatal(err)
		}
	})
	keys, values := h.storeCold([]int{1, 2, 3})
	h.fills.mu.Lock()
	h.fills.mu.active += DefaultFillWorkers // no worker starts, so that the reader below joins the batch
	h.fills.mu.Unlock()
	h.StartFetch(h.coldAmong(append([]Key{damaged}, keys...)), nil)
	result := make(chan error)
	go func() { result <- h.Warm(keys) }()
	for joined := false; !joined; runtime.Gosched() {
		h.fills.mu.Lock()
		if joined = len(h.fills.mu.queues.last(smallFill).waiters) > 0; joined {
			h.fills.mu.active = 0
			h.addFillWorkerLocked(1)
		}
		h.fills.mu.Unlock()
	}
	if err := <-result; err != nil {
		t.Errorf("intact keys: %v", err)
	}
	h.want(string(keys[1].Key), values[1])
	if err := h.Warm([]Key{damaged}); err == nil {
		t.Error("the damaged key was filled")
	}
}

func TestBatchesAdaptToLatencyAndSize(t *testing.T) {
	cpus := min(max(runtime.GOMAXPROCS(0), minFillWorkers), DefaultFillWorkers)
	for _, x := range []struct {
		name                  string
		latency               time.Duration
		size                  int
		keys, workers, window int
	}{
		{"page cache", 5 * time.Microsecond, 1000, maxBatchKeys, cpus, maxWindowKeys},
		{"NVMe", 100 * time.Microsecond, 1000, 5, DefaultFillWorkers, maxWindowKeys},
		{"network disk", 2 * time.Millisecond, 1000, 1, DefaultFillWorkers, maxWindowKeys},
		{"direct I/O", 2 * time.Millisecond, 1000, maxBatchKeys, min(2*cpus, DefaultFillWorkers), maxWindowKeys},
		{"large values", 2 * time.Millisecond, 1 << 20, 1, 4, 1},
	} {
		var ks Keyspace
		f := &ks.fills
		f.init(DefaultFillWorkers, nil)
		f.directIO.Store(x.name == "direct I/O")
		for range 200 {
			f.observe(10, 10*x.size, 10*x.latency)
		}
		if keys, workers, window := f.batchKeys(), f.workerLimit(), ks.FetchWindow(); keys != x.keys || workers != x.workers || window != x.window {
			t.Errorf("%s: %d keys per batch, %d workers, a window of %d; want %d, %d, %d", x.name, keys, workers, window, x.keys, x.workers, x.window)
		}
	}
}
