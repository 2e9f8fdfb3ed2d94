package command

import (
	"bytes"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// zOrder selects whether a range is given by rank, by score or lexicographically.
type zOrder uint8

const (
	byRank zOrder = iota
	byScore
	byLex
)

// zSpan is a range of a sorted set. order determines which pair of bounds is used.
type zSpan struct {
	order              zOrder
	first, last        int64      // byRank; negative ranks count from the end
	minScore, maxScore scoreBound // byScore
	lower, upper       lexBound   // byLex
}

// scoreBound is one end of a score range.
type scoreBound struct {
	score    float64
	excluded bool
}

// lexBound is one end of a lexicographical range.
type lexBound struct {
	member   []byte
	excluded bool
	infinite int // -1 for "-", 1 for "+", and 0 if member is the bound
}

// zSpanArgs parses the two ends of a range. On failure it writes the error and returns false.
func zSpanArgs(w reply.Writer, order zOrder, from, to []byte) (s zSpan, ok bool) {
	s.order = order
	switch order {
	case byRank:
		if s.first, ok = intArg(w, from); ok {
			s.last, ok = intArg(w, to)
		}
		return s, ok
	case byScore:
		if s.minScore, ok = parseScoreBound(from); ok {
			s.maxScore, ok = parseScoreBound(to)
		}
		if !ok {
			w.Error("ERR min or max is not a float")
		}
	case byLex:
		if s.lower, ok = parseLexBound(from); ok {
			s.upper, ok = parseLexBound(to)
		}
		if !ok {
			w.Error("ERR min or max not valid string range item")
		}
	}
	return s, ok
}

// parseScoreBound parses a score, which is exclusive if it follows "(". The syntax is more lenient than for a member's
// score: the number may be out of range or have leading white space, a NUL ends it, and the empty string is 0.
func parseScoreBound(arg []byte) (b scoreBound, ok bool) {
	if b.excluded = len(arg) > 0 && arg[0] == '('; b.excluded {
		arg = arg[1:]
	}
	if i := bytes.IndexByte(arg, 0); i >= 0 {
		arg = arg[:i]
	}
	if len(arg) == 0 {
		return b, true
	}
	b.score, ok = value.NearestDouble(bytes.TrimLeft(arg, " \t\n\v\f\r"))
	return b, ok
}

// parseLexBound parses "-", "+", or a member that follows "[" (inclusive) or "(" (exclusive).
func parseLexBound(arg []byte) (b lexBound, ok bool) {
	if len(arg) == 0 {
		return b, false
	}
	switch arg[0] {
	case '-':
		b.infinite = -1
	case '+':
		b.infinite = 1
	case '(':
		b.member, b.excluded = arg[1:], true
	case '[':
		b.member = arg[1:]
	default:
		return b, false
	}
	return b, b.infinite == 0 || len(arg) == 1 || arg[1] == 0
}

// admitsAsMin reports whether m satisfies b as the lower bound of a range.
func (b *lexBound) admitsAsMin(m []byte) bool {
	if b.infinite != 0 {
		return b.infinite < 0
	}
	c := bytes.Compare(m, b.member)
	return c > 0 || c == 0 && !b.excluded
}

// admitsAsMax reports whether m satisfies b as the upper bound of a range.
func (b *lexBound) admitsAsMax(m []byte) bool {
	if b.infinite != 0 {
		return b.infinite > 0
	}
	c := bytes.Compare(m, b.member)
	return c < 0 || c == 0 && !b.excluded
}

// ranks returns the ascending ranks [from, to) of z that s covers. If reverse is set, a range by rank counts from the
// highest score, and a lexicographical range over mixed scores is searched from the end.
func (s *zSpan) ranks(z *collection.ZSet, reverse bool) (from, to int) {
	n := z.Len()
	switch s.order {
	case byRank:
		from, to = s.resolveIndexes(n)
		if reverse {
			from, to = n-to, n-from
		}
	case byScore:
		from, to = z.Below(s.minScore.score, s.minScore.excluded), z.Below(s.maxScore.score, !s.maxScore.excluded)
	case byLex:
		if n <= maxLinearLexMembers && hasMixedScores(z) {
			return s.scanLexRange(z, reverse)
		}
		from, to = s.lower.rank(z, s.lower.excluded), s.upper.rank(z, !s.upper.excluded)
	}
	return from, max(from, to)
}

// resolveIndexes converts first and last to the range [from, to) of a sequence of n elements.
func (s *zSpan) resolveIndexes(n int) (from, to int) {
	first, last, size := s.first, s.last, int64(n)
	if first < 0 {
		first = max(0, first+size)
	}
	if last < 0 {
		last += size
	}
	last = min(last, size-1)
	if first > last {
		return 0, 0
	}
	return int(first), int(last + 1)
}

// rank returns the number of members below the bound, including an equal member if orEqual is set.
func (b *lexBound) rank(z *collection.ZSet, orEqual bool) int {
	switch b.infinite {
	case -1:
		return 0
	case 1:
		return z.Len()
	}
	return z.BelowLex(b.member, orEqual)
}

// maxLinearLexMembers is the size up to which ranks uses scanLexRange. Redis scans a sorted set linearly up to the same
// size.
const maxLinearLexMembers = 128

// hasMixedScores reports whether the members do not all have the same score, in which case lexicographical ranges are
// unspecified.
func hasMixedScores(z *collection.ZSet) bool {
	n := z.Len()
	if n < 2 {
		return false
	}
	_, lowest := z.At(0)
	_, highest := z.At(n - 1)
	return lowest != highest
}

// scanLexRange reproduces Redis's result for a lexicographical range over mixed scores. It scans to the first member
// that satisfies the starting bound, and continues while members satisfy the other bound.
func (s *zSpan) scanLexRange(z *collection.ZSet, reverse bool) (from, to int) {
	n := z.Len()
	first, _ := z.At(0)
	outside := !s.upper.admitsAsMax(first)
	last, _ := z.At(n - 1)
	if outside || !s.lower.admitsAsMin(last) {
		return 0, 0
	}
	if reverse {
		for to = n; to > 0; to-- {
			if m, _ := z.At(to - 1); s.upper.admitsAsMax(m) {
				break
			}
		}
		for from = to; from > 0; from-- {
			if m, _ := z.At(from - 1); !s.lower.admitsAsMin(m) {
				break
			}
		}
		return from, to
	}
	for ; from < n; from++ {
		if m, _ := z.At(from); s.lower.admitsAsMin(m) {
			break
		}
	}
	for to = from; to < n; to++ {
		if m, _ := z.At(to); !s.upper.admitsAsMax(m) {
			break
		}
	}
	return from, to
}
