package collection

import (
	"encoding/binary"
	"math"

	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/value"
)

// A released entry is pending for no consumer: its consumer number is 0. Its delivery time is negative, so released
// entries are claimed first, in the order of their release.
//
// A group in which entries are released, or claimed by idle time, also has a time index of its pending entries. A
// marker record says so, and every change of a pending entry then updates the index too. Other groups have no such
// index.
const (
	sectionTimes  = 3 // the time index; keys are delivery time and ID, values are empty
	sectionTimed  = 4 // one empty record if the group has a time index
	firstReleased = math.MinInt64 / 2
)

// Released reports whether the entry is pending for no consumer.
func (p *Pending) Released() bool { return p.consumer == 0 }

// timeKey returns the key of a pending entry in the time index. Its first 8 bytes sort in the order of delivery times.
func timeKey(p Pending) []byte {
	return appendIDKey(binary.BigEndian.AppendUint64(nil, uint64(p.Time)^1<<63), p.ID)
}

// timeOfKey is the inverse of timeKey. It sets only ID and Time.
func timeOfKey(key []byte) (p Pending) {
	if len(key) >= 8 {
		p = Pending{ID: idOfKey(key[8:]), Time: int64(binary.BigEndian.Uint64(key) ^ 1<<63)}
	}
	return p
}

// timed reports whether a group has a time index.
func (s *Stream) timed(g Group) bool {
	if s.timedGroup != g.number {
		_, s.isTimed = s.getGrouped(majorIn(g.number, sectionTimed), nil)
		s.timedGroup = g.number
	}
	return s.isTimed
}

// Order builds a group's time index, unless it has one.
func (s *Stream) Order(g Group) {
	s.load()
	if s.timed(g) {
		return
	}
	before := s.root
	all := scratch.NewArray[Pending](s.home.Scratch())
	for p := range s.PendingFrom(g, value.EntryID{}) {
		all.Add(p)
	}
	for p := range all.All() {
		s.putGrouped(majorIn(g.number, sectionTimes), timeKey(p))
	}
	s.putGrouped(majorIn(g.number, sectionTimed), nil)
	s.isTimed = true
	s.saveIfChanged(before)
}

// LongestPending returns up to limit of a group's pending entries: first the released ones, then the others by
// ascending delivery time. It starts after the given entry, or at the first if after is nil. It returns nothing if the
// group has no time index. Only ID and Time are set.
func (s *Stream) LongestPending(g Group, after *Pending, limit int) (list []Pending) {
	s.load()
	var from []byte
	if after != nil {
		from = append(timeKey(*after), 0)
	}
	for key := range s.section(majorIn(g.number, sectionTimes), from) {
		if list = append(list, timeOfKey(key)); len(list) == limit {
			break
		}
	}
	return list
}

// IsOrdered reports whether a group has the time index that LongestPending needs.
func (s *Stream) IsOrdered(g Group) bool {
	s.load()
	return s.timed(g)
}

// Release makes an entry pending for no consumer, after all entries that were released earlier. An entry that was not
// pending becomes pending.
func (s *Stream) Release(g Group, id value.EntryID, count uint64) {
	s.Order(g)
	p := Pending{ID: id, Count: count, Time: firstReleased}
	t := s.groups()
	major := majorIn(g.number, sectionTimes)
	pos, _ := s.seekGrouped(&t, major, timeKey(Pending{}))
	if i := t.rank(&pos); pos.ok && i > 0 {
		last := t.seekIndex(i - 1)
		if m, key, _ := openGrouped(last.elem()); m == major {
			p.Time = timeOfKey(key).Time + 1
		}
	}
	s.SetPending(g, p)
}

// ReleasedCount returns the number of entries that are pending for no consumer.
func (s *Stream) ReleasedCount(g Group) int { return s.HeldCount(g, Consumer{}) }
