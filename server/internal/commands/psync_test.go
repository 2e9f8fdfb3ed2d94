package commands

import (
	"errors"
	"testing"
	"time"
)

// TestSilenceOfAReplica: a Redis says nothing while it receives its copy of the data, however long that takes.
func TestSilenceOfAReplica(t *testing.T) {
	begun := time.Date(2026, 12, 18, 3, 0, 0, 0, time.UTC)
	after := func(d time.Duration) time.Time { return begun.Add(d) }
	for _, c := range []struct {
		what             string
		now, heard, sent time.Time
		want             error
	}{
		{"the file took an hour, and is written", after(time.Hour + time.Second), begun, after(time.Hour), nil},
		{"it receives the rest, and empties itself", after(time.Hour + 9*time.Minute), begun, after(time.Hour), nil},
		{"it never loads the file", after(time.Hour + 11*time.Minute), begun, after(time.Hour), errLoadTimeout},
		{"it loads for an hour", after(2 * time.Hour), after(2*time.Hour - time.Second), after(time.Hour), nil},
		{"it follows", after(time.Hour), after(time.Hour - time.Second), time.Time{}, nil},
		{"it follows no more", after(time.Hour), after(time.Hour - 61*time.Second), time.Time{}, errReplicaTimeout},
	} {
		if err := checkReplicaTimeout(c.now, c.heard, c.sent); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", c.what, err, c.want)
		}
	}
}
