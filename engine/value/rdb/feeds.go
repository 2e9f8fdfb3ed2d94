package rdb

import (
	"encoding/binary"
	"errors"
	"slices"
	"strconv"
)

// The streams of a change feed are ordinary keys of a file. Its definition is an auxiliary field, which other servers
// ignore. The value is a list of texts, each prefixed with its length as a uvarint: the database, the name, the number
// of options, the options, and the streams. A file has one field for each shard with the feed.

const (
	feedField    = "larder-feed"
	versionField = "larder-ver"
	clusterField = "larder-cluster"

	maxFeeds       = 1024
	maxFeedStreams = 1024
)

// Feed describes one of Larder's change feeds.
type Feed struct {
	DB      int
	Name    string
	Options []string // as for FEED.CREATE
	Streams []string
}

var errFeedField = errors.New("the description of a change feed is malformed, or exceeds a limit")

// Feed writes the description of a change feed.
func (f *FileWriter) Feed(feed Feed) error {
	var b []byte
	for _, text := range slices.Concat([]string{strconv.Itoa(feed.DB), feed.Name, strconv.Itoa(len(feed.Options))}, feed.Options, feed.Streams) {
		b = append(binary.AppendUvarint(b, uint64(len(text))), text...)
	}
	return f.Aux(feedField, string(b))
}

// readFeed reads the value of a feedField into f.Feeds.
func (f *File) readFeed() error {
	b, _, err := f.w.readShortString(maxSearchString)
	if err != nil {
		return err
	}
	var texts []string
	for len(b) > 0 {
		size, n := binary.Uvarint(b)
		if n <= 0 || size > uint64(len(b)-n) {
			return errFeedField
		}
		texts, b = append(texts, string(b[n:n+int(size)])), b[n+int(size):]
	}
	if len(texts) < 3 {
		return errFeedField
	}
	db, dbErr := strconv.ParseUint(texts[0], 10, 16)
	options, optionsErr := strconv.ParseUint(texts[2], 10, 8)
	if dbErr != nil || optionsErr != nil || int(options) > len(texts)-3 {
		return errFeedField
	}
	rest := texts[3:]
	f.Feeds = MergeFeeds(f.Feeds, Feed{int(db), texts[1], rest[:options:options], rest[options:]})
	if len(f.Feeds) > maxFeeds || slices.ContainsFunc(f.Feeds, func(feed Feed) bool { return len(feed.Streams) > maxFeedStreams }) {
		return errFeedField
	}
	return nil
}

// MergeFeeds adds feeds to a list. A feed that the list already has contributes only its streams.
func MergeFeeds(list []Feed, more ...Feed) []Feed {
	for _, feed := range more {
		i := slices.IndexFunc(list, func(f Feed) bool { return f.DB == feed.DB && f.Name == feed.Name })
		if i < 0 {
			list = append(list, feed)
			continue
		}
		list[i].Streams = slices.Compact(slices.Sorted(slices.Values(slices.Concat(list[i].Streams, feed.Streams))))
	}
	return list
}
