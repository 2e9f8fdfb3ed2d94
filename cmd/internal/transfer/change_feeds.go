package transfer

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/search/schema"
)

// The streams of a change feed are imported as ordinary keys, with their records and consumer groups. The feed itself is
// created last, and adopts them: any earlier, it would record the imported keys, and refuse writes to its streams.

// feedListTimeout bounds the wait for the source's feeds, because clients may be paused until the import ends.
const feedListTimeout = 5 * time.Second

const warnNoFeeds = "the feeds were not created: %v; run FEED.CREATE with ADOPT for each"

// errFeedsUnreadable is wrapped by an error of listFeeds if the server is Larder.
var errFeedsUnreadable = errors.New("the source's current feeds cannot be read, so compare FEED.LIST on both servers")

// listFeeds returns the feeds of a running server. A server other than Larder has none.
func listFeeds(dialer Dialer, address string) (feeds []rdb.Feed, err error) {
	dialer.deadline = time.Now().Add(feedListTimeout)
	c, err := dialer.dial(address)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	info, err := c.callStrings("INFO")
	if err != nil || infoField(string(info.text), "larder_version") == "" {
		return nil, err
	}
	_, keyspace, _ := strings.Cut(string(info.text), "# Keyspace")
	databases := parseKeyspaceInfo(keyspace)
	databases[0] = keyCounts{} // this node of a cluster may have no keys
	if feeds, err = c.readFeeds(slices.Sorted(maps.Keys(databases))); err != nil {
		return nil, fmt.Errorf("%w: %w", errFeedsUnreadable, err)
	}
	return feeds, nil
}

// readFeeds returns the feeds of some databases.
func (c *conn) readFeeds(databases []int) (feeds []rdb.Feed, err error) {
	for _, db := range databases {
		if err := c.selectDB(db); err != nil {
			return nil, err
		}
		names, err := c.callStrings("FEED.LIST")
		if lacksFeeds(err) {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
		for _, name := range names.list {
			about, err := c.call([]byte("FEED.INFO"), name.text)
			if err != nil {
				return nil, err
			}
			feeds = append(feeds, parseFeedInfo(db, replyMap(about.list)))
		}
	}
	return feeds, nil
}

// lacksFeeds reports whether an error means that the server does not support feeds.
func lacksFeeds(err error) bool {
	return err != nil && (strings.Contains(err.Error(), "unknown command") || strings.Contains(err.Error(), "not all nodes"))
}

// parseFeedInfo converts the reply to FEED.INFO.
func parseFeedInfo(db int, about map[string]reply) rdb.Feed {
	f := rdb.Feed{DB: db, Name: string(about["name"].text)}
	for _, option := range []string{"events", "values", "onfull"} {
		f.Options = append(f.Options, strings.ToUpper(option), string(about[option].text))
	}
	for _, option := range []string{"maxvalue", "maxlen", "maxbytes", "retain"} {
		f.Options = append(f.Options, strings.ToUpper(option), strconv.FormatInt(about[option].n, 10))
	}
	for _, prefix := range about["prefixes"].list {
		f.Options = append(f.Options, "PREFIX", string(prefix.text))
	}
	for _, stream := range about["streams"].list {
		f.Streams = append(f.Streams, string(replyMap(stream.list)["key"].text))
	}
	return f
}

// existingFeeds returns those of the feeds whose names are taken on the target.
func (t *Target) existingFeeds(feeds []rdb.Feed) (existing []rdb.Feed, err error) {
	for _, f := range feeds {
		switch _, _, err := t.Ask(f.DB, true, []byte("FEED.INFO"), []byte(f.Name)); {
		case err == nil:
			existing = append(existing, f)
		case !isNoFeed(err) && !lacksFeeds(err):
			return nil, fmt.Errorf("feed %q: %w", f.Name, err)
		}
	}
	return existing, nil
}

func isNoFeed(err error) bool { return strings.Contains(err.Error(), "no such feed") }

// dropFeeds removes those of the feeds that the target has, so that their streams can be replaced.
func (t *Target) dropFeeds(feeds []rdb.Feed) error {
	for _, f := range feeds {
		if _, _, err := t.Ask(f.DB, true, []byte("FEED.DROP"), []byte(f.Name)); err != nil && !isNoFeed(err) && !lacksFeeds(err) {
			return fmt.Errorf("feed %q: %w", f.Name, err)
		}
	}
	return nil
}

// createFeeds creates feeds whose streams have been imported, and adds the outcome to r.
func (t *Target) createFeeds(feeds []rdb.Feed, r *Imported) {
	var outage error
	for _, f := range feeds {
		args := [][]byte{[]byte("FEED.CREATE"), []byte(f.Name)}
		for _, word := range f.Options {
			args = append(args, []byte(word))
		}
		for _, stream := range f.Streams {
			args = append(args, []byte("ADOPT"), []byte(stream))
		}
		err := outage // do not wait for the target once per feed
		if err == nil {
			_, _, err = t.Ask(f.DB, true, args...)
		}
		if err == nil {
			r.Feeds++
			continue
		}
		if isRetryable(err) {
			outage = err
		}
		r.FeedWarnings = append(r.FeedWarnings, fmt.Sprintf("feed %q of database %d was not created, and its streams are plain keys: %v; create it with: %s",
			f.Name, f.DB, err, schema.FormatCommand(args)))
	}
}

// checkFeeds applies the policy for existing keys to the file's feeds that the target already has. With Keep, they are
// skipped with their streams.
func (m *importer) checkFeeds() error {
	if m.Existing == Replace {
		return nil
	}
	existing, err := m.target.existingFeeds(m.survey.feeds)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrRefused, err)
	}
	if len(existing) > 0 && m.Existing == Refuse {
		return fmt.Errorf("%w: the target already has the feed %q; use --existing keep or --existing replace", ErrRefused, existing[0].Name)
	}
	m.keptStreams = map[keyName]bool{}
	for _, kept := range existing {
		m.survey.feeds = slices.DeleteFunc(m.survey.feeds, func(f rdb.Feed) bool { return f.DB == kept.DB && f.Name == kept.Name })
		for _, stream := range kept.Streams {
			m.keptStreams[keyName{kept.DB, stream}] = true
		}
	}
	return nil
}

