package session

import "testing"

func TestOnlyPipelinesWithManyColdKeysArePreloaded(t *testing.T) {
	for interval, want := range map[int]bool{1: true, 4: true, 10: false, 100: false} {
		var c coldScore
		got := false
		for i := range 1000 {
			got = c.noteSample(i%interval == 0) || got
		}
		if got != want {
			t.Errorf("with one cold write in %d, preloading is %t, want %t", interval, got, want)
		}
	}
}
