package keyspace

import (
	"errors"
	"fmt"

	"github.com/larder-db/larder/engine/value"
)

// Numbers are uvarints. Texts and lists are prefixed with their length.
//
//	definition  database, name, prefixes, classes, flags, MaxValue, MaxLen, Retain
//	position    stream, sequence number, the two parts of the ID, groups
//	feed        definition, streams, active stream, position of the departure, arrivals (each: migration, position)

// The flags of an encoded definition.
const (
	feedNewValues = 1 << iota
	feedOldValues
	feedRejects
)

// Encode returns the form in which the definition is logged and stored.
func (d *FeedDefinition) Encode() []byte {
	var flags uint64
	if d.NewValues {
		flags |= feedNewValues
	}
	if d.OldValues {
		flags |= feedOldValues
	}
	if d.Reject {
		flags |= feedRejects
	}
	b := appendTexts(appendText(appendNumbers(nil, uint64(d.DB)), d.Name), d.Prefixes)
	return appendNumbers(b, uint64(d.Classes), flags, uint64(d.MaxValue), uint64(d.MaxLen), uint64(d.Retain))
}

// DecodeFeedDefinition decodes and validates the output of Encode.
func DecodeFeedDefinition(b []byte) (FeedDefinition, error) {
	r := stateReader{b: b, ok: true}
	d := r.feedDefinition()
	if !r.ok || len(r.b) > 0 {
		return d, errors.New("malformed definition of a feed")
	}
	return d, nil
}

func (r *stateReader) feedDefinition() FeedDefinition {
	d := FeedDefinition{DB: int(r.uvarint()), Name: r.text(), Prefixes: r.texts(), Classes: Class(r.uvarint())}
	flags := r.uvarint()
	d.NewValues, d.OldValues, d.Reject = flags&feedNewValues != 0, flags&feedOldValues != 0, flags&feedRejects != 0
	d.MaxValue, d.MaxLen, d.Retain = int(r.uvarint()), int64(r.uvarint()), int64(r.uvarint())
	r.ok = r.ok && flags < 2*feedRejects && d.Validate() == nil
	return d
}

func appendTexts(b []byte, list []string) []byte {
	b = appendNumbers(b, uint64(len(list)))
	for _, s := range list {
		b = appendText(b, s)
	}
	return b
}

func (r *stateReader) texts() (list []string) {
	for n := r.uvarint(); n > 0 && r.ok; n-- {
		list = append(list, r.text())
	}
	return list
}

func (p *feedPosition) append(b []byte) []byte {
	return appendTexts(appendNumbers(appendText(b, p.stream), p.seq, p.id.Ms, p.id.Seq), p.groups)
}

func (r *stateReader) feedPosition() feedPosition {
	return feedPosition{stream: r.text(), seq: r.uvarint(), id: value.EntryID{Ms: r.uvarint(), Seq: r.uvarint()}, groups: r.texts()}
}

func (f *feed) append(b []byte) []byte {
	b = appendText(appendTexts(append(b, f.Encode()...), f.streams), f.active)
	b = appendNumbers(f.departure.append(b), uint64(len(f.arrivals)))
	for _, a := range f.arrivals {
		b = a.after.append(appendNumbers(b, a.migration))
	}
	return b
}

func (r *stateReader) feed() *feed {
	f := &feed{FeedDefinition: r.feedDefinition(), streams: r.texts(), active: r.text(), departure: r.feedPosition()}
	for n := r.uvarint(); n > 0 && r.ok; n-- {
		f.arrivals = append(f.arrivals, feedArrival{migration: r.uvarint(), after: r.feedPosition()})
	}
	return f
}

// append encodes the feeds for a checkpoint.
func (s *FeedSet) append(b []byte) []byte {
	b = appendNumbers(b, uint64(len(s.list())))
	for _, f := range s.list() {
		b = f.append(b)
	}
	return b
}

// decodeFeeds decodes the output of FeedSet.append.
func (ks *Keyspace) decodeFeeds(r *stateReader) error {
	var all []*feed
	for n := r.uvarint(); n > 0 && r.ok; n-- {
		all = append(all, r.feed())
	}
	if !r.ok || len(all) > MaxFeeds {
		return fmt.Errorf("%w: bad feeds", ErrState)
	}
	ks.feeds.Store(newFeedSet(all))
	return nil
}
