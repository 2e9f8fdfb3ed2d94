package governor

import (
	"testing"
	"time"
)

func TestWaitForFlushedDataIsLimited(t *testing.T) {
	var w FreeingWait
	for _, step := range []struct {
		second                   time.Duration
		freeing, overLimit, want bool
	}{
		{1, true, false, false}, {60, true, true, false}, {69, true, true, false},
		{70, true, false, false}, {72, true, true, false}, // progress restarts the wait
		{83, true, true, true}, {84, true, false, true}, {85, true, true, true},
		{86, false, true, false}, {87, true, true, false},
	} {
		if got := w.Update(step.second*time.Second, step.freeing, step.overLimit); got != step.want {
			t.Errorf("%+v: got %t", step, got)
		}
	}
}
