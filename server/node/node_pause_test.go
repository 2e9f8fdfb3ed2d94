package node

import (
	"testing"
	"time"

	"github.com/larder-db/larder/engine/command"
)

// TestPauseThatBeginsAsAnotherEnds begins a pause at the moment when those who wait are told that the one before is over.
func TestPauseThatBeginsAsAnotherEnds(t *testing.T) {
	var p pause
	desc := command.Lookup([]byte("GET"))
	told := make(chan bool)
	p.Extend(PausedAll, time.Millisecond, func() {
		before := p.Holds(desc)
		p.Extend(PausedAll, time.Hour, func() { t.Error("an hour has passed") })
		told <- before
	})
	if <-told {
		t.Error("those who wait are told before the pause is over: it ends later, and another one with it")
	}
	if !p.Holds(desc) {
		t.Error("the second pause is over")
	}
	p.End()
	if p.Holds(desc) {
		t.Error("the pause goes on after its end")
	}
}
