package waits

import (
	"strings"
	"testing"
	"time"
)

func TestPausesOfACPULimitAreNotBlamedOnTheDisk(t *testing.T) {
	for name, c := range map[string]struct {
		took, stoppedPerSecond time.Duration
		want                   Wait
		namesLimit             bool
	}{
		"no limit":                {95 * ms, 0, LogSync, false},
		"reached all the time":    {95 * ms, 1900 * ms, CPU, true},
		"reached once":            {95 * ms, 60 * ms, LogSync, true},
		"beside a stalled disk":   {3 * time.Second, 300 * ms, LogSync, false},
		"too briefly to be cause": {95 * ms, 5 * ms, LogSync, false},
	} {
		var rec Recorder
		for second := range time.Duration(10) {
			now := second * time.Second
			rec.NoteThrottled(time.Hour+second*c.stoppedPerSecond, now)
			if second == 5 {
				rec.slow(LogSync, c.took, now+500*ms)
			}
		}
		report := Report{Periods: rec.Periods(10 * time.Second)}
		text := report.String()
		_, advice, _ := strings.Cut(text, "Remedies")
		if !strings.HasPrefix(text, "1. "+c.want.String()) || strings.Contains(advice, remedies[LogSync]) != (c.want == LogSync) {
			t.Errorf("%s: want the finding and the remedy of %s:\n%s", name, c.want, text)
		}
		if got := strings.Contains(text, "CPU limit:"); got != c.namesLimit {
			t.Errorf("%s: the report names the limit: %t, want %t:\n%s", name, got, c.namesLimit, text)
		}
	}
}

func TestOnePauseMakesNoCommandLong(t *testing.T) {
	for took, want := range map[time.Duration]bool{101 * ms: false, 900 * ms: true} {
		var rec Recorder
		rec.NoteThrottled(0, -time.Second)
		rec.NoteCommand(LongCommand{Command: Command{Name: "SORT"}, Took: took, InLog: true})
		rec.slow(OtherCommand, took, 0)
		rec.NoteThrottled(900*ms, 0)
		report := Report{Periods: rec.Periods(0)}
		text := report.String()
		if strings.Contains(text, "SORT") != want || strings.Contains(text, remedies[OtherCommand]) != want {
			t.Errorf("a command of %v must be blamed: %t, but the report is:\n%s", took, want, text)
		}
	}
}
