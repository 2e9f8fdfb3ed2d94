package rdb

import (
	"fmt"
	"iter"
	"math"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/engine/value"
)

// layout describes how an object type encodes a collection. Every collection is read as a sequence of strings, in which a hash
// alternates fields and values, and a sorted set members and scores.
type layout struct {
	kind       value.Kind
	open       func(r *reader) (sequence, error)
	parseScore func(s []byte) (float64, error) // sorted sets only
}

// sequence iterates over the strings of an object, in order.
type sequence interface {
	// next returns the next string, or more == false after the last one. The string aliases the payload or belongs to the caller.
	next() (s []byte, more bool, err error)
}

var layouts = map[byte]layout{
	typeList:          {kind: value.List, open: openPlain(1)},
	typeSet:           {kind: value.Set, open: openPlain(1)},
	typeHash:          {kind: value.Hash, open: openPlain(2)},
	typeZSet:          {kind: value.ZSet, open: openScored(readBinaryScore), parseScore: parseBinaryScore},
	typeZSetText:      {kind: value.ZSet, open: openScored(readTextScore), parseScore: parseTextScore},
	typeHashZipmap:    {kind: value.Hash, open: openPacked(newZipmap)},
	typeListZiplist:   {kind: value.List, open: openPacked(newZiplist)},
	typeIntset:        {kind: value.Set, open: openPacked(newIntset)},
	typeZSetZiplist:   {kind: value.ZSet, open: openPacked(newZiplist), parseScore: parseTextScore},
	typeHashZiplist:   {kind: value.Hash, open: openPacked(newZiplist)},
	typeListZiplists:  {kind: value.List, open: openQuicklist(false)},
	typeHashListpack:  {kind: value.Hash, open: openListpack},
	typeZSetListpack:  {kind: value.ZSet, open: openListpack, parseScore: parseTextScore},
	typeListListpacks: {kind: value.List, open: openQuicklist(true)},
	typeSetListpack:   {kind: value.Set, open: openListpack},

	typeHashTTLRC:         {kind: value.Hash, open: openCountedFields(false)},
	typeHashListpackTTLRC: {kind: value.Hash, open: openPackedFields(false)},
	typeHashTTL:           {kind: value.Hash, open: openCountedFields(true)},
	typeHashListpackTTL:   {kind: value.Hash, open: openPackedFields(true)},
	typeValkeyHashTTL:     {kind: value.Hash, open: openValkeyFields},
	typeSetListpackTTL:    {kind: value.Set, open: openPackedMembers},
	typeSetTTL:            {kind: value.Set, open: openCountedMembers},
}

// openPacked returns the open function of a layout whose collection is packed into one string.
func openPacked[S sequence](open func(packed []byte) (S, error)) func(*reader) (sequence, error) {
	return func(r *reader) (sequence, error) {
		packed, err := r.readString()
		if err != nil {
			return nil, err
		}
		return open(packed)
	}
}

// forEach calls visit for each element s, until visit returns false or an error. v is the value of a hash field, or the encoded
// score of a sorted-set member.
func (l *layout) forEach(r *reader, visit func(s, v []byte) (bool, error)) error {
	seq, err := l.open(r)
	if err != nil {
		return err
	}
	for {
		s, more, err := seq.next()
		if err != nil || !more {
			return err
		}
		var v []byte
		if l.kind == value.Hash || l.kind == value.ZSet {
			if v, more, err = seq.next(); err != nil {
				return err
			}
			if !more {
				return fmt.Errorf("%w: a hash or sorted set has an odd number of entries", ErrFormat)
			}
		}
		if proceed, err := visit(s, v); err != nil || !proceed {
			return err
		}
	}
}

// pairs iterates over the same elements as forEach. The object must have passed validate.
func (l *layout) pairs(r reader) iter.Seq2[[]byte, []byte] {
	return func(yield func(s, v []byte) bool) {
		r := r
		_ = l.forEach(&r, func(s, v []byte) (bool, error) { return yield(s, v), nil }) // cannot fail after validate
	}
}

