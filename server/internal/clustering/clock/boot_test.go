package clock

import (
	"slices"
	"testing"
	"time"
)

func TestBootRecordKeepsStepsThatWereNotUndone(t *testing.T) {
	const hour = time.Hour
	for _, c := range []struct{ steps, want []time.Duration }{
		{nil, nil},
		{[]time.Duration{time.Second}, nil},
		{[]time.Duration{-2 * hour}, []time.Duration{2 * hour}},
		{[]time.Duration{3 * hour, -2 * hour}, []time.Duration{-hour, 2 * hour}},
		{[]time.Duration{hour, -hour}, nil},
		{[]time.Duration{-5 * hour, -hour, hour + time.Second}, []time.Duration{5*hour - time.Second}},
	} {
		bootedAt := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
		text := encodeBootRecord("first", bootedAt, nil)
		for _, step := range c.steps { // each in another process
			b := resumeBootRecord(string(text), "first")
			if b.id != "first" || !b.bootedAt.Equal(bootedAt) {
				t.Fatalf("got %+v from %q, want the boot time %v", b, text, bootedAt)
			}
			bootedAt = bootedAt.Add(step)
			text = encodeBootRecord("first", bootedAt, b.earlierThan(bootedAt))
		}
		if b := resumeBootRecord(string(text), "second"); b.id != "" || !slices.Equal(b.setbacks, c.want) {
			t.Errorf("after the steps %v and a reboot: got %+v, want the setbacks %v", c.steps, b, c.want)
		}
	}
}
