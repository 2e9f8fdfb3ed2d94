package main

import (
	"testing"
	"time"
)

func TestFullService(t *testing.T) {
	const w = fleetWindow
	for _, c := range []struct {
		name         string
		prompt       []int64 // of 100 requests per window; the last two windows are not final
		since, until time.Duration
	}{
		{"at once", []int64{0, 100, 99, 100, 0, 0}, w, 4 * w},
		{"after a relapse", []int64{0, 100, 98, 100, 100, 0, 0}, 3 * w, 5 * w},
		{"never", []int64{0, 50, 50, 100, 100}, 3 * w, 3 * w},
		{"too early to tell", []int64{0, 100}, w, w},
	} {
		l := &fleetLoad{scheduled: time.Duration(len(c.prompt)) * w}
		for _, n := range c.prompt {
			l.mu.windows = append(l.mu.windows, fleetCounts{offered: 100, prompt: n})
		}
		if since, until := l.fullService(w); since != c.since || until != c.until {
			t.Errorf("%s: full service from %v to %v, want from %v to %v", c.name, since, until, c.since, c.until)
		}
	}
}

func TestLateSuccessIsNotPrompt(t *testing.T) {
	var l fleetLoad
	l.recordSuccess(0, promptReply)
	l.recordSuccess(0, 2*promptReply)
	if first, later := l.total(0, fleetWindow), l.total(fleetWindow, 3*promptReply); first != (fleetCounts{prompt: 1}) || later != (fleetCounts{succeeded: 2}) {
		t.Errorf("the first window has %+v and the later ones %+v, want one prompt request and two successes", first, later)
	}
}
