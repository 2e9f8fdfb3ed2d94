package text

import (
	"iter"
	"strings"
	"unicode/utf8"

	"github.com/larder-db/larder/internal/unicode15"
)

// MaxWordBytes is the length to which longer words are truncated, in documents and in queries.
const MaxWordBytes = 256

// Spaces has the characters that are trimmed from tags.
const Spaces = " \t\n\v\f\r"

type byteClass uint8

const (
	classSeparator byteClass = iota
	classPlain               // part of a word, and unchanged by Fold
	classFoldable            // part of a word: upper case or not ASCII
	classEscape
)

var byteClasses = func() (classes [256]byteClass) {
	for c := range classes {
		switch {
		case 'a' <= c && c <= 'z', '0' <= c && c <= '9', c == '_':
			classes[c] = classPlain
		case 'A' <= c && c <= 'Z', c >= utf8.RuneSelf:
			classes[c] = classFoldable
		case c == '\\':
			classes[c] = classEscape
		}
	}
	return classes
}()

// IsWordByte reports whether c can be part of a word without being escaped.
func IsWordByte(c byte) bool { return byteClasses[c] == classPlain || byteClasses[c] == classFoldable }

// IsControl reports whether c is an ASCII control character. Words never contain one.
func IsControl(c byte) bool { return c < ' ' || c == 0x7f }

// Words returns the words of a TEXT value, unescaped, folded and truncated. It includes stop words. A word is never
// empty, and may share memory with value.
//
// Spaces, control characters and all ASCII punctuation except the underscore separate words. A backslash makes the
// next character part of the word, unless that is a control character.
func Words(value string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for word, rest := nextWord(value); word != ""; word, rest = nextWord(rest) {
			if !yield(Truncate(word)) {
				return
			}
		}
	}
}

// WholeWords is Words without the truncation.
func WholeWords(value string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for word, rest := nextWord(value); word != "" && yield(word); word, rest = nextWord(rest) {
		}
	}
}

// nextWord returns the first word of s, or "" if there is none, and the text after it.
func nextWord(s string) (word, rest string) {
	start := 0
	for start < len(s) && !IsWordByte(s[start]) && !isEscape(s, start) {
		start++
	}
	end, foldable, escaped := start, false, false
	for end < len(s) {
		class := byteClasses[s[end]]
		if class == classFoldable {
			foldable = true
		} else if class != classPlain {
			if !isEscape(s, end) {
				break
			}
			escaped = true
			end++
		}
		end++
	}
	word = s[start:end]
	if escaped {
		word = removeEscapes(word)
	}
	if escaped || foldable {
		word = Fold(word)
	}
	return word, s[end:]
}

// isEscape reports whether s[i] is a backslash that escapes the next byte.
func isEscape(s string, i int) bool { return s[i] == '\\' && i+1 < len(s) && !IsControl(s[i+1]) }

func removeEscapes(s string) string {
	var b strings.Builder
	b.Grow(len(s))
	for i := 0; i < len(s); i++ {
		if isEscape(s, i) {
			i++
		}
		b.WriteByte(s[i])
	}
	return b.String()
}

// Truncate cuts word to at most MaxWordBytes, at a rune boundary.
func Truncate(word string) string {
	if len(word) <= MaxWordBytes {
		return word
	}
	end := MaxWordBytes
	for end > MaxWordBytes-(utf8.UTFMax-1) && !utf8.RuneStart(word[end]) {
		end--
	}
	return word[:end]
}

// Tags returns the tags of a TAG value, without surrounding spaces, and folded unless caseSensitive is set. It includes
// empty tags. If separator is 0, the value is one tag. A tag may contain any byte, and may share memory with value.
func Tags(value string, separator byte, caseSensitive bool) iter.Seq[string] {
	return func(yield func(string) bool) {
		for rest, more := value, true; more; {
			tag := rest
			more = false
			if separator != 0 {
				if i := strings.IndexByte(rest, separator); i >= 0 {
					tag, rest, more = rest[:i], rest[i+1:], true
				}
			}
			tag = strings.Trim(tag, Spaces)
			if !caseSensitive {
				tag = Fold(tag)
			}
			if !yield(tag) {
				return
			}
		}
	}
}

// Fold maps s to lower case. Bytes that are not valid UTF-8 are preserved. It allocates only if s changes.
func Fold(s string) string { return mapRunes(s, unicode15.ToLower) }

// Upper is Fold for upper case.
func Upper(s string) string { return mapRunes(s, unicode15.ToUpper) }

func mapRunes(s string, convert func(rune) rune) string {
	var b strings.Builder
	copied := 0
	for i, r := range s {
		converted := convert(r)
		if converted == r {
			continue
		}
		if copied == 0 {
			b.Grow(len(s))
		}
		b.WriteString(s[copied:i])
		b.WriteRune(converted)
		copied = i + utf8.RuneLen(r)
	}
	if copied == 0 {
		return s
	}
	b.WriteString(s[copied:])
	return b.String()
}
