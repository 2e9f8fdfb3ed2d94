package rights

import (
	"bytes"
	"strings"

	"github.com/larder-db/larder/engine/value"
)

// Access is the kind of key access that a command needs or a pattern allows.
type Access uint8

const (
	Read Access = 1 << iota
	Write
)

// Key is a key argument of a command.
type Key struct {
	At     int // argument index
	Access Access
}

// pattern is a glob pattern. Plain text with one star at the end is a prefix, which is quicker to compare.
type pattern struct {
	text     []byte
	isPrefix bool
}

func newPattern(text string) pattern {
	return pattern{[]byte(text), strings.IndexAny(text, `*?[\`) == len(text)-1 && strings.HasSuffix(text, "*")}
}

// matches reports whether name matches the pattern. It subtracts its byte comparisons from budget, and returns false if
// the budget runs out.
func (p *pattern) matches(name []byte, budget *int) bool {
	if p.isPrefix && len(name) > 0 { // in Glob, an empty name does not match
		return bytes.HasPrefix(name, p.text[:len(p.text)-1])
	}
	ok, work := value.GlobWithin(p.text, name, *budget)
	*budget -= work
	return ok
}

type keyPattern struct {
	pattern
	access Access
}

// String returns the rule that adds the pattern.
func (k *keyPattern) String() string {
	switch k.access {
	case Read:
		return "%R~" + string(k.text)
	case Write:
		return "%W~" + string(k.text)
	}
	return "~" + string(k.text)
}

// scope holds the keys, channels and databases that a selector allows.
type scope struct {
	allKeys     bool
	allChannels bool
	keys        []keyPattern
	channels    []pattern
	databases   databaseSet
}

// allowsKey reports whether a key pattern matches key and grants all of access.
func (s *scope) allowsKey(key []byte, access Access, budget *int) bool {
	if s.allKeys {
		return true
	}
	for i := range s.keys {
		if p := &s.keys[i]; p.access&access == access && p.matches(key, budget) {
			return true
		}
	}
	return false
}

// allowsReadingAllKeys reports whether every key may be read.
func (s *scope) allowsReadingAllKeys() bool {
	if s.allKeys {
		return true
	}
	for i := range s.keys {
		if p := &s.keys[i]; p.access&Read != 0 && string(p.text) == "*" {
			return true
		}
	}
	return false
}

// allowsChannel reports whether a channel is allowed. A channel pattern is allowed only if it equals a rule's pattern
// exactly.
func (s *scope) allowsChannel(channel []byte, isPattern bool, budget *int) bool {
	if s.allChannels {
		return true
	}
	for i := range s.channels {
		if p := &s.channels[i]; isPattern && bytes.Equal(p.text, channel) || !isPattern && p.matches(channel, budget) {
			return true
		}
	}
	return false
}

// addKeys applies a rule that begins with ~ or %.
func (s *scope) addKeys(rule string) error {
	if s.allKeys {
		return ErrAllKeys
	}
	access, text := Read|Write, rule[1:]
	if rule[0] == '%' {
		var letters string
		letters, text, _ = strings.Cut(text, "~")
		access = 0
		for _, letter := range strings.ToUpper(letters) {
			bit := map[rune]Access{'R': Read, 'W': Write}[letter]
			if bit == 0 || access&bit != 0 {
				return ErrSyntax
			}
			access |= bit
		}
		if access == 0 {
			return ErrSyntax
		}
	}
	if HasSpace(text) {
		return ErrSyntax
	}
	for i := range s.keys {
		if k := &s.keys[i]; string(k.text) == text {
			if k.access |= access; text == "*" && k.access == Read|Write { // equivalent to ~*, and formatted as that
				s.allKeys, s.keys = true, nil
			}
			return nil
		}
	}
	s.keys = append(s.keys, keyPattern{newPattern(text), access})
	return nil
}

// addChannels applies a rule that begins with &.
func (s *scope) addChannels(rule string) error {
	if s.allChannels {
		return ErrAllChannels
	}
	text := rule[1:]
	if HasSpace(text) {
		return ErrSyntax
	}
	for i := range s.channels {
		if string(s.channels[i].text) == text {
			return nil
		}
	}
	s.channels = append(s.channels, newPattern(text))
	return nil
}

// Keys returns the key rules.
func (s *scope) Keys() []string {
	if s.allKeys {
		return []string{"~*"}
	}
	rules := make([]string, len(s.keys))
	for i := range s.keys {
		rules[i] = s.keys[i].String()
	}
	return rules
}

// Channels returns the channel rules.
func (s *scope) Channels() []string {
	if s.allChannels {
		return []string{"&*"}
	}
	rules := make([]string, len(s.channels))
	for i := range s.channels {
		rules[i] = "&" + string(s.channels[i].text)
	}
	return rules
}

// HasSpace reports whether text contains whitespace or NUL, which are invalid in names and patterns.
func HasSpace(text string) bool { return strings.ContainsAny(text, " \t\n\v\f\r\x00") }
