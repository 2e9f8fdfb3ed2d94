package collection

import (
	"bytes"
	"encoding/binary"
	"iter"

	"github.com/larder-db/larder/engine/value"
)

// Group is a consumer group.
type Group struct {
	Last   value.EntryID // the last delivered ID
	Read   int64         // number of entries read, or EntriesUnknown
	number uint32
}

// EntriesUnknown is the value of Group.Read if the number is not known.
const EntriesUnknown = -1

// Consumer is a consumer of a group.
type Consumer struct {
	Seen   int64 // time of the last command that named the consumer, in Unix milliseconds
	Active int64 // time of the last delivery to the consumer, or NeverActive
	number uint32
}

// NeverActive is the value of Consumer.Active before the first delivery.
const NeverActive = -1

// Pending is an entry that was delivered but not acknowledged.
type Pending struct {
	ID       value.EntryID
	Time     int64  // time of the last delivery, in Unix milliseconds
	Count    uint64 // number of deliveries
	consumer uint32
}

const (
	groupRecord    = 16 + 8 + 4
	consumerRecord = 8 + 8 + 4
)

// record encodes the group.
func (g Group) record() []byte {
	b := make([]byte, groupRecord)
	writeID(b, g.Last)
	binary.LittleEndian.PutUint64(b[16:], uint64(g.Read))
	binary.LittleEndian.PutUint32(b[24:], g.number)
	return b
}

// groupOf decodes a group. It returns the zero value for a record of the wrong length.
func groupOf(b []byte) (g Group) {
	if len(b) == groupRecord {
		g = Group{readID(b), int64(binary.LittleEndian.Uint64(b[16:])), binary.LittleEndian.Uint32(b[24:])}
	}
	return g
}

// record encodes the consumer.
func (c Consumer) record() []byte {
	b := make([]byte, consumerRecord)
	binary.LittleEndian.PutUint64(b, uint64(c.Seen))
	binary.LittleEndian.PutUint64(b[8:], uint64(c.Active))
	binary.LittleEndian.PutUint32(b[16:], c.number)
	return b
}

// consumerOf decodes a consumer. It returns the zero value for a record of the wrong length.
func consumerOf(b []byte) (c Consumer) {
	if len(b) == consumerRecord {
		c = Consumer{int64(binary.LittleEndian.Uint64(b)), int64(binary.LittleEndian.Uint64(b[8:])), binary.LittleEndian.Uint32(b[16:])}
	}
	return c
}

// newNumber returns the number for a new member of an owner: the greatest number in use plus one or, if that would be
// too large, the first free number. It returns 0 if there is none.
func (s *Stream) newNumber(owner uint32) uint32 {
	last := uint32(0)
	if key := s.lastOf(majorIn(owner, sectionNumbers)); len(key) == 4 {
		last = binary.BigEndian.Uint32(key)
	}
	if last < maxMemberNumber {
		return last + 1
	}
	free := uint32(1)
	for key := range s.section(majorIn(owner, sectionNumbers), nil) {
		if len(key) != 4 || binary.BigEndian.Uint32(key) != free {
			return free
		}
		free++
	}
	return 0
}

// addName adds a group or consumer to its owner's sections of names and of numbers.
func (s *Stream) addName(owner uint32, name []byte, number uint32, record []byte) {
	s.putGrouped(majorIn(owner, sectionNames), name, record...)
	s.putGrouped(majorIn(owner, sectionNumbers), binary.BigEndian.AppendUint32(nil, number), name...)
}

// removeName is the inverse of addName.
func (s *Stream) removeName(owner uint32, name []byte, number uint32) {
	s.deleteGrouped(majorIn(owner, sectionNames), name)
	s.deleteGrouped(majorIn(owner, sectionNumbers), binary.BigEndian.AppendUint32(nil, number))
}

// Group returns the group with the given name, and whether it exists.
func (s *Stream) Group(name []byte) (g Group, ok bool) {
	s.load()
	b, ok := s.getGrouped(majorIn(0, sectionNames), name)
	return groupOf(b), ok
}

// AddGroup creates a group without consumers, and the stream if necessary. The name must be unused.
func (s *Stream) AddGroup(name []byte, last value.EntryID, read int64) Group {
	s.Create()
	g := Group{last, read, s.newNumber(0)}
	s.addName(0, name, g.number, g.record())
	s.save()
	return g
}

