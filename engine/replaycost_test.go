package engine

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

func TestReplayCostFollowsTheDisk(t *testing.T) {
	const keys, workers = 400, 4
	for _, latency := range []time.Duration{0, time.Millisecond} {
		for _, loadsSlots := range []bool{false, true} {
			var reads atomic.Int64
			o := testOptions(errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
				if op.Kind == errorfs.OpFileReadAt && strings.HasSuffix(op.Path, ".val") {
					reads.Add(1)
				}
				return nil
			})))
			o.Clock = func() time.Duration { return time.Duration(reads.Load()) * latency }
			engine, err := Open(o)
			if err != nil {
				t.Fatal(err)
			}
			e := &testEngine{Engine: engine, t: t, clock: 1_000_000}
			appendToAll := func() {
				for i := range keys {
					e.do("APPEND", fmt.Sprint("k", i), strings.Repeat("v", 100))
				}
			}
			appendToAll()
			e.commit()
			e.chill()
			e.Keys().SetFillWorkers(workers)
			e.Keys().PauseSlotFills(!loadsSlots)
			appendToAll()
			appendToAll() // a replay reads each key once

			wait := keys * latency / workers
			if _, got := e.ReplayCost(); got < wait*3/4 || got > wait*5/4+10*time.Millisecond {
				t.Errorf("with reads of %v (whole slots: %t), the estimate is %v, want about %v", latency, loadsSlots, got, wait)
			}
			e.commit()
			if _, got := e.ReplayCost(); got != 0 {
				t.Errorf("the estimate after a checkpoint is %v, want 0", got)
			}
			e.close()
		}
	}
}
