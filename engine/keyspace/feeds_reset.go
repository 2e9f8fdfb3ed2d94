package keyspace

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// After a restore, a recovery, a promotion or an import, the keys may lack changes that a consumer has seen, and
// sequence numbers are used again. Each active stream then gets a reset record.
//
// An import brings a feed's streams as plain keys, whose slots may now be divided among other shards. The feed adopts
// them. Every active stream first gets a slots_in for the end of each other stream, which keeps each key's order.

// The causes of a reset record.
const (
	ResetByRestore   = "restore"
	ResetByRecovery  = "recovery"
	ResetByPromotion = "promotion"
	resetByImport    = "import"
)

// ResetFeeds appends a reset record to every feed.
func (tx *Tx) ResetFeeds(cause string) {
	tx.beforeWrite()
	for _, f := range tx.Feeds().list() {
		tx.recordReset(f, cause)
	}
}

func (tx *Tx) recordReset(f *feed, cause string) {
	if f.active != "" {
		tx.feeds.appendRecord(f, append(tx.slotsRecord("reset", tx.ownedRanges(f.DB)), []byte("cause"), []byte(cause)))
	}
}

// IsStreamName reports whether key has the form of the feed's streams: its name, or its name with a numeric hash tag.
func (d *FeedDefinition) IsStreamName(key string) bool {
	tag, ok := strings.CutPrefix(key, d.Name)
	n, err := strconv.ParseUint(strings.Trim(tag, "{}"), 10, 32)
	return ok && (tag == "" || err == nil && tag == fmt.Sprintf("{%d}", n))
}

// maxFeedCounter bounds the IDs and sequence numbers of an adopted stream, so that neither can run out.
const maxFeedCounter = 1 << 62

// hasFeedHistory reports whether a stream is empty, or ends with the record that a feed has added last.
func hasFeedHistory(s *collection.Stream) bool {
	past := s.Past()
	if past.Last.Ms >= maxFeedCounter || past.Added >= maxFeedCounter {
		return false
	}
	for e := range s.Backward(value.LastEntryID) {
		var first []string
		for name, text := range e.Fields {
			if first = append(first, string(name), string(text)); len(first) == 4 {
				break
			}
		}
		seq, err := strconv.ParseUint(append(first, "", "")[1], 10, 64)
		return len(first) == 4 && first[0] == string(fieldSeq) && first[2] == string(fieldEvent) && err == nil && seq <= past.Added
	}
	return true
}

// errNotAdoptable returns the error for a key that cannot become a stream of a feed.
func errNotAdoptable(key string) error {
	return fmt.Errorf("the key %q is not the stream of a feed, and cannot be adopted", key)
}

// FeedStreamEnds returns the encoded end positions of the shard's streams that a new feed would adopt: those among keys,
// and one with the feed's name that has records and belongs to no feed. It may block on the store.
func (ks *Keyspace) FeedStreamEnds(d *FeedDefinition, keys []string, now int64) (ends []string, err error) {
	candidates := keys
	if !slices.Contains(keys, d.Name) && !ks.Feeds().IsStream(d.DB, []byte(d.Name)) {
		candidates = append(slices.Clip(keys), d.Name)
	}
	for i, name := range candidates {
		key, named := []byte(name), i < len(keys)
		if ks.SlotsOf(d.DB).hidden(Slot(key)) {
			continue
		}
		var refused error
		err := ks.DetachPast([]Key{{d.DB, key}}, false, d.DB, now, 0, func(tx *Tx) {
			switch e, exists := tx.Peek(d.DB, key); {
			case !exists:
			case e.Kind != value.Stream || !hasFeedHistory(tx.Stream(d.DB, key)):
				if named { // CreateFeed refuses the feed's own name
					refused = errNotAdoptable(name)
				}
			case named || tx.Stream(d.DB, key).Len() > 0:
				s := tx.Stream(d.DB, key)
				end := feedPosition{stream: name, seq: s.Past().Added, id: s.Past().Last, groups: inheritedGroups(s)}
				ends = append(ends, string(end.append(nil)))
			}
		})
		if err = errors.Join(err, refused); err != nil {
			return nil, err
		}
	}
	return ends, nil
}

// AdoptFeed is CreateFeed for a feed that continues existing streams. encodedEnds has the results of FeedStreamEnds
// from all shards. It reports whether the shard has changed.
func (tx *Tx) AdoptFeed(d FeedDefinition, encodedEnds [][]byte) (changed bool, err error) {
	tx.beforeWrite()
	existing, err := tx.Feeds().checkCreate(&d)
	if err != nil {
		return false, err
	}
	f := &feed{FeedDefinition: d}
	if existing != nil { // a migration may have brought it
		f = existing.clone()
	}
	var ends []feedPosition
	var adopted, groups []string
	for _, b := range encodedEnds {
		r := stateReader{b: b, ok: true}
		end := r.feedPosition()
		if !r.ok || !d.IsStreamName(end.stream) {
			return false, errors.New("malformed position in a stream")
		}
		if ends = append(ends, end); groups == nil {
			groups = end.groups
		}
		if key := []byte(end.stream); tx.OwnsIn(d.DB, key) && !f.hasStream(key) {
			if e, _ := tx.Peek(d.DB, key); e.Kind != value.Stream || !hasFeedHistory(tx.Stream(d.DB, key)) {
				return false, errNotAdoptable(end.stream)
			}
			adopted = append(adopted, end.stream)
		}
	}
	if existing != nil && len(adopted) == 0 {
		return false, nil
	}
	for _, key := range adopted {
		tx.claimStream(f, key)
	}
	tx.ks.invalidateExports(DatabasesOf(d.DB))
	tx.putFeed(f)
	f = tx.activateStream(f, groups)
	for i := range ends {
		if end := &ends[i]; f.active != "" && end.stream != f.active && end.seq > 0 {
			tx.recordSlots(f, "slots_in", tx.ownedRanges(f.DB), end)
		}
	}
	tx.recordReset(f, resetByImport)
	return true, nil
}
