package collection

import (
	"encoding/binary"
	"iter"

	"github.com/larder-db/larder/engine/value"
)

// pendingOf decodes a pending entry from the key and value of its record.
func pendingOf(key, b []byte) Pending {
	p := Pending{ID: idOfKey(key)}
	consumer, n := binary.Uvarint(b)
	b = b[max(n, 0):]
	time, n := binary.Uvarint(b)
	p.Count, _ = binary.Uvarint(b[max(n, 0):])
	p.consumer, p.Time = uint32(consumer), int64(time)
	return p
}

// idKey encodes an ID as a key, which is valid until the next call.
func (s *Stream) idKey(id value.EntryID) []byte {
	s.key = appendIDKey(s.key[:0], id)
	return s.key
}

// Pending returns the pending entry with the given ID, and whether it exists.
func (s *Stream) Pending(g Group, id value.EntryID) (p Pending, ok bool) {
	s.load()
	key := s.idKey(id)
	b, ok := s.getGrouped(majorIn(g.number, sectionPending), key)
	return pendingOf(key, b), ok
}

// Deliver makes an entry pending for c, and removes it from any other consumer.
func (s *Stream) Deliver(g Group, c Consumer, p Pending) {
	p.consumer = c.number
	s.SetPending(g, p)
}

// SetPending stores the state of a pending entry that Pending has returned.
func (s *Stream) SetPending(g Group, p Pending) {
	s.load()
	before := s.root
	var room [3 * binary.MaxVarintLen64]byte
	val := binary.AppendUvarint(room[:0], uint64(p.consumer))
	val = binary.AppendUvarint(val, uint64(p.Time))
	val = binary.AppendUvarint(val, p.Count)
	key := s.idKey(p.ID)
	b, had := s.putGrouped(majorIn(g.number, sectionPending), key, val...)
	old := pendingOf(nil, b)
	if !had || old.consumer != p.consumer {
		if had {
			s.deleteGrouped(majorIn(g.number, sectionHeld+uint64(old.consumer)), key)
		}
		s.putGrouped(majorIn(g.number, sectionHeld+uint64(p.consumer)), key)
	}
	if s.timed(g) && (!had || old.Time != p.Time) {
		if old.ID = p.ID; had {
			s.deleteGrouped(majorIn(g.number, sectionTimes), timeKey(old))
		}
		s.putGrouped(majorIn(g.number, sectionTimes), timeKey(p))
	}
	s.saveIfChanged(before)
}

// Acknowledge removes an entry from the group's pending list, and reports whether it was pending.
func (s *Stream) Acknowledge(g Group, id value.EntryID) bool {
	s.load()
	before := s.root
	key, t := s.idKey(id), s.groups()
	pos, found := s.seekGrouped(&t, majorIn(g.number, sectionPending), key)
	if !found {
		return false
	}
	_, _, b := openGrouped(pos.elem())
	p := pendingOf(key, b)
	s.removeGrouped(&t, &pos, 1)
	s.deleteGrouped(majorIn(g.number, sectionHeld+uint64(p.consumer)), key)
	if s.timed(g) {
		s.deleteGrouped(majorIn(g.number, sectionTimes), timeKey(p))
	}
	s.saveIfChanged(before)
	return true
}

// PendingFrom iterates over a group's pending entries in ascending order of ID, starting at from.
func (s *Stream) PendingFrom(g Group, from value.EntryID) iter.Seq[Pending] {
	return func(yield func(Pending) bool) {
		s.load()
		for key, b := range s.section(majorIn(g.number, sectionPending), appendIDKey(nil, from)) {
			if !yield(pendingOf(key, b)) {
				return
			}
		}
	}
}

// PendingRun returns the number of consecutive entries, from index from on and before index end, that are pending in g, and the ID
// of the last one. The first one must be pending. It compares counts, in logarithmic time. A deleted entry that is still pending can
// therefore end the run early, or hide an acknowledged one.
func (s *Stream) PendingRun(g Group, from, end int) (length int, lastID value.EntryID) {
	s.load()
	rank := func(i int) (before int, isPending bool) {
		t := s.groups()
		pos, found := s.seekGrouped(&t, majorIn(g.number, sectionPending), s.idKey(s.idAt(i)))
		if !pos.ok || !found {
			return 0, false
		}
		return t.rank(&pos), true
	}
	first, _ := rank(from)
	reaches := func(i int) bool {
		before, isPending := rank(i)
		return isPending && before-first == i-from
	}
	last, step := from, 1
	for ; last+step < end && reaches(last+step); step *= 2 {
		last += step
	}
	for step /= 2; step > 0; step /= 2 {
		if last+step < end && reaches(last+step) {
			last += step
		}
	}
	return last - from + 1, s.idAt(last)
}

// HeldFrom iterates over the IDs of a consumer's pending entries in ascending order, starting at from.
func (s *Stream) HeldFrom(g Group, c Consumer, from value.EntryID) iter.Seq[value.EntryID] {
	return func(yield func(value.EntryID) bool) {
		s.load()
		for key := range s.section(majorIn(g.number, sectionHeld+uint64(c.number)), appendIDKey(nil, from)) {
			if !yield(idOfKey(key)) {
				return
			}
		}
	}
}

// LastPending returns the greatest ID of a group's pending entries. ok is false if there are none.
func (s *Stream) LastPending(g Group) (id value.EntryID, ok bool) {
	s.load()
	key := s.lastOf(majorIn(g.number, sectionPending))
	return idOfKey(key), key != nil
}

// PendingCount returns the number of pending entries in a group.
func (s *Stream) PendingCount(g Group) int {
	s.load()
	return s.countGrouped(majorIn(g.number, sectionPending))
}

// HeldCount returns the number of entries that are pending for a consumer.
func (s *Stream) HeldCount(g Group, c Consumer) int {
	s.load()
	return s.countGrouped(majorIn(g.number, sectionHeld+uint64(c.number)))
}

// maxCountedHeld is the number of a consumer's pending entries that HeldCounts visits before it counts them by their ranks.
const maxCountedHeld = 64

// HeldCounts returns HeldCount for all consumers of a group, as a function. It spends no time on consumers without entries.
func (s *Stream) HeldCounts(g Group) func(Consumer) int {
	s.load()
	counts := map[uint64]int{}
	t, end := s.groups(), majorIn(g.number, 0)+1<<32
	for next := majorIn(g.number, sectionHeld); next != end; {
		pos, _ := s.seekGrouped(&t, next, nil)
		next = end
		t.walk(pos, 1, func(e []byte) bool {
			major, _, _ := openGrouped(e)
			if major >= end {
				return false
			}
			counts[major]++
			if counts[major] == maxCountedHeld {
				next = major + 1
			}
			return next == end
		})
		if next != end {
			counts[next-1] = max(s.countGrouped(next-1), maxCountedHeld)
		}
	}
	return func(c Consumer) int { return counts[majorIn(g.number, sectionHeld+uint64(c.number))] }
}
