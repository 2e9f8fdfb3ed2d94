package redelivery

import (
	"math/bits"
	"slices"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/internal/tables"
)

// ticketSet is a set of ticket numbers. They are issued in sequence, so it stores them as bitmaps. The zero value is empty.
type ticketSet struct {
	words map[uint64]uint64 // by number/64, below newestAt; none is 0
	peak  tables.Peak
	count int

	newestAt, newest uint64 // the highest word so far, which gets most changes
}

// wordBytes is the estimated memory of an entry of ticketSet.words.
const wordBytes = 28

func (s *ticketSet) bytes() int64 { return (int64(len(s.words)) + int64(min(s.newest, 1))) * wordBytes }

func (s *ticketSet) word(at uint64) uint64 {
	if at == s.newestAt {
		return s.newest
	}
	return s.words[at]
}

func (s *ticketSet) has(number uint64) bool { return s.word(number/64)&(1<<(number%64)) != 0 }

func (s *ticketSet) add(number uint64) {
	if s.words == nil {
		s.words = map[uint64]uint64{}
	}
	at := number / 64
	if at > s.newestAt {
		if s.newest != 0 {
			s.words[s.newestAt] = s.newest
		}
		s.newestAt, s.newest = at, 0
	}
	s.replaceWord(at, s.word(at)|1<<(number%64))
}

// remove reports whether the number was in the set.
func (s *ticketSet) remove(number uint64) bool {
	found := s.has(number)
	if found {
		s.replaceWord(number/64, s.word(number/64)&^(1<<(number%64)))
	}
	return found
}

func (s *ticketSet) replaceWord(at, word uint64) {
	s.count += bits.OnesCount64(word) - bits.OnesCount64(s.word(at))
	switch {
	case at == s.newestAt:
		s.newest = word
	case word == 0:
		tables.Delete(&s.words, &s.peak, at)
	default:
		s.words[at] = word
	}
}

func setOf(numbers []uint64) (set ticketSet) {
	for _, number := range numbers {
		set.add(number)
	}
	return set
}

// generations is a set of ticket numbers that forgets each at the second rotation. The zero value is empty.
type generations struct{ current, previous ticketSet }

func (g *generations) add(number uint64)      { g.current.add(number) }
func (g *generations) has(number uint64) bool { return g.current.has(number) || g.previous.has(number) }
func (g *generations) count() int             { return g.current.count + g.previous.count }
func (g *generations) bytes() int64           { return g.current.bytes() + g.previous.bytes() }
func (g *generations) rotate()                { g.previous, g.current = g.current, ticketSet{} }

func (g *generations) remove(number uint64) {
	if !g.current.remove(number) {
		g.previous.remove(number)
	}
}

// maxChanges limits the tickets that a report lists as changed. A leader that has missed more asks about all tickets again.
const maxChanges = 16384

// journal lists the latest tickets that have been delivered or cancelled after a leader saw them pending. Each has a position.
type journal struct {
	start         uint64 // the position of numbers[0]
	numbers       []uint64
	afterLastLoss uint64 // the position that follows the last cancelled ticket
}

// unknownPosition precedes the positions of all journals.
const unknownPosition = 1

func (j *journal) end() uint64 { return j.start + uint64(len(j.numbers)) }

func (j *journal) add(number uint64, cancelled bool) {
	if len(j.numbers) == 2*maxChanges {
		j.start += maxChanges
		j.numbers = slices.Delete(j.numbers, 0, maxChanges)
	}
	j.numbers = append(j.numbers, number)
	if cancelled {
		j.afterLastLoss = j.end()
	}
}

// changesSince returns the changes from a position on.
func (j *journal) changesSince(position uint64) *control.DeliveryChanges {
	if position < j.start || position > j.end() || j.end()-position > maxChanges {
		return &control.DeliveryChanges{Next: j.end(), Unknown: true, Cancelled: true}
	}
	return &control.DeliveryChanges{Next: j.end(), Tickets: slices.Clone(j.numbers[position-j.start:]), Cancelled: j.afterLastLoss > position}
}
