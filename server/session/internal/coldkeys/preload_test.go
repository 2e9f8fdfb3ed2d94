package coldkeys

import (
	"testing"

	"github.com/larder-db/larder/engine/keyspace"
)

func TestOnlyPipelinesWithManyColdKeysArePreloaded(t *testing.T) {
	for interval, want := range map[int]bool{1: true, 4: true, 10: false, 100: false} {
		var c Client
		got := false
		for i := range 1000 {
			found := 0
			if i%interval == 0 {
				found = 1
			}
			got = c.Preloads(found, func() bool { return true }) || got
		}
		if got != want {
			t.Errorf("with one cold write in %d, preloading is %t, want %t", interval, got, want)
		}
	}
}

func TestOnlyLargeWritesArePreloadedAlone(t *testing.T) {
	var c Client
	alone := func() bool { return false }
	for range 10 {
		if c.Preloads(keyspace.SmallFetch, alone) {
			t.Fatal("a small write is preloaded")
		}
	}
	if !c.ChecksWrite(keyspace.SmallFetch+2, 1, false) || !c.Preloads(keyspace.SmallFetch+1, alone) {
		t.Error("a large write is not preloaded")
	}
}
