package eviction

import (
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/keyspace"
)

// Lowering a limit must not throttle the shard, although the database is then far above it.
func TestOvershootCountsOnlyGrowth(t *testing.T) {
	l := &databaseLimits{lowWater: map[int]int64{}}
	for _, step := range []struct {
		bytes int64
		want  float64
	}{{9000, 0}, {5000, 0}, {5025, 0.5}, {990, 0}, {1000, 0}, {1050, 1}} {
		if got := l.overshoot(0, step.bytes, 1000); got != step.want {
			t.Errorf("at %d bytes: got %v, want %v", step.bytes, got, step.want)
		}
	}
}

func TestUnevictableBytes(t *testing.T) {
	p := &Policy{Evicts: true, databases: []metadata.DatabaseConfig{{DB: 1, Policy: "allkeys-lru"}, {DB: 2, Policy: "volatile-lru"}}}
	sizes := []keyspace.DatabaseSize{{Bytes: 1, Keys: 1}, {Bytes: 100, Keys: 1}, {Bytes: 4000, Keys: 3, Timed: 2, Remnants: 1}}
	feed := keyspace.FeedStatus{FeedDefinition: keyspace.FeedDefinition{DB: 1}, Streams: []keyspace.FeedStreamStatus{{Bytes: 20}}}
	if total, kept := unevictableBytes(p, sizes, []keyspace.FeedStatus{feed}, keyspace.DatabaseSet{}); total != 4101 || kept != 1021 {
		t.Errorf("got %d of %d bytes, want 1021 of 4101", kept, total)
	}
}
