package collection

import (
	"encoding/binary"
	"math"

	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/value"
)

// Entries that their consumer has released are pending for nobody: their consumer is 0. They were delivered at a time below 0, so that they are
// the first to be claimed, in the order in which they were released.
//
// A group in which entries are released, or claimed by how long they have been pending, has its pending entries by time as well. It is marked as
// such, and then every change of a pending entry changes both sections. Other groups do without.
const (
	sectionTimes  = 3 // time and ID → nothing
	sectionTimed  = 4 // nothing → the group has the section of times
	firstReleased = math.MinInt64 / 2
)

// Released says whether the entry is pending for nobody.
func (p *Pending) Released() bool { return p.consumer == 0 }

// timeKey is the key of a pending entry by time. Its first 8 bytes have the order of times.
func timeKey(p Pending) []byte {
	return appendIDKey(binary.BigEndian.AppendUint64(nil, uint64(p.Time)^1<<63), p.ID)
}

func timeOfKey(key []byte) (p Pending) {
	if len(key) >= 8 {
		p = Pending{ID: idOfKey(key[8:]), Time: int64(binary.BigEndian.Uint64(key) ^ 1<<63)}
	}
	return p
}

// timed says whether a group has its pending entries by time.
func (s *Stream) timed(g Group) bool {
	if s.timedGroup != g.number {
		_, s.isTimed = s.getGrouped(majorIn(g.number, sectionTimed), nil)
		s.timedGroup = g.number
	}
	return s.isTimed
}

// Order gives a group its pending entries by time, if it lacks them.
func (s *Stream) Order(g Group) {
	s.look()
	if s.timed(g) {
		return
	}
	before := s.root
	all := scratch.NewArray[Pending](s.scratch())
	for p := range s.PendingFrom(g, value.EntryID{}) {
		all.Add(p)
	}
	for p := range all.All() {
		s.putGrouped(majorIn(g.number, sectionTimes), timeKey(p))
	}
	s.putGrouped(majorIn(g.number, sectionTimed), nil)
	s.isTimed = true
	s.saveFrom(before)
}

// LongestPending are up to most of a group's pending entries, first those that were released, then those that were delivered longest ago. They
// come after the one given; nil: from the first on. Where the group lacks the section of times, there is none. Only ID and Time are set.
func (s *Stream) LongestPending(g Group, after *Pending, most int) (list []Pending) {
	s.look()
	var from []byte
	if after != nil {
		from = append(timeKey(*after), 0)
	}
	for key := range s.section(majorIn(g.number, sectionTimes), from) {
		if list = append(list, timeOfKey(key)); len(list) == most {
			break
		}
	}
	return list
}

// IsOrdered says whether LongestPending knows all pending entries.
func (s *Stream) IsOrdered(g Group) bool {
	s.look()
	return s.timed(g)
}

// Release takes a pending entry from its consumer, behind those that were released before. Without a consumer, it becomes pending.
func (s *Stream) Release(g Group, id value.EntryID, count uint64) {
	s.Order(g)
	p := Pending{ID: id, Count: count, Time: firstReleased}
	t := s.groups()
	major := majorIn(g.number, sectionTimes)
	pl, _ := s.seekGrouped(&t, major, timeKey(Pending{}))
	if i := t.rank(&pl); pl.ok && i > 0 {
		last := t.seekPlace(i - 1)
		if m, key, _ := openGrouped(last.elem()); m == major {
			p.Time = timeOfKey(key).Time + 1
		}
	}
	s.SetPending(g, p)
}

// ReleasedCount is how many entries are pending for nobody.
func (s *Stream) ReleasedCount(g Group) int { return s.HeldCount(g, Consumer{}) }
