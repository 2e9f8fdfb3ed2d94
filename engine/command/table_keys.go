package command

import (
	"cmp"
	"errors"
	"slices"

	"github.com/larder-db/larder/engine/value"
)

// ErrKeys is returned if a command has fewer key arguments than it declares, or an invalid key count.
var ErrKeys = errors.New("invalid number of arguments specified for command")

// KeyPositions appends the positions of the keys in args to dst. The caller has checked the arity. A position that
// matches several specifications is appended once for each. The only possible error is ErrKeys.
func (c *Command) KeyPositions(args [][]byte, dst []int) ([]int, error) {
	if len(c.Keys) == 1 && c.Keys[0].isSingleKey() {
		return append(dst, 1), nil
	}
	for i := range c.Keys {
		s := &c.Keys[i]
		if s.Use&NotKey != 0 || s.hasNoPositions() {
			continue
		}
		first, last, err := s.bounds(args)
		if err != nil {
			return dst, err
		}
		for at := first; at <= last; at += max(1, s.Step) {
			dst = append(dst, at)
		}
	}
	return dst, nil
}

// NamesAll reports whether the command uses only the keys that KeyPositions finds in its arguments. For a transaction,
// that must hold for every nested command.
func (c *Command) NamesAll(args [][]byte) (all bool) {
	if c == execCommand {
		all = true
		_ = EachNested(args, func(n Nested) error { // execution reports the error
			all = all && (n.Descriptor == nil || n.Descriptor != execCommand && n.Descriptor.NamesAll(n.Args))
			return nil
		})
		return all
	}
	return len(c.Keys) > 0 && c.Flags&(TouchesAll|RunsScript) == 0 && !slices.ContainsFunc(c.Keys, func(s KeySpec) bool { return s.hasNoPositions() })
}

// HasKeyPatterns reports whether the command may read keys that it derives from patterns, as SORT does.
func (c *Command) HasKeyPatterns() bool {
	return len(c.Keys) > 1 && slices.ContainsFunc(c.Keys[1:], func(s KeySpec) bool { return s.hasNoPositions() })
}

// FirstKey returns the position of the first key if it is fixed, and 0 otherwise.
func (c *Command) FirstKey() int {
	if len(c.Keys) > 0 && c.Keys[0].Numkeys == 0 && c.Keys[0].Keyword == "" && c.Keys[0].Use&NotKey == 0 {
		return c.Keys[0].First
	}
	return 0
}

// isSingleKey reports whether s describes the most common case, one key at position 1.
func (s *KeySpec) isSingleKey() bool {
	return s.First == 1 && s.Last == 1 && s.Numkeys == 0 && s.Keyword == "" && s.Use&NotKey == 0
}

// bounds returns the first and last position that s covers in args. If it covers none, first > last.
func (s *KeySpec) bounds(args [][]byte) (first, last int, err error) {
	if s.Numkeys > 0 {
		return s.countedBounds(args)
	}
	base := 0
	if s.Keyword != "" {
		if base = s.findKeyword(args); base < 0 {
			return 0, -1, nil // the optional clause is absent
		}
	}
	first, last = base+s.First, s.Last
	switch {
	case last >= 0:
		last += base
	case s.Limit > 1: // the keys are the first 1/Limit of the remaining arguments
		last = first + (len(args)-first)/s.Limit + last
	default:
		last += len(args)
	}
	if last >= len(args) {
		return 0, -1, ErrKeys
	}
	return first, last, nil
}

// countedBounds implements bounds for keys that follow their count.
func (s *KeySpec) countedBounds(args [][]byte) (first, last int, err error) {
	if s.Numkeys >= len(args) {
		return 0, -1, ErrKeys
	}
	n, ok := value.ParseInt(args[s.Numkeys])
	first = s.Numkeys + 1
	step := max(1, s.Step)
	if !ok || n < 0 || n > int64((len(args)-first)/step) {
		return 0, -1, ErrKeys
	}
	return first, first + int(n)*step - 1, nil
}

// findKeyword returns the position after s.Keyword, or -1 if the keyword is absent. The search starts at s.From, and
// runs backwards from the end if that is negative.
func (s *KeySpec) findKeyword(args [][]byte) int {
	if len(s.Over) > 0 {
		return s.findKeywordSkipping(args)
	}
	at, step := s.From, 1
	if at < 0 {
		at, step = len(args)+at, -1
	}
	for ; 0 < at && at < len(args); at += step {
		if isWord(args[at], s.Keyword) {
			return at + 1
		}
	}
	return -1
}

// findKeywordSkipping implements findKeyword for a search that skips the arguments of the options in s.Over. The last
// occurrence counts, or the first if the keys extend to the last argument.
func (s *KeySpec) findKeywordSkipping(args [][]byte) int {
	last := -1
	for at := cmp.Or(s.Begin, s.From); at < len(args); at++ {
		if isWord(args[at], s.Keyword) && at+1 < len(args) {
			if last = at + 1; s.Last < 0 {
				return last
			}
		}
		for _, o := range s.Over {
			if isWord(args[at], o.Word) {
				at += o.Count
				break
			}
		}
	}
	return last
}