// validate reads and checks a whole object, and returns its number of elements, fields or members.
func (l *layout) validate(r *reader) (n int, err error) {
	start := *r
	var hashes []uint64
	err = l.forEach(r, func(s, v []byte) (bool, error) {
		n++
		if l.kind != value.List {
			hashes = append(hashes, xxh3.Hash(s))
		}
		if l.kind != value.ZSet {
			return true, nil
		}
		score, err := l.parseScore(v)
		if err == nil && math.IsNaN(score) {
			err = fmt.Errorf("%w: a score is not a number", ErrFormat)
		}
		return true, err
	})
	if err != nil {
		return 0, err
	}
	if n == 0 {
		return 0, ErrEmpty
	}
	return n, l.checkUnique(start, hashes)
}

// checkUnique returns an error if a field or member occurs twice. hashes has the hash of each, so that only those with equal hashes
// need to be held in memory and compared. It sorts hashes.
func (l *layout) checkUnique(r reader, hashes []uint64) error {
	slices.Sort(hashes)
	collisions := map[uint64]bool{}
	for i := 1; i < len(hashes); i++ {
		if hashes[i] == hashes[i-1] {
			collisions[hashes[i]] = true
		}
	}
	if len(collisions) == 0 {
		return nil
	}
	seen := map[string]bool{}
	return l.forEach(&r, func(s, _ []byte) (bool, error) {
		if collisions[xxh3.Hash(s)] {
			if seen[string(s)] {
				return false, fmt.Errorf("%w: duplicate member or field", ErrFormat)
			}
			seen[string(s)] = true
		}
		return true, nil
	})
}

// plainSequence is a sequence of a known number of RDB strings.
type plainSequence struct {
	r         *reader
	remaining uint64
}

// openPlain returns the open function of a layout that is a count, followed by stringsPerElement strings for each element.
func openPlain(stringsPerElement uint64) func(*reader) (sequence, error) {
	return func(r *reader) (sequence, error) {
		n, err := r.readCount(stringsPerElement)
		return &plainSequence{r, n * stringsPerElement}, err
	}
}

// readCount reads a number of elements, and checks that the remaining input can hold them at minBytes each.
func (r *reader) readCount(minBytes uint64) (uint64, error) {
	n, _, err := r.readLength() // like Redis, treat the number of a special form as a length
	if err != nil {
		return 0, err
	}
	if n > uint64(len(r.b))/minBytes {
		return 0, fmt.Errorf("%w: %d elements do not fit in the remaining %d bytes", ErrFormat, n, len(r.b))
	}
	return n, nil
}

func (p *plainSequence) next() ([]byte, bool, error) {
	if p.remaining == 0 {
		return nil, false, nil
	}
	p.remaining--
	s, err := p.r.readString()
	return s, true, err
}

// scoredSequence is a sequence of a known number of members, each followed by its score.
type scoredSequence struct {
	plainSequence
	readScore func(r *reader) ([]byte, error)
}

// openScored returns the open function of a sorted set's layout, whose scores read consumes.
func openScored(read func(r *reader) ([]byte, error)) func(*reader) (sequence, error) {
	return func(r *reader) (sequence, error) {
		n, err := r.readCount(2)
		return &scoredSequence{plainSequence{r, 2 * n}, read}, err
	}
}

func (s *scoredSequence) next() ([]byte, bool, error) {
	if s.remaining%2 == 0 {
		return s.plainSequence.next()
	}
	s.remaining--
	score, err := s.readScore(s.r)
	return score, true, err
}

// readBinaryScore consumes a little-endian float64, and returns its bytes.
func readBinaryScore(r *reader) ([]byte, error) { return r.take(8) }

func parseBinaryScore(s []byte) (float64, error) {
	return math.Float64frombits(littleEndian(s)), nil
}

// The special lengths of a text score, which have no digits after them.
const (
	lengthNaN         = 253
	lengthInfinity    = 254
	lengthNegInfinity = 255
)

// readTextScore consumes a one-byte length and that many characters, and returns the score's text. It rejects NaN.
func readTextScore(r *reader) ([]byte, error) {
	n, err := r.take(1)
	if err != nil {
		return nil, err
	}
	switch n[0] {
	case lengthNaN:
		return nil, fmt.Errorf("%w: a score is not a number", ErrFormat)
	case lengthInfinity:
		return []byte("inf"), nil
	case lengthNegInfinity:
		return []byte("-inf"), nil
	}
	return r.take(uint64(n[0]))
}

// parseTextScore parses a score in the format of C's printf.
func parseTextScore(s []byte) (float64, error) {
	score, ok := value.NearestDouble(s)
	if !ok {
		return 0, fmt.Errorf("%w: invalid score %.40q", ErrFormat, s)
	}
	return score, nil
}
