package keyspace

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/front"
)

func TestSlotWeightsReflectLargeValues(t *testing.T) {
	always := func() bool { return true }
	slots := []struct {
		tag        string
		keys, size int
	}{{"small", 2 * maxSlotSample, 100}, {"medium", 50, 2000}, {"large", 2, 200_000}}
	for name, prepare := range map[string]func(h *testKeyspace){
		"resident":  func(*testKeyspace) {},
		"cold":      func(h *testKeyspace) { h.checkpoint(); h.evictAll() },
		"restarted": func(h *testKeyspace) { h.checkpoint(); h.reopen() },
		"counted": func(h *testKeyspace) {
			h.checkpoint()
			h.reopen()
			if err := h.MeasureDatabase(0, front.Counted, always); err != nil {
				h.t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := open(t, vfs.NewMem())
			defer h.close()
			for _, s := range slots {
				for i := range s.keys {
					h.set(fmt.Sprintf("{%s}%d", s.tag, i), strings.Repeat("v", s.size), 0)
				}
			}
			prepare(h)
			entries := h.Stats().Entries
			if err := h.MeasureSlots(0, always); err != nil {
				t.Fatal(err)
			}
			if got := h.Stats().Entries; got != entries {
				t.Errorf("the measurement has changed the entries in memory from %d to %d", entries, got)
			}
			h.del("{large}1") // the weights follow the number of keys without a measurement
			weights, counts := h.SlotWeights(), h.SlotKeys(0, 0, SlotCount-1)
			for _, s := range slots {
				slot := Slot([]byte(s.tag))
				if s.tag == "large" {
					s.keys--
				}
				if want := int64(s.keys * s.size); weights[slot] < want || weights[slot] > want*3/2 || counts[slot] != int64(s.keys) {
					t.Errorf("tag %s has %d keys and the weight %d, want %d and about %d", s.tag, counts[slot], weights[slot], s.keys, want)
				}
			}
		})
	}
}
