package keyspace

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// countValueReads returns a file system that counts the reads of value files.
func countValueReads() (vfs.FS, *atomic.Int64) {
	reads := new(atomic.Int64)
	return errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt && strings.HasSuffix(op.Path, ".val") {
			reads.Add(1)
		}
		return nil
	})), reads
}

func TestMissOnASlowDiskDoesNotWaitForItsSlot(t *testing.T) {
	const readLatency, wanted = 2 * time.Millisecond, 20
	fs, reads := countValueReads()
	h := open(t, fs)
	defer h.close()
	keys, _ := h.storeCold(slices.Repeat([]int{8 << 10}, 300))
	h.memory.exceedsBudget.Store(false)
	var idle atomic.Int64
	h.fills.clock = func() time.Duration { return time.Duration(reads.Load())*readLatency + time.Duration(idle.Load()) }

	reads.Store(0)
	if err := h.Fetch(keys[:wanted]); err != nil {
		t.Fatal(err)
	}
	if cold := h.coldAmong(keys[:wanted]).Len(); cold > 0 {
		t.Errorf("%d of %d fetched keys are cold, want none", cold, wanted)
	}
	if n, limit := reads.Load(), wanted+2*int64(maxSlotFillTime/readLatency); n > limit {
		t.Errorf("fetching %d keys of a slot with %d took %d reads, want at most %d", wanted, len(keys), n, limit)
	}
	if h.shouldFillSlot(1) {
		t.Error("slot fills continue right after one has given up")
	}
	if idle.Store(int64(time.Second)); !h.shouldFillSlot(1) {
		t.Error("slot fills have not resumed after a second")
	}
}

func TestHandReadsOnlyTheRootsOfItsVictims(t *testing.T) {
	const collections, fields, fieldBytes, victims = 200, 20, 1000, 5
	fs, reads := countValueReads()
	h := &testKeyspace{t: t, fs: fs, now: 1000, minValueSize: 2} // so that roots are in value files
	h.open()
	defer h.close()
	for i := range collections {
		h.write(func(tx *Tx) {
			hash := tx.Hash(0, fmt.Append(nil, "h", i))
			for field := range fields {
				hash.Set(fmt.Append(nil, field), make([]byte, fieldBytes))
			}
		})
	}
	h.checkpoint()
	h.reopen()
	hand, rule := newVictims(h).NewHand(), EvictionRule{Prefer: AnyKey}
	if _, err := hand.Next(rule, 0.1, 1, 1); err != nil { // takes the sample
		t.Fatal(err)
	}
	reads.Store(0)
	c, err := hand.Next(rule, 0.1, 1<<40, victims)
	if err != nil || len(c.Keys) != victims {
		t.Fatalf("the hand chose %d keys with error %v, want %d", len(c.Keys), err, victims)
	}
	if n := reads.Load(); n != victims {
		t.Errorf("choosing %d large collections took %d reads of values, want one each", victims, n)
	}
	if want := int64(victims * fields * fieldBytes); c.Bytes < want {
		t.Errorf("the victims have %d bytes, want at least %d", c.Bytes, want)
	}
}
