package index

import (
	"cmp"
	"slices"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/larder-db/larder/search/query"
	"github.com/larder-db/larder/search/schema"
)

// wordGroup is a set of words that count as one for scoring: the words with one stem, or a single word.
type wordGroup struct {
	forms []wordForm // no occurrence belongs to two of them
	docs  float64    // the estimated number of documents that have any; 0 until it is needed
}

// wordForm is the occurrences of one list's word in some fields.
type wordForm struct {
	list   []byte
	fields fieldSet
}

// fieldSet is a bitmap of field numbers.
type fieldSet []uint64

func (s fieldSet) has(field int) bool { return field/64 < len(s) && s[field/64]>>(field%64)&1 != 0 }

// selectFields returns the fields that satisfy keep, or nil if none does.
func selectFields(fields []*schema.Field, keep func(f *schema.Field) bool) (s fieldSet) {
	for _, f := range fields {
		if !keep(f) {
			continue
		}
		for len(s) <= f.Number/64 {
			s = append(s, 0)
		}
		s[f.Number/64] |= 1 << (f.Number % 64)
	}
	return s
}

// occursIn reports whether a posting of the form's list has an occurrence in one of its fields.
func (f *wordForm) occursIn(value []byte) (found bool) {
	eachOccurrence(value, func(field int, _ uint64) bool {
		found = f.fields.has(field)
		return !found
	})
	return found
}

func fieldsOf(n *query.Term) fieldSet {
	return selectFields(n.Fields, func(*schema.Field) bool { return true })
}

// scanPattern is scan for the words that a pattern matches, in any field.
func (s *Searcher) scanPattern(n *query.Term, visit func(list []byte, id uint32, value []byte) error) error {
	return s.scanLists(append([]byte{kindWord}, n.LiteralPrefix()...), func(list []byte) bool {
		word := string(list[1 : len(list)-1])
		return word != "" && word[:1] != stemMark && n.Matches(word)
	}, visit)
}

// expansionBytes is the memory of a word that a pattern has matched, besides its text.
const expansionBytes = 128

// expand returns the words that a term matches. For a pattern, these are only the words that a document of within has in
// the term's fields. A nil within stands for all documents.
func (s *Searcher) expand(n *query.Term, within *roaring.Bitmap) (groups []*wordGroup, err error) {
	form := wordForm{fields: fieldsOf(n)}
	switch {
	case n.Kind == query.Literal && n.Stem && n.Text != "":
		return []*wordGroup{s.stemGroup(n, form.fields)}, nil
	case n.Kind == query.Literal:
		return []*wordGroup{{forms: []wordForm{{wordList(n.Text), form.fields}}}}, nil
	}
	err = s.scanPattern(n, func(list []byte, id uint32, value []byte) error {
		if within != nil && !within.Contains(id) || !form.occursIn(value) {
			return nil
		}
		groups = append(groups, &wordGroup{forms: []wordForm{{slices.Clone(list), form.fields}}})
		return cmp.Or(s.budget.Grow(len(list)+expansionBytes), errNextList)
	})
	return groups, err
}

// stemGroup returns the words that have the stem of n's word. A word that is its own stem has no posting under the stem.
func (s *Searcher) stemGroup(n *query.Term, all fieldSet) *wordGroup {
	stemmed := selectFields(n.Fields, func(f *schema.Field) bool { return !f.NoStem })
	if stemmed == nil {
		return &wordGroup{forms: []wordForm{{wordList(n.Text), all}}}
	}
	language := s.index.Def.Language
	stem := s.Language.Stem(n.Text)
	g := &wordGroup{forms: []wordForm{{wordList(stemMark + stem), stemmed}}}
	if stem != n.Text && language.Stem(stem) == stem {
		g.forms = append(g.forms, wordForm{wordList(stem), stemmed})
	}
	if stem == n.Text || language.Stem(n.Text) != stem { // the stem's list lacks the word itself
		g.forms = append(g.forms, wordForm{wordList(n.Text), all})
	} else if plain := selectFields(n.Fields, func(f *schema.Field) bool { return f.NoStem }); plain != nil {
		g.forms = append(g.forms, wordForm{wordList(n.Text), plain})
	}
	return g
}

// sparseCandidates is the number of documents per candidate from which matchTerm seeks the candidates, instead of
// reading whole lists.
const sparseCandidates = 16

func (s *Searcher) matchTerm(n *query.Term, within *roaring.Bitmap) (*roaring.Bitmap, error) {
	var matches collector
	form := wordForm{fields: fieldsOf(n)}
	visit := func(_ []byte, id uint32, value []byte) error {
		if form.occursIn(value) {
			matches.add(id)
		}
		return nil
	}
	if n.Kind != query.Literal {
		err := s.scanPattern(n, visit)
		return matches.finish(), err
	}
	groups, err := s.expand(n, nil)
	if err != nil {
		return nil, err
	}
	for _, form = range groups[0].forms {
		if within != nil && int64(within.GetCardinality())*sparseCandidates < s.index.Docs {
			err = EachWindow(within, func(ids []uint32) error {
				return s.scanIDs(form.list, ids, func(i int, value []byte) error { return visit(nil, ids[i], value) })
			})
		} else {
			err = s.scanList(form.list, visit)
		}
		if err != nil {
			return nil, err
		}
	}
	return matches.finish(), nil
}