// createFeeds creates the source's feeds at the end of an import, while other clients still cannot write. Changes of
// feeds are not replicated, so it asks the source. If that fails, it uses the feeds of the snapshots.
func (f *follower) createFeeds(done *Followed) {
	feeds := f.feeds
	if done.Missed == nil && (f.fromLarder || done.GoesOn) {
		if current, err := listFeeds(f.Source, f.From); err == nil {
			feeds = f.Databases.feeds(current)
		} else if errors.Is(err, errFeedsUnreadable) {
			done.FeedWarnings = append(done.FeedWarnings, err.Error())
		}
	}
	if len(feeds) == 0 {
		return
	}
	to, err := Connect(&f.importDialer, f.To)
	if to != nil {
		defer to.Close()
	}
	if err != nil {
		done.FeedWarnings = append(done.FeedWarnings, fmt.Sprintf(warnNoFeeds, err))
		return
	}
	to.createFeeds(feeds, &done.Imported)
}

// createFeeds creates the source's feeds after the final pass. known has those from the start of the import.
func (s *scanner) createFeeds(known []rdb.Feed, r *Imported) {
	current, err := listFeeds(s.Source, s.from.address)
	if err == nil {
		known = s.Databases.feeds(current)
	} else if errors.Is(err, errFeedsUnreadable) {
		r.FeedWarnings = append(r.FeedWarnings, err.Error())
	}
	if len(known) == 0 {
		return
	}
	if err := s.connect(); err != nil {
		r.FeedWarnings = append(r.FeedWarnings, fmt.Sprintf(warnNoFeeds, err))
		return
	}
	s.target.createFeeds(known, r)
}

// writeFeeds describes feeds in an RDB file.
func writeFeeds(out *rdb.FileWriter, feeds []rdb.Feed) error {
	for _, f := range feeds {
		if err := out.Feed(f); err != nil {
			return err
		}
	}
	return nil
}
