package query

import (
	"iter"
	"slices"
	"unicode/utf8"

	"github.com/larder-db/larder/search/text"
)

// A compound in a query matches itself, and also its segments; see text.Segment.

// wordOrSegments returns the node for a whole word, or for a pattern with stars at its ends.
func (p *parser) wordOrSegments(kind MatchKind, word string) Node {
	whole := p.term(Pattern{Kind: kind, Text: text.Truncate(word)}, true)
	if !text.HasCompound(word) {
		return whole
	}
	segments := p.segments(slices.Values([]string{word}))
	var parts []Node
	for i, s := range segments {
		affix := affixKind(i == 0 && (kind == Suffix || kind == Infix), i == len(segments)-1 && (kind == Prefix || kind == Infix))
		switch {
		case s.Unspaced:
			parts = append(parts, p.segmentPhrase(segments[i:i+1]))
		case affix != Literal || !p.isStopWord(s.Text):
			parts = append(parts, p.term(Pattern{Kind: affix, Text: text.Truncate(s.Text)}, true))
		}
	}
	return p.either(whole, p.intersection(parts))
}

// segments returns the segments of all words.
func (p *parser) segments(words iter.Seq[string]) (all []text.Segment) {
	for word := range words {
		for s := range text.Segments(word) {
			if !p.countNode() {
				return nil
			}
			all = append(all, s)
		}
	}
	return all
}

// segmentPhrase returns the node for segments that must follow each other. If the last one is unspaced, it may continue in
// the document, so its last character is not required to stand alone.
func (p *parser) segmentPhrase(segments []text.Segment) Node {
	var terms []Node
	for i, s := range segments {
		for token := range s.Tokens() {
			open := s.Unspaced && i == len(segments)-1 && utf8.RuneCountInString(token) == 1
			switch {
			case !p.countNode():
				return nil
			case open && token == s.Text:
				terms = append(terms, p.term(Pattern{Kind: Prefix, Text: token}, false))
			case !open && !p.isStopWord(token):
				terms = append(terms, p.term(Pattern{Text: token}, false))
			}
		}
	}
	return p.sequence(terms)
}

// either returns the union of a node and an alternative, which may be nil or None.
func (p *parser) either(n, alternative Node) Node {
	if _, none := alternative.(*None); none || alternative == nil || len(p.scope.fields) == 0 {
		return n
	}
	return &Or{[]Node{n, alternative}}
}
