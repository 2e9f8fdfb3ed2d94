package text

import "strings"

// StopWords is a set of words that are neither indexed nor searched. It is immutable. A nil set is empty.
type StopWords struct{ words map[string]struct{} }

var defaultStopWords = NewStopWords(strings.Fields(`a an and are as at be but by for if in into is it no not of on or
	such that the their then there these they this to was will with`))

// DefaultStopWords returns Redis's default list.
func DefaultStopWords() *StopWords { return defaultStopWords }

// NewStopWords returns the set of the given words, which may be in any case.
func NewStopWords(words []string) *StopWords {
	s := &StopWords{words: make(map[string]struct{}, len(words))}
	for _, word := range words {
		s.words[Truncate(Fold(word))] = struct{}{}
	}
	return s
}

// Has reports whether word, which must be folded, is in the set.
func (s *StopWords) Has(word string) bool {
	if s == nil {
		return false
	}
	_, ok := s.words[word]
	return ok
}
