package text

import (
	"iter"
	"strings"
	"unicode/utf8"

	"github.com/larder-db/larder/internal/unicode15"
)

// Words splits only at ASCII characters, as Redis does. A word that contains other punctuation, spaces or symbols, or
// Chinese or Japanese, is a compound, and is also found by its segments.

// Segment is a part of a compound.
type Segment struct {
	Text string
	// Unspaced is set for a run of Chinese or Japanese characters, whose word boundaries are unknown.
	Unspaced bool
}

type runeClass uint8

const (
	runeOfWord runeClass = iota
	runeSeparator
	runeUnspaced
)

// classOf classifies the first rune of s. ASCII punctuation is within a word only if it was escaped, and stays there.
func classOf(s string) (class runeClass, size int) {
	r, size := utf8.DecodeRuneInString(s)
	switch {
	case size == 1: // also a byte that is not valid UTF-8
	case r == '\u00ad', r == '\u200c', r == '\u200d': // the soft hyphen and the joiners occur within words
	case r >= '\u2e80' && (unicode15.Unspaced.Contains(r) || strings.ContainsRune(kanaMarks, r)):
		return runeUnspaced, size
	case r == '\u20e3' || unicode15.Separators.Contains(r):
		return runeSeparator, size
	}
	return runeOfWord, size
}

// kanaMarks are the marks for long vowels and for voicing, which Unicode assigns to no script.
const kanaMarks = "\u30fc\uff70\u3099\u309a\uff9e\uff9f"

// HasCompound reports whether a word or a whole value contains a compound.
func HasCompound(s string) bool {
	for i := 0; i < len(s); i++ {
		if s[i] < utf8.RuneSelf {
			continue
		}
		class, size := classOf(s[i:])
		if class != runeOfWord {
			return true
		}
		i += size - 1
	}
	return false
}

// Segments returns the segments of a word from WholeWords. A word that is no compound is its only segment.
func Segments(word string) iter.Seq[Segment] {
	return func(yield func(Segment) bool) {
		for rest := word; rest != ""; {
			class, end := classOf(rest)
			for end < len(rest) {
				next, size := classOf(rest[end:])
				if next != class {
					break
				}
				end += size
			}
			s := Segment{rest[:end], class == runeUnspaced}
			rest = rest[end:]
			if class == runeSeparator || len(s.Text) < len(word) && strings.TrimFunc(s.Text, isModifier) == "" {
				continue
			}
			if !yield(s) {
				return
			}
		}
	}
}

// isModifier reports whether r has no meaning by itself, like the joiner between two emoji.
func isModifier(r rune) bool { return unicode15.Modifiers.Contains(r) }

// Tokens returns the words under which a segment is indexed. An unspaced segment has one for each character: that
// character together with the next one, or the last character alone.
func (s Segment) Tokens() iter.Seq[string] {
	return func(yield func(string) bool) {
		if !s.Unspaced {
			yield(Truncate(s.Text))
			return
		}
		for rest := s.Text; rest != ""; {
			first := len(firstRune(rest))
			if !yield(rest[:first+len(firstRune(rest[first:]))]) {
				return
			}
			rest = rest[first:]
		}
	}
}
