package command

import (
	"bytes"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value"
)

// sortPattern is a parsed BY or GET pattern of the form prefix*suffix[->field]. Like Redis, the parser ignores a * or
// -> after a NUL byte.
type sortPattern struct {
	isSelf         bool // "#" yields the element itself
	hasStar        bool // any other pattern without * finds nothing
	prefix, suffix []byte
	field          []byte // the hash field to read; nil reads a string
}

// newSortPattern parses the argument of BY or GET.
func newSortPattern(arg []byte) (p sortPattern) {
	text := untilNUL(arg)
	star := bytes.IndexByte(text, '*')
	if star < 0 {
		p.isSelf = string(text) == "#"
		return p
	}
	p.hasStar, p.prefix, p.suffix = true, arg[:star], arg[star+1:]
	if at := bytes.Index(text[star+1:], arrow); at >= 0 && star+1+at+len(arrow) < len(text) {
		p.suffix, p.field = p.suffix[:at], p.suffix[at+len(arrow):]
	}
	return p
}

var arrow = []byte("->")

// lookup returns the value that pattern p yields for an element. The value is valid until the next call on the
// transaction.
func (s *sorter) lookup(tx *keyspace.Tx, p *sortPattern, element []byte) (v []byte, found bool) {
	if p.isSelf {
		return element, true
	}
	if !p.hasStar {
		return nil, false
	}
	tx.StriveFor(1)
	tx.Recycle()
	s.key = append(append(append(s.key[:0], p.prefix...), element...), p.suffix...)
	if p.field == nil {
		e, found := tx.Get(tx.DB(), s.key)
		if !found || e.Kind != value.String {
			return nil, false
		}
		return tx.Whole(tx.DB(), s.key, e), true
	}
	if tx.Kind(tx.DB(), s.key) != value.Hash {
		return nil, false
	}
	return tx.Hash(tx.DB(), s.key).Get(p.field)
}

// untilNUL returns b up to its first NUL byte.
func untilNUL(b []byte) []byte {
	if before, _, ok := bytes.Cut(b, []byte{0}); ok {
		return before
	}
	return b
}
