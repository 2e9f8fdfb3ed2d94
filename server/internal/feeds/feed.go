// Package feeds watches the change feeds of a node's shards, and enforces the limits that no write does: quotas, and the trimming
// of feeds that exceed them. Package keyspace records the changes, and package coordinator carries the requests to other nodes.
package feeds

import (
	"cmp"
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
)

// Feed describes a feed with the streams of all shards.
type Feed struct {
	keyspace.FeedStatus
	MissingShards int // shards with slots that lack the feed, because FEED.CREATE or FEED.DROP has failed halfway
}

// Merge joins the statuses that a number of shards have returned.
func Merge(statuses []keyspace.FeedStatus, shards int) (feeds []Feed) {
	slices.SortStableFunc(statuses, func(a, b keyspace.FeedStatus) int {
		return cmp.Or(cmp.Compare(a.DB, b.DB), cmp.Compare(a.Name, b.Name))
	})
	for _, status := range statuses {
		if n := len(feeds); n == 0 || feeds[n-1].DB != status.DB || feeds[n-1].Name != status.Name {
			feeds = append(feeds, Feed{keyspace.FeedStatus{FeedDefinition: status.FeedDefinition}, shards})
		}
		f := &feeds[len(feeds)-1]
		f.Streams = append(f.Streams, status.Streams...)
		f.MissingShards--
		f.Quota += status.Quota
	}
	for _, f := range feeds {
		slices.SortFunc(f.Streams, func(a, b keyspace.FeedStreamStatus) int { return cmp.Compare(a.Key, b.Key) })
	}
	return feeds
}
