package feeds

import (
	"slices"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

func TestRefusedQuotaTrimsNothing(t *testing.T) {
	for reply, want := range [][]string{{command.LimitFeeds}, {command.LimitFeeds, command.TrimFeeds}} {
		var got []string
		limitFeeds(make([]keyspace.FeedStatus, 2), map[int]keyspace.FeedQuota{0: {Whole: 2, Share: 1}}, func(name string, _ ...string) int64 {
			if got = append(got, name); name == command.LimitFeeds {
				return int64(reply)
			}
			return 0
		})
		if !slices.Equal(got, want) {
			t.Errorf("with the reply %d: proposed %v, want %v", reply, got, want)
		}
	}
}
