package plan

import (
	"slices"
	"testing"

	"github.com/larder-db/larder/internal/slotstats"
)

func TestSummaryOfLoadsKeepsTheBusiestSlots(t *testing.T) {
	var report slotstats.Report
	for slot, reads := range []float64{1, 7, 2, 9, 7, 3, 8, 4, 5, 6, 1, 2} {
		report.Loads = append(report.Loads, slotstats.Load{Slot: uint16(slot), Reads: reads, Writes: 1, Tag: "t\xff"})
	}
	ranking := []uint16{3, 6, 1, 4, 9, 8, 7, 5, 2, 11, 0, 10}
	for _, c := range []struct {
		leads       bool
		asked, want int
	}{{true, 1, 1}, {true, 10, 10}, {true, MaxSlotLoads, len(ranking)}, {false, 10, MaxBusySlots}} {
		r := ReplicaSize{Leads: c.leads}
		r.SetLoads(report, c.asked)
		var slots []uint16
		for i, load := range r.Loads.Busiest {
			slots = append(slots, load.Slot)
			wantTag := ""
			if i < MaxBusySlots {
				wantTag = "t?"
			}
			if load.Tag != wantTag {
				t.Errorf("%+v: the tag at rank %d is %q, want %q", c, i, load.Tag, wantTag)
			}
		}
		if !slices.Equal(slots, ranking[:c.want]) {
			t.Errorf("%+v: the busiest slots are %v, want %v", c, slots, ranking[:c.want])
		}
		if got, want := r.Loads.Total(), (RequestRate{Reads: 55, Writes: 12}); got != want {
			t.Errorf("%+v: the total is %+v, want %+v", c, got, want)
		}
	}
}
