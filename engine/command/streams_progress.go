package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// groupProgress computes the entries-read counter and the lag of consumer groups, following Redis. entries-read is the
// number of entries ever added that a group has read. It can be maintained as long as no entry after the group's
// position was deleted with XDEL, and can be recomputed at certain positions of the stream.
type groupProgress struct {
	collection.StreamPast
	s             *collection.Stream
	length        uint64
	countsSkipped bool // as in Redis 8.0, deleted entries count as read once the group has passed them

	firstLoaded bool
	first       value.EntryID // cached by firstID
}

func newGroupProgress(tx *keyspace.Tx, s *collection.Stream) groupProgress {
	return groupProgress{StreamPast: s.Past(), s: s, length: uint64(s.Len()), countsSkipped: tx.Level() >= levelSkippedEntries}
}

// firstID returns the ID of the stream's first entry. It is loaded lazily, because the entry may be cold.
func (p *groupProgress) firstID() value.EntryID {
	if !p.firstLoaded {
		p.first, _ = p.s.First()
		p.firstLoaded = true
	}
	return p.first
}

// hasTombstones reports whether a non-empty stream had an entry with an ID of at least from deleted by ID.
func (p *groupProgress) hasTombstones(from value.EntryID) bool {
	return p.length > 0 && p.Deleted != (value.EntryID{}) && from.Compare(p.Deleted) <= 0
}

// entriesAddedUpTo returns the number of entries ever added up to and including id, or EntriesUnknown.
func (p *groupProgress) entriesAddedUpTo(id value.EntryID) int64 {
	last := id.Compare(p.Last)
	switch {
	case p.Added == 0:
		return 0
	case p.length == 0 && last <= 0, last == 0:
		return int64(p.Added)
	case last > 0, p.Deleted != (value.EntryID{}) && p.Deleted.Compare(p.firstID()) >= 0:
		return collection.EntriesUnknown
	}
	switch first := id.Compare(p.firstID()); {
	case first < 0:
		return int64(p.Added - p.length)
	case first == 0:
		return int64(p.Added - p.length + 1)
	}
	return collection.EntriesUnknown
}

// advance updates the last delivered ID and entries-read of g after it has read entry id.
func (p *groupProgress) advance(g *collection.Group, id value.EntryID) {
	if id.Compare(g.Last) <= 0 {
		return
	}
	counts := !p.hasTombstones(id)
	if p.countsSkipped {
		counts = !p.hasTombstones(g.Last) && g.Last.Compare(p.firstID()) >= 0
	}
	if g.Read != collection.EntriesUnknown && counts {
		g.Read++
	} else if p.Added > 0 {
		g.Read = p.entriesAddedUpTo(id)
	}
	g.Last = id
}

// lag returns the number of entries that g has yet to read. ok is false if that is unknown.
func (p *groupProgress) lag(g collection.Group) (n int64, ok bool) {
	if p.Added == 0 || p.countsSkipped && p.length == 0 {
		return 0, true
	}
	read := g.Read
	if read == collection.EntriesUnknown || p.hasTombstones(g.Last) || p.countsSkipped && g.Last.Compare(p.firstID()) < 0 {
		read = p.entriesAddedUpTo(g.Last)
	}
	return int64(p.Added) - read, read != collection.EntriesUnknown
}
