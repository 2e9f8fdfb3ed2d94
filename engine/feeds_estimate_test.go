package engine

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// TestFeedIsNotTrimmedOnAnEstimate gives a feed a size estimate that is far too high, as a trim of large records in 0.5.0
// does. A limit between the real size and the estimate must remove no record, except in entries that 0.6.0 has logged.
func TestFeedIsNotTrimmedOnAnEstimate(t *testing.T) {
	const estimatingLevel, large, small = 5, 100, 600
	for name, trigger := range map[string][]string{"the leader's poll": {command.TrimFeeds}, "a write": {"SET", "k", strings.Repeat("v", 5000)}} {
		for _, level := range []uint8{6, FeatureLevel} {
			s := newShard(t, name)
			stream := func() keyspace.FeedStreamStatus {
				list, err := s.Keys().FeedStatuses(1)
				if err != nil {
					t.Fatal(err)
				}
				return list[0].Streams[0]
			}
			s.atLevel(estimatingLevel, 1, 0, createFeed(testFeed("f", "k"))...)
			for i := range large + small {
				size := 2100
				if i < large {
					size = 60_000
				}
				s.atLevel(estimatingLevel, 1, 0, "SET", "k", strings.Repeat("v", size))
			}
			s.commit()
			s.atLevel(estimatingLevel, 1, 0, "XTRIM", "f", "MAXLEN", "600")
			if got := stream(); !got.Estimated || got.Bytes < 4_000_000 {
				t.Fatalf("the stream is %+v, want an estimate above 4 MB", got)
			}
			s.atLevel(level, 1, 0, command.LimitFeeds, "0", "2000000", "2000000")
			s.atLevel(level, 1, 0, trigger...)
			if got := stream(); (got.Length >= small) != (level == FeatureLevel) || got.Estimated || got.Bytes > 2_000_000 {
				t.Errorf("after %s at level %d, the stream is %+v", name, level, got)
			}
			s.close()
		}
	}
}