// SetGroup stores a group's state.
func (s *Stream) SetGroup(name []byte, g Group) {
	s.load()
	before := s.root
	s.putGrouped(majorIn(0, sectionNames), name, g.record()...)
	s.saveIfChanged(before)
}

// RemoveGroup removes a group with its consumers and pending entries.
func (s *Stream) RemoveGroup(name []byte, g Group) {
	s.load()
	s.timedGroup = 0
	s.clearGrouped(majorIn(g.number, 0), majorIn(g.number, 0)+1<<32)
	s.removeName(0, name, g.number)
	s.save()
}

// Groups iterates over the groups in the order of their names.
func (s *Stream) Groups() iter.Seq2[[]byte, Group] { return records(s, 0, groupOf) }

// GroupCount returns the number of groups.
func (s *Stream) GroupCount() int {
	s.load()
	return s.countGrouped(majorIn(0, sectionNames))
}

// records iterates over an owner's groups or consumers in the order of their names, decoding each with open.
func records[T any](s *Stream, owner uint32, open func(record []byte) T) iter.Seq2[[]byte, T] {
	return func(yield func(name []byte, x T) bool) {
		s.load()
		for name, b := range s.section(majorIn(owner, sectionNames), nil) {
			if !yield(name, open(b)) {
				return
			}
		}
	}
}

// Consumer returns the consumer with the given name, and whether it exists.
func (s *Stream) Consumer(g Group, name []byte) (c Consumer, ok bool) {
	s.load()
	b, ok := s.getGrouped(majorIn(g.number, sectionNames), name)
	return consumerOf(b), ok
}

// AddConsumer creates a consumer. The name must be unused in the group.
func (s *Stream) AddConsumer(g Group, name []byte, seen, active int64) Consumer {
	s.load()
	c := Consumer{seen, active, s.newNumber(g.number)}
	s.addName(g.number, name, c.number, c.record())
	s.save()
	return c
}

// SetConsumer stores a consumer's state.
func (s *Stream) SetConsumer(g Group, name []byte, c Consumer) {
	s.load()
	before := s.root
	s.putGrouped(majorIn(g.number, sectionNames), name, c.record()...)
	s.saveIfChanged(before)
}

// RemoveConsumer removes a consumer and its pending entries.
func (s *Stream) RemoveConsumer(g Group, name []byte, c Consumer) {
	s.load()
	held, pending := majorIn(g.number, sectionHeld+uint64(c.number)), majorIn(g.number, sectionPending)
	left := s.countGrouped(held)
	if s.timed(g) {
		for _, key := range s.firstKeys(held, left) {
			s.Acknowledge(g, idOfKey(key))
		}
		left = 0
	}
	if left > 0 {
		switch total := s.countGrouped(pending); {
		case left == total: // no other consumer has pending entries
			s.clearGrouped(held, held+1)
			s.save()
			s.clearGrouped(pending, pending+1)
			left = 0
		case s.prefersSweep(left, total/pendingPerLeaf):
			s.sweepConsumer(g, c, total)
			left = 0
		}
	}
	for left > 0 {
		some := s.firstKeys(held, 100)
		if left -= len(some); len(some) == 0 {
			break
		}
		for _, key := range some {
			s.deleteGrouped(pending, key)
			s.deleteGrouped(held, key)
		}
	}
	s.removeName(g.number, name, c.number)
	s.save()
}

// firstKeys returns copies of the first n keys of a section, or of all if it has fewer.
func (s *Stream) firstKeys(major uint64, n int) (keys [][]byte) {
	for key := range s.section(major, nil) {
		if keys = append(keys, bytes.Clone(key)); len(keys) == n {
			break
		}
	}
	return keys
}

// Consumers iterates over a group's consumers in the order of their names.
func (s *Stream) Consumers(g Group) iter.Seq2[[]byte, Consumer] {
	return records(s, g.number, consumerOf)
}

// ConsumerCount returns the number of consumers in a group.
func (s *Stream) ConsumerCount(g Group) int {
	s.load()
	return s.countGrouped(majorIn(g.number, sectionNames))
}

// Holder returns the name of the consumer for which an entry is pending.
func (s *Stream) Holder(g Group, p Pending) []byte {
	s.load()
	name, _ := s.getGrouped(majorIn(g.number, sectionNumbers), binary.BigEndian.AppendUint32(nil, p.consumer))
	return name
}
