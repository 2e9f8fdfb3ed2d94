package query

import (
	"slices"
	"strings"

	"github.com/larder-db/larder/search/schema"
	"github.com/larder-db/larder/search/text"
)

const (
	maxFuzzyDistance = 3
	needsIndexEmpty  = "Use `INDEXEMPTY` in field creation in order to index and query for empty strings"
)

// textScope is the set of fields in which the words of a part of the query match.
type textScope struct {
	fields      []*schema.Field
	emptyFields []*schema.Field // the fields with INDEXEMPTY
	named       bool            // whether the query names the fields
}

func rootScope(def *schema.Definition, inFields []*schema.Field) *textScope {
	s := &textScope{}
	for _, f := range def.Fields {
		if f.Type == schema.Text && !f.NoIndex && (len(inFields) == 0 || slices.Contains(inFields, f)) {
			s.add(f)
		}
	}
	return s
}

func (s *textScope) add(f *schema.Field) {
	s.fields = append(s.fields, f)
	if f.IndexEmpty {
		s.emptyFields = append(s.emptyFields, f)
	}
}

// narrow returns the scope of those of the given fields that are in s.
func (s *textScope) narrow(fields []*schema.Field) *textScope {
	narrowed := &textScope{named: true}
	for _, f := range s.fields {
		if slices.Contains(fields, f) {
			narrowed.add(f)
		}
	}
	return narrowed
}

// shareField reports whether some field is searched by each of the nodes that has a position: a Term or an Or of Terms.
func shareField(nodes []Node) bool {
	var shared, searched [schema.MaxFields / 64]uint64
	for i := range shared {
		shared[i] = ^uint64(0)
	}
	for _, n := range nodes {
		alternatives := []Node{n}
		if or, ok := n.(*Or); ok {
			alternatives = or.Children
		}
		clear(searched[:])
		positional := true
		for _, alternative := range alternatives {
			term, ok := alternative.(*Term)
			if !ok {
				positional = false
				break
			}
			for _, f := range term.Fields {
				searched[f.Number/64] |= 1 << (f.Number % 64)
			}
		}
		if positional {
			for i := range shared {
				shared[i] &= searched[i]
			}
		}
	}
	return slices.Max(shared[:]) != 0
}

// parseText consumes an operand that matches words.
func (p *parser) parseText() Node {
	switch t := p.token; {
	case t.is("%"):
		return p.parseFuzzy()
	case t.kind == tokenWildcard:
		return p.term(Pattern{Kind: Wildcard, Text: text.Fold(p.wildcard(p.advance()))}, false)
	case t.isPlain(tokenWord):
		return p.parseWords()
	case t.isPlain(tokenQuoted) && t.text != "":
		return p.phrase(p.advance().text)
	case t.kind == tokenWord, t.kind == tokenQuoted, t.kind == tokenParam:
		return p.wordOrSegments(t.affix, p.wholeWord(p.advance()))
	}
	p.syntaxError()
	return nil
}

// wholeWord returns the value of t as one normalized word that is not truncated.
func (p *parser) wholeWord(t token) string {
	if t.kind == tokenWord && strings.Contains(t.text, `\`) {
		for word := range text.WholeWords(t.text) { // the lexer has ensured that there is exactly one
			return word
		}
	}
	return text.Fold(p.literal(t))
}

// wildcard returns the pattern of a wildcard token, which may name a parameter.
func (p *parser) wildcard(t token) string {
	pattern := t.text
	if name, ok := strings.CutPrefix(pattern, "$"); ok && name != "" {
		pattern = p.value(token{kind: tokenParam, text: name})
	}
	if len(pattern) > MaxWildcardBytes {
		p.failf("a wildcard pattern is longer than %d bytes", MaxWildcardBytes)
	}
	return pattern
}

func (p *parser) isStopWord(word string) bool {
	return !p.options.NoStopWords && p.def.StopWords.Has(text.Truncate(word))
}

// parseWords consumes a word. In dialect 1, consecutive words up to a stop word are one operand.
func (p *parser) parseWords() Node {
	word := p.wholeWord(p.advance())
	if p.isStopWord(word) {
		return nil
	}
	terms := []Node{p.wordOrSegments(Literal, word)}
	for p.dialect1 && p.token.isPlain(tokenWord) && !p.atMissing() {
		word = p.wholeWord(p.token)
		if p.isStopWord(word) || !p.countNode() {
			break
		}
		p.advance()
		terms = append(terms, p.wordOrSegments(Literal, word))
	}
	return p.intersection(terms)
}

// phrase returns the node for quoted text. A phrase of stop words matches nothing.
func (p *parser) phrase(quoted string) Node {
	var terms []Node
	for word := range text.Words(quoted) {
		if !p.countNode() {
			return nil
		}
		if !p.isStopWord(word) {
			terms = append(terms, p.term(Pattern{Text: word}, false))
		}
	}
	if text.HasCompound(quoted) {
		return p.either(p.sequence(terms), p.segmentPhrase(p.segments(text.WholeWords(quoted))))
	}
	return p.sequence(terms)
}

// sequence returns the node for terms that must follow each other.
func (p *parser) sequence(terms []Node) Node {
	switch {
	case len(terms) == 0 || len(p.scope.fields) == 0:
		return &None{}
	case len(terms) == 1:
		return terms[0]
	}
	and := &And{Children: terms, Slop: 0, InOrder: true}
	if p.phrases == nil {
		p.phrases = make(map[*And]bool)
	}
	p.phrases[and] = true
	return and
}

func (p *parser) parseFuzzy() Node {
	distance := 0
	for distance < maxFuzzyDistance && p.accept("%") {
		distance++
	}
	if !p.token.isPlain(tokenWord) && !p.token.isPlain(tokenParam) {
		p.syntaxError()
		return nil
	}
	word := text.Truncate(p.wholeWord(p.advance()))
	for range distance {
		p.expect("%")
	}
	return p.term(Pattern{Kind: Fuzzy, Text: word, Distance: distance}, false)
}

// term returns the node that matches pattern in the current scope.
func (p *parser) term(pattern Pattern, stem bool) Node {
	fields := p.scope.fields
	if pattern.Kind == Literal && pattern.Text == "" {
		if p.scope.named && len(fields) > 0 && len(p.scope.emptyFields) == 0 {
			p.failf(needsIndexEmpty)
		}
		fields, stem = p.scope.emptyFields, false
	}
	if len(fields) == 0 || pattern.tooShort() || slices.ContainsFunc([]byte(pattern.Text), text.IsControl) {
		return &None{}
	}
	return &Term{Pattern: pattern, Fields: fields, Stem: stem && pattern.Kind == Literal && !p.options.Verbatim, Weight: 1, Named: p.scope.named}
}
