package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/larder-db/larder/integration/history"
)

const (
	feedName, feedGroup = "changes", "copy"
	feedInterval        = 100 * time.Millisecond

	// scratchPrefix starts the names of a few small keys that only the feed's checks cover.
	scratchPrefix   = "scratch:"
	maxScratchBytes = 4 << 10
	// maxRecordOverhead is the size of a record, or of an empty stream, beyond its names and values.
	maxRecordOverhead = 256
)

// feedPrefixes select the keys that the feed records. Sessions are not among them, so that their values stay unique.
var feedPrefixes = []string{stringKeys.prefix, expiringKeys.prefix, collectionKeys.prefix, fieldTTLKeys.prefix, scratchPrefix}

// feed is a change feed of the cache's database, with a consumer that builds a copy of the keys from it. poll, compare
// and sizeBounds do nothing on a nil feed.
type feed struct {
	owner    *Run
	options  []string
	copy     *feedCopy
	verified *feedCopy // a clone from the time of verify

	successors map[*Cluster]*feedCopy
}

func newFeed(r *Run) workload {
	rng := newRand(r.Seed, "feed")
	r.feed = &feed{owner: r, options: append(randomFeedLimits(rng), "VALUES", "BOTH", "ONFULL", pick(rng, "REJECT", "REJECT", "TRIM"))}
	r.feed.successors = map[*Cluster]*feedCopy{}
	for _, prefix := range feedPrefixes {
		r.feed.options = append(r.feed.options, "PREFIX", prefix)
	}
	return r.feed
}

func randomFeedLimits(rng *rand.Rand) []string {
	return []string{"MAXLEN", pick(rng, "60", "300", "1000000"), "MAXBYTES", pick(rng, "64kb", "1mb", "1gb"), "MAXVALUE", pick(rng, "100", "1000", "65536")}
}

// alterFeed is the operation that gives the feed new limits.
func alterFeed(r *Run, s history.Step, rng *rand.Rand) error {
	c := r.source.newClient(r.cache.db)
	defer c.close()
	c.node = r.source.adminNode(s).index
	_, err := c.do(append([]string{"FEED.ALTER", feedName}, randomFeedLimits(rng)...)...)
	return err
}

func (f *feed) setup() error {
	r := f.owner
	f.copy = &feedCopy{client: r.source.newClient(r.cache.db), history: r.history, mayLoseRecords: !slices.Contains(f.options, "REJECT"),
		keys: map[string]copiedKey{}, lastSeqs: map[string]int{}}
	if _, err := f.copy.client.retry(append([]string{"FEED.CREATE", feedName}, f.options...)...); err != nil {
		return err
	}
	streams, err := f.copy.streams()
	for _, stream := range streams {
		if _, groupErr := f.copy.client.do("XGROUP", "CREATE", stream, feedGroup, "0"); groupErr != nil {
			return groupErr
		}
	}
	return err
}

func (f *feed) run(stop <-chan struct{}) {
	client, rng := f.owner.source.newClient(f.owner.cache.db), newRand(f.owner.Seed, "scratch")
	defer client.close()
	var writer sync.WaitGroup
	defer writer.Wait()
	writer.Go(func() {
		every(feedInterval, stop, func() { _, _ = client.do(randomScratchWrite(rng)...) }) // the feed must agree with any outcome
	})
	every(feedInterval, stop, func() { _ = f.poll() })
}

// randomScratchWrite returns a write of a kind that the cache's clients do not use, often with several records.
func randomScratchWrite(rng *rand.Rand) []string {
	tag := fmt.Sprintf("%s{%d}", scratchPrefix, rng.IntN(8))
	a, b, value := tag+"a", tag+"b", fmt.Sprint(rng.IntN(1e9))
	return pick(rng,
		[]string{"INCR", a},
		[]string{"MSET", a, value, b, value + "0"},
		[]string{"RENAME", a, b},
		[]string{"SET", a, value, "PX", "1"},
		[]string{"EVAL", "redis.call('INCR', KEYS[1]) redis.call('INCR', KEYS[2]) redis.call('INCR', KEYS[1])", "2", a, b},
	)
}

func (f *feed) poll() error {
	if f == nil {
		return nil
	}
	return f.copy.poll()
}

// compare returns an error unless the consumer has read all records, and its copy equals the keys.
func (f *feed) compare() error {
	if f == nil {
		return nil
	}
	return f.copy.compare()
}

func (f *feed) verify() error {
	err := eventually("the copy that was built from the feed differs", f.compare)
	if f.verified = f.copy.clone(nil); err == nil && f.copy.resets > 0 && !f.owner.Features.hasAny(recoveryFeatures...) {
		return errors.New("the feed has a reset record, although no write was undone")
	}
	return err
}

func (f *feed) checkLiveness() error { return nil } // the cache's check covers the feed

// verifyCopy has a clone of the consumer continue on the other cluster, where it must find a reset record.
func (f *feed) verifyCopy(c *Cluster) error {
	if f.successors[c] == nil {
		f.successors[c] = f.verified.clone(c.newClient(f.owner.cache.db))
		f.successors[c].resets = 0 // those of recoveries
	}
	return eventually("the copy that was built from the feed differs", func() error {
		if err := f.successors[c].compare(); err != nil || f.successors[c].resets > 0 {
			return err
		}
		return errors.New("the feed has no reset record")
	})
}

// sizeBounds returns the range in which the size of the feed's streams and of the scratch keys lies.
func (f *feed) sizeBounds() (low, high int, err error) {
	if f == nil {
		return 0, 0, nil
	}
	streams, err := f.copy.streams()
	for _, stream := range streams {
		records, rangeErr := f.copy.client.do("XRANGE", stream, "-", "+")
		err, high = errors.Join(err, rangeErr), high+maxRecordOverhead
		for _, record := range records.Elements {
			high += maxRecordOverhead
			for name, value := range byName(record.Elements[1]) {
				low, high = low+len(value.Text), high+len(name)+len(value.Text)
			}
		}
	}
	return low, high + maxScratchBytes, err
}