// phraseTerms returns the alternatives that a child of an And contributes to a phrase, or nil if it has no position.
func phraseTerms(n query.Node) (terms []*query.Term) {
	switch n := n.(type) {
	case *query.Term:
		return []*query.Term{n}
	case *query.Or:
		for _, child := range n.Children {
			more := phraseTerms(child)
			if more == nil {
				return nil
			}
			terms = append(terms, more...)
		}
	}
	return terms
}

// A place orders the occurrences of a document: it is the field's number above the position.
const placeFieldShift = 48

// phraseWindow is the number of documents whose positions are in memory together.
const phraseWindow = 256

// matchPhrase returns the candidates in which the words of n are close enough, and in order if that is required.
func (s *Searcher) matchPhrase(n *query.And, candidates *roaring.Bitmap) (*roaring.Bitmap, error) {
	var positional [][]*query.Term
	for _, child := range n.Children {
		if terms := phraseTerms(child); terms != nil {
			positional = append(positional, terms)
		}
	}
	if len(positional) < 2 || candidates.IsEmpty() {
		return candidates, nil
	}
	words := make([][]wordForm, len(positional))
	for w, terms := range positional {
		for _, term := range terms {
			groups, err := s.expand(term, candidates)
			if err != nil {
				return nil, err
			}
			for _, g := range groups {
				words[w] = append(words[w], g.forms...)
			}
		}
	}
	matches := roaring.New()
	return matches, EachWindow(candidates, func(window []uint32) error {
		for ids := range slices.Chunk(window, phraseWindow) {
			if err := s.matchPhraseIn(n, words, ids, matches); err != nil {
				return err
			}
		}
		return nil
	})
}

// matchPhraseIn adds those of ids that have the phrase to matches.
func (s *Searcher) matchPhraseIn(n *query.And, words [][]wordForm, ids []uint32, matches *roaring.Bitmap) error {
	const sliceBytes, placeBytes = 24, 16 // a place counts twice, for the spare capacity of its slice
	held := 0
	grow := func(bytes int) error {
		err := s.budget.Grow(bytes)
		if err == nil {
			held += bytes
		}
		return err
	}
	defer func() { s.budget.Shrink(held) }()
	if err := grow(len(ids) * len(words) * sliceBytes); err != nil {
		return err
	}
	places := make([][]uint64, len(ids)*len(words)) // by document, then by word
	for w, forms := range words {
		for _, form := range forms {
			err := s.scanIDs(form.list, ids, func(i int, value []byte) error {
				list := &places[i*len(words)+w]
				before, reserved := len(*list), len(value)*placeBytes // an occurrence takes at least a byte
				if err := grow(reserved); err != nil {
					return err
				}
				eachOccurrence(value, func(field int, position uint64) bool {
					if form.fields.has(field) {
						*list = append(*list, uint64(field)<<placeFieldShift|position)
					}
					return true
				})
				unused := reserved - (len(*list)-before)*placeBytes
				s.budget.Shrink(unused)
				held -= unused
				return nil
			})
			if err != nil {
				return err
			}
		}
	}
	for i, id := range ids {
		ofDoc := places[i*len(words) : (i+1)*len(words)]
		for _, list := range ofDoc {
			slices.Sort(list)
		}
		found, err := s.hasPhrase(ofDoc, n.Slop, n.InOrder)
		if err != nil {
			return err
		}
		if found {
			matches.Add(id)
		}
	}
	return nil
}

// hasPhrase reports whether one place can be chosen from each ascending list so that all lie in one value, and at most
// slop other words lie between them. It consumes the lists.
func (s *Searcher) hasPhrase(places [][]uint64, slop int, inOrder bool) (bool, error) {
	for {
		first := 0 // the list with the lowest place
		var last uint64
		for w := range places {
			for inOrder && w > 0 && len(places[w]) > 0 && places[w][0] <= last {
				places[w] = places[w][1:]
			}
			if len(places[w]) == 0 {
				return false, nil
			}
			if places[w][0] < places[first][0] {
				first = w
			}
			last = max(last, places[w][0])
			if err := s.budget.Tick(); err != nil {
				return false, err
			}
		}
		start := places[first][0]
		if start/segmentsOffset == last/segmentsOffset && (slop < 0 || int(last-start)+1-len(places) <= slop) {
			return true, nil
		}
		places[first] = places[first][1:]
	}
}
