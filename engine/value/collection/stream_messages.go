package collection

import (
	"bytes"
	"encoding/binary"
	"math"

	"github.com/larder-db/larder/engine/value"
)

// A stream remembers the recent messages of idempotent producers, so that a message that is sent again is not added
// twice. These sections belong to the stream itself, owner 0:
//
//	section  key             value
//	5        empty           the MessageRules: seconds, and messages per producer (uvarints)
//	6        producer, name  time added, ID of the entry
//	7        producer, ID    time added, name
//
// A producer is encoded as its length (4 bytes, big-endian) followed by its bytes.
const (
	sectionMessageRules = 5
	sectionMessages     = 6
	sectionMessageOrder = 7
)

// MessageRules limit the messages that a stream remembers.
type MessageRules struct {
	Seconds int64 // maximum age
	Most    int64 // maximum number per producer
}

// CommonMessageRules are the defaults, which are those of Redis.
var CommonMessageRules = MessageRules{Seconds: 100, Most: 100}

// producerKey encodes a producer as the prefix of its keys.
func producerKey(producer []byte) []byte {
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(producer))), producer...)
}

// producerOf returns the prefix of a key that encodes the producer.
func producerOf(key []byte) []byte {
	if len(key) < 4 || int(binary.BigEndian.Uint32(key)) > len(key)-4 {
		return nil // unreachable unless the record is damaged
	}
	return key[:4+binary.BigEndian.Uint32(key)]
}

// MessageRules returns the stream's rules.
func (s *Stream) MessageRules() MessageRules {
	s.load()
	b, ok := s.getGrouped(majorIn(0, sectionMessageRules), nil)
	if !ok {
		return CommonMessageRules
	}
	seconds, n := binary.Uvarint(b)
	limit, _ := binary.Uvarint(b[max(n, 0):])
	return MessageRules{int64(min(seconds, math.MaxInt32)), int64(min(limit, math.MaxInt32))}
}

// SetMessageRules replaces the stream's rules, and forgets all messages.
func (s *Stream) SetMessageRules(r MessageRules) {
	s.load()
	before := s.root
	s.clearGrouped(majorIn(0, sectionMessages), majorIn(0, sectionMessageOrder+1))
	s.putGrouped(majorIn(0, sectionMessageRules), nil, binary.AppendUvarint(binary.AppendUvarint(nil, uint64(r.Seconds)), uint64(r.Most))...)
	s.saveIfChanged(before)
}

// retains reports whether a message that was added at the given time is still remembered at now.
func (r MessageRules) retains(at, now int64) bool { return at > now-r.Seconds*1000 }

// timeSize is the length of the timestamp that starts the value of each message record.
const timeSize = 8

// encodeTime returns an encoded timestamp.
func encodeTime(at int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(at)) }

// splitTime splits the value of a message record into its timestamp and the remainder.
func splitTime(b []byte) (at int64, rest []byte) {
	if len(b) < timeSize {
		return 0, nil // unreachable unless the record is damaged
	}
	return int64(binary.BigEndian.Uint64(b)), b[timeSize:]
}

// Message returns the ID of the entry that a producer's message created. ok is false if the message is not remembered.
func (s *Stream) Message(producer, name []byte, now int64) (id value.EntryID, ok bool) {
	s.load()
	b, ok := s.getGrouped(majorIn(0, sectionMessages), append(producerKey(producer), name...))
	at, b := splitTime(b)
	return idOfKey(b), ok && s.MessageRules().retains(at, now)
}

// AddMessage records that a message created the entry id. It also forgets the producer's excess messages, and a few
// messages that are too old.
func (s *Stream) AddMessage(producer, name []byte, id value.EntryID, now int64) {
	s.load()
	before, rules := s.root, s.MessageRules()
	key := producerKey(producer)
	named := append(bytes.Clone(key), name...)
	if old, had := s.putGrouped(majorIn(0, sectionMessages), named, appendIDKey(encodeTime(now), id)...); had {
		_, old = splitTime(old)
		s.deleteGrouped(majorIn(0, sectionMessageOrder), append(bytes.Clone(key), old...))
	}
	s.putGrouped(majorIn(0, sectionMessageOrder), appendIDKey(bytes.Clone(key), id), append(encodeTime(now), name...)...)
	for s.messagesOf(key) > int(rules.Most) && s.forgetFirst(key, math.MaxInt64, rules) {
	}
	for range 2 {
		s.forgetFirst(key, now, rules)
	}
	if next := s.nextProducer(key); next != nil { // nothing else cleans up after producers that have stopped sending
		for range 2 {
			s.forgetFirst(next, now, rules)
		}
	}
	s.saveIfChanged(before)
}

// messagesOf returns the number of stored messages of the producer with the given key. The first byte of an encoded ID
// is at most 8, so 9 sorts after all IDs.
func (s *Stream) messagesOf(key []byte) int {
	t, major := s.groups(), majorIn(0, sectionMessageOrder)
	rank := func(key []byte) int {
		pos, _ := s.seekGrouped(&t, major, key)
		if !pos.ok {
			return 0
		}
		return t.rank(&pos)
	}
	return rank(append(bytes.Clone(key), 9)) - rank(key)
}

// forgetFirst removes a producer's oldest message if it is too old at now, and reports whether it did.
func (s *Stream) forgetFirst(key []byte, now int64, rules MessageRules) bool {
	for order, name := range s.section(majorIn(0, sectionMessageOrder), key) {
		at, name := splitTime(name)
		if !bytes.Equal(producerOf(order), key) || rules.retains(at, now) {
			return false
		}
		order, name = bytes.Clone(order), append(bytes.Clone(key), name...)
		s.deleteGrouped(majorIn(0, sectionMessageOrder), order)
		return s.deleteGrouped(majorIn(0, sectionMessages), name)
	}
	return false
}

// nextProducer returns the key of the producer that follows key, wrapping around at the end. It returns nil if there is
// no other producer.
func (s *Stream) nextProducer(key []byte) []byte {
	for _, from := range [][]byte{append(bytes.Clone(key), 9), nil} {
		for order := range s.section(majorIn(0, sectionMessageOrder), from) {
			if next := producerOf(order); !bytes.Equal(next, key) {
				return bytes.Clone(next)
			}
			break
		}
	}
	return nil
}

// MessageCount returns the numbers of producers and of their stored messages.
func (s *Stream) MessageCount() (producers, messages int) {
	s.load()
	messages = s.countGrouped(majorIn(0, sectionMessageOrder))
	from := []byte(nil)
	for found := true; found; {
		found = false
		for order := range s.section(majorIn(0, sectionMessageOrder), from) {
			found, from = true, append(bytes.Clone(producerOf(order)), 9)
			producers++
			break
		}
	}
	return producers, messages
}
