package keyspace

import (
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// FeedStatus describes a feed and its streams in one shard.
type FeedStatus struct {
	FeedDefinition
	Streams []FeedStreamStatus
}

// FeedStreamStatus describes one stream of a feed.
type FeedStreamStatus struct {
	Key     string
	Active  bool // it receives the shard's records
	Full    bool // the feed refuses writes
	Length  int64
	Bytes   int64
	LastSeq uint64
	LastID  value.EntryID
	Groups  int64
	// Lag is the number of records from the oldest one that a consumer group has not acknowledged, and LagMillis is the
	// age of that record. Both are 0 without groups.
	Lag, LagMillis int64
	Outdated       int64 // records that TrimFeeds would remove
}

// FeedStatuses returns the status of all feeds at the time now, sorted by database and name. It leaves out the streams
// of importing slots. It may block on the store.
func (ks *Keyspace) FeedStatuses(now int64) (list []FeedStatus, err error) {
	for _, f := range ks.Feeds().list() {
		status := FeedStatus{FeedDefinition: f.FeedDefinition}
		for _, name := range f.streams {
			key := []byte(name)
			if ks.Slots().hidden(Slot(key)) {
				continue
			}
			err := ks.DetachPast([]Key{{f.DB, key}}, false, f.DB, now, 0, func(tx *Tx) {
				if e, _ := tx.Peek(f.DB, key); e.Kind == value.Stream {
					s := f.streamStatus(name, tx.Stream(f.DB, key), now)
					_, _, s.Bytes = collection.Nodes(e.Value)
					status.Streams = append(status.Streams, s)
				}
			})
			if err != nil {
				return nil, err
			}
		}
		list = append(list, status)
	}
	return list, nil
}

func (f *feed) streamStatus(key string, s *collection.Stream, now int64) FeedStreamStatus {
	past := s.Past()
	status := FeedStreamStatus{
		Key: key, Active: key == f.active, Length: int64(s.Len()), LastSeq: past.Added, LastID: past.Last,
		Groups: int64(s.GroupCount()), Outdated: int64(f.outdated(s, now)),
	}
	oldest := oldestUnacknowledged(s)
	unacknowledged := status.Length - int64(s.Before(oldest))
	status.Full = f.Reject && status.Active && unacknowledged >= f.MaxLen
	if status.Groups > 0 {
		status.Lag = unacknowledged
		for e := range s.From(oldest) {
			status.LagMillis = max(now-int64(e.ID.Ms), 0)
			break
		}
	}
	return status
}
