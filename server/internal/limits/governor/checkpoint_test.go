package governor

import (
	"testing"
	"time"
)

func TestSlowReadsMakeACheckpointDue(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		commands, withReads, sinceCheckpoint time.Duration
		want                                 bool
	}{
		{15 * ms, 2600 * ms, 11 * time.Second, true},
		{15 * ms, 2600 * ms, time.Second, false},
		{15 * ms, 95 * ms, time.Hour, false},
		{500 * ms, 2600 * ms, time.Second, true},
	} {
		u := Unsaved{ReplayTime: c.commands, ColdReplayTime: c.withReads, SinceCheckpoint: c.sinceCheckpoint}
		if got := u.CheckpointDue(); got != c.want {
			t.Errorf("%+v: CheckpointDue() = %t", c, got)
		}
	}
}
