package keyspace

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// A feed's streams are keys, so they migrate with their slots, along with their unread records and consumer groups. A
// shard appends to one of the streams in its owned slots, and switches to another when that slot is frozen.
//
// The later records of a key can therefore be in another stream than the earlier ones. The source appends slots_out
// when it freezes slots, and the export carries the position of that record to the target. Whichever stream continues
// with the slots first gets slots_in, which names the position. A consumer keeps each key's order by waiting at slots_in
// until it has passed the position. The position always lies in the past, so consumers cannot wait in a cycle.
// A feed with one stream whose database moves as a whole needs neither record.

// feedPosition identifies a record.
type feedPosition struct {
	stream string // "" for no record
	seq    uint64
	id     value.EntryID
	groups []string // the stream's consumer groups, for a new stream that continues it
}

// feedArrival is the position after which the slots of an import continue.
type feedArrival struct {
	migration uint64
	after     feedPosition
}

// maxInheritedGroups is the number of consumer groups that a new stream takes over from its predecessor.
const maxInheritedGroups = 64

// inheritedGroups returns the consumer groups that a new stream takes over from s.
func inheritedGroups(s *collection.Stream) (groups []string) {
	for name := range s.Groups() {
		if len(groups) == maxInheritedGroups {
			break
		}
		if len(name) <= MaxFeedNameLength {
			groups = append(groups, string(name))
		}
	}
	return groups
}

// stepFeeds updates the feeds after a migration step has replaced the slot tables before.
func (tx *Tx) stepFeeds(databases DatabaseSet, step SlotStep, migration uint64, ranges []SlotRange, before *Ownership) {
	after := tx.Ownership()
	for _, f := range tx.Feeds().list() {
		was, is := before.Of(f.DB), after.Of(f.DB)
		moved := false
		for slot := range slotsOf(ranges) {
			moved = moved || was.State(slot) != is.State(slot)
		}
		switch {
		case !databases.Has(f.DB):
		case step == BeginImport || step == Disown:
			tx.forgetSlots(f, migration, ranges)
		case !moved:
		case step == Freeze && after.ByDatabase() && was == nil && !is.OwnsAny() && len(f.streams) == 1:
			f = f.clone()
			f.active, f.departure = "", feedPosition{}
			tx.putFeed(f)
		case step == Freeze:
			tx.releaseSlots(f, ranges)
		case step == Thaw:
			tx.acquireSlots(f, ranges, f.departure)
		case step == Own:
			f = f.clone()
			after := f.takeArrival(migration)
			tx.putFeed(f)
			tx.acquireSlots(f, ranges, after)
		}
	}
}

// takeArrival removes and returns the position that a migration has imported, if any.
func (f *feed) takeArrival(migration uint64) (after feedPosition) {
	if i := slices.IndexFunc(f.arrivals, func(a feedArrival) bool { return a.migration == migration }); i >= 0 {
		after = f.arrivals[i].after
		f.arrivals = slices.Delete(f.arrivals, i, i+1)
	}
	return after
}

// forgetSlots removes the streams of slots that are empty or about to be emptied from a feed.
func (tx *Tx) forgetSlots(f *feed, migration uint64, ranges []SlotRange) {
	f = f.clone()
	f.takeArrival(migration)
	f.streams = slices.DeleteFunc(f.streams, func(key string) bool {
		slot := Slot([]byte(key))
		return slices.ContainsFunc(ranges, func(r SlotRange) bool { return r.From <= slot && slot <= r.To })
	})
	tx.putFeed(f)
}

// releaseSlots records that slots have been frozen, and switches to another stream if the active one is among them.
func (tx *Tx) releaseSlots(f *feed, ranges []SlotRange) {
	if f.active == "" {
		return
	}
	f = f.clone()
	f.departure = tx.recordSlots(f, "slots_out", ranges, nil)
	f.departure.groups = inheritedGroups(tx.Stream(f.DB, []byte(f.active)))
	if !tx.OwnsIn(f.DB, []byte(f.active)) {
		f.active = ""
	}
	tx.putFeed(f)
	tx.resumeFeed(f, f.departure.groups)
}

// resumeFeed gives a feed an active stream if it has none, and links that to the previous one.
func (tx *Tx) resumeFeed(f *feed, groups []string) *feed {
	resumed := tx.activateStream(f, groups)
	if resumed != f && f.departure.stream != "" {
		tx.recordSlots(resumed, "slots_in", tx.ownedRanges(f.DB), &f.departure)
	}
	return resumed
}

// acquireSlots records that the shard owns slots whose earlier records end at after.
func (tx *Tx) acquireSlots(f *feed, ranges []SlotRange, after feedPosition) {
	if f = tx.resumeFeed(f, after.groups); after.stream != "" {
		tx.recordSlots(f, "slots_in", ranges, &after)
	}
}

// recordSlots appends a record that concerns all keys of some slots, and returns its position. after may be nil.
func (tx *Tx) recordSlots(f *feed, event string, ranges []SlotRange, after *feedPosition) feedPosition {
	fields := tx.slotsRecord(event, ranges)
	if after != nil {
		fields = append(fields, []byte("after_stream"), []byte(after.stream), []byte("after_seq"), strconv.AppendUint(nil, after.seq, 10), []byte("after_id"), after.id.AppendText(nil))
	}
	seq, id := tx.feeds.appendRecord(f, fields)
	return feedPosition{stream: f.active, seq: seq, id: id}
}

// slotsRecord returns the first fields of a record that concerns all keys of some slots.
func (tx *Tx) slotsRecord(event string, ranges []SlotRange) [][]byte {
	var slots []byte
	for _, r := range ranges {
		slots = fmt.Appendf(slots, " %d-%d", r.From, r.To)
	}
	return append(tx.feeds.beginRecord(event), []byte("slots"), slots[min(len(slots), 1):])
}

// ownedRanges returns the slots that the shard owns in a database.
func (tx *Tx) ownedRanges(db int) []SlotRange { return tx.Ownership().Of(db).Ranges(Owned, 0) }

// packFeeds adds the feeds to p if they have changed since the export last sent them. Each has only the streams of the
// exported slots.
func (x *SlotExport) packFeeds(p *packer) {
	set := x.ks.Feeds()
	if set == x.sentFeeds {
		return
	}
	x.sentFeeds = set
	for _, f := range set.list() {
		if !x.databases.Has(f.DB) {
			continue
		}
		sent := &feed{FeedDefinition: f.FeedDefinition, departure: f.departure}
		for _, key := range f.streams {
			if x.slots[Slot([]byte(key))] {
				sent.streams = append(sent.streams, key)
			}
		}
		p.add(&slotRecord{kind: recordFeed, feed: sent})
	}
}

// importFeed merges a feed from packFeeds into the shard's own. A shard that lacks the feed adds it.
func (tx *Tx) importFeed(migration uint64, sent *feed) {
	set := tx.Feeds()
	f := &feed{FeedDefinition: sent.FeedDefinition}
	if i, exists := set.search(sent.DB, sent.Name); exists {
		f = set.all[i].clone()
	} else if len(set.list()) == MaxFeeds {
		return
	}
	for _, key := range sent.streams {
		f.addStream(key)
	}
	f.takeArrival(migration)
	f.arrivals = append(f.arrivals, feedArrival{migration, sent.departure})
	tx.putFeed(f)
	tx.resumeFeed(f, sent.departure.groups)
}
