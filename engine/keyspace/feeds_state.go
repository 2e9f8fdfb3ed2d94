package keyspace

import (
	"errors"
	"fmt"
	"slices"

	"github.com/larder-db/larder/engine/value"
)

// Numbers are uvarints. Texts and lists are prefixed with their length.
//
//	definition  database, name, prefixes, classes, flags, MaxValue, MaxLen, Retain, MaxBytes if flagged
//	position    stream, sequence number, the two parts of the ID, groups
//	feed        definition, streams, active stream, position of the departure, arrivals (each: migration, position),
//	            the node's quota and the shard's share of it if flagged

// The flags of an encoded definition.
const (
	feedNewValues = 1 << iota
	feedOldValues
	feedRejects
	feedHasMaxBytes
	feedHasQuota // only in the encoding of a feed
)

// Encode returns the form in which the definition is logged and stored.
func (d *FeedDefinition) Encode() []byte { return d.encode(0) }

// encode is Encode with additional flags.
func (d *FeedDefinition) encode(flags uint64) []byte {
	if d.NewValues {
		flags |= feedNewValues
	}
	if d.OldValues {
		flags |= feedOldValues
	}
	if d.Reject {
		flags |= feedRejects
	}
	if d.MaxBytes != 0 {
		flags |= feedHasMaxBytes
	}
	b := appendTexts(appendText(appendNumbers(nil, uint64(d.DB)), d.Name), d.Prefixes)
	b = appendNumbers(b, uint64(d.Classes), flags, uint64(d.MaxValue), uint64(d.MaxLen), uint64(d.Retain))
	if d.MaxBytes != 0 {
		b = appendNumbers(b, uint64(d.MaxBytes))
	}
	return b
}

// DecodeFeedDefinition decodes and validates the output of Encode.
func DecodeFeedDefinition(b []byte) (FeedDefinition, error) {
	r := stateReader{b: b, ok: true}
	d, hasQuota := r.feedDefinition()
	if !r.ok || hasQuota || len(r.b) > 0 {
		return d, errors.New("malformed definition of a feed")
	}
	return d, nil
}

func (r *stateReader) feedDefinition() (d FeedDefinition, hasQuota bool) {
	d = FeedDefinition{DB: int(r.uvarint()), Name: r.text(), Prefixes: r.texts(), Classes: Class(r.uvarint())}
	flags := r.uvarint()
	d.NewValues, d.OldValues, d.Reject = flags&feedNewValues != 0, flags&feedOldValues != 0, flags&feedRejects != 0
	d.MaxValue, d.MaxLen, d.Retain = int(r.uvarint()), int64(r.uvarint()), int64(r.uvarint())
	if flags&feedHasMaxBytes != 0 {
		d.MaxBytes = int64(r.uvarint())
	}
	r.ok = r.ok && flags < 2*feedHasQuota && d.Validate() == nil
	return d, flags&feedHasQuota != 0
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
	var flags uint64
	if f.nodeQuota.Whole != 0 {
		flags = feedHasQuota
	}
	b = appendText(appendTexts(append(b, f.encode(flags)...), f.streams), f.active)
	b = appendNumbers(f.departure.append(b), uint64(len(f.arrivals)))
	for _, a := range f.arrivals {
		b = a.after.append(appendNumbers(b, a.migration))
	}
	if f.nodeQuota.Whole != 0 {
		b = appendNumbers(b, uint64(f.nodeQuota.Whole), uint64(f.nodeQuota.Share))
	}
	return b
}

func (r *stateReader) feed() *feed {
	d, hasQuota := r.feedDefinition()
	f := &feed{FeedDefinition: d, streams: r.texts(), active: r.text(), departure: r.feedPosition()}
	for n := r.uvarint(); n > 0 && r.ok; n-- {
		f.arrivals = append(f.arrivals, feedArrival{migration: r.uvarint(), after: r.feedPosition()})
	}
	if hasQuota {
		f.nodeQuota = FeedQuota{Whole: int64(r.uvarint()), Share: int64(r.uvarint())}
	}
	return f
}

// hasByteLimits reports whether the encoding has fields that need state 13.
func (s *FeedSet) hasByteLimits() bool {
	return slices.ContainsFunc(s.list(), func(f *feed) bool { return f.MaxBytes != 0 || f.nodeQuota.Whole != 0 })
}

// append encodes the feeds for a checkpoint.
func (s *FeedSet) append(b []byte) []byte {
	b = appendNumbers(b, uint64(len(s.list())))
	for _, f := range s.list() {
		b = f.append(b)
	}
	return b
}

// feeds decodes the output of FeedSet.append.
func (r *stateReader) feeds() (*FeedSet, error) {
	var all []*feed
	for n := r.uvarint(); n > 0 && r.ok; n-- {
		all = append(all, r.feed())
	}
	if !r.ok || len(all) > MaxFeeds {
		return nil, fmt.Errorf("%w: bad feeds", ErrState)
	}
	return newFeedSet(all), nil
}
