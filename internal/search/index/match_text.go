package index

import (
	"slices"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/larder-db/larder/internal/search/query"
	"github.com/larder-db/larder/internal/search/schema"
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

// expand returns the words that a term matches.
func (s *Searcher) expand(n *query.Term) (groups []*wordGroup, err error) {
	if groups, ok := s.expansions[n]; ok {
		return groups, nil
	}
	all := selectFields(n.Fields, func(*schema.Field) bool { return true })
	switch {
	case n.Kind == query.Literal && n.Stem && n.Text != "":
		groups = []*wordGroup{s.stemGroup(n, all)}
	case n.Kind == query.Literal:
		groups = []*wordGroup{{forms: []wordForm{{wordList(n.Text), all}}}}
	default:
		err = s.scanLists(append([]byte{kindWord}, n.LiteralPrefix()...), func(list []byte) error {
			if word := string(list[1 : len(list)-1]); word == "" || word[:1] == stemMark || !n.Matches(word) {
				return nil
			}
			groups = append(groups, &wordGroup{forms: []wordForm{{slices.Clone(list), all}}})
			return s.countExpansion(list)
		})
	}
	if s.expansions == nil {
		s.expansions = map[*query.Term][]*wordGroup{}
	}
	s.expansions[n] = groups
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
	groups, err := s.expand(n)
	if err != nil {
		return nil, err
	}
	seeks := within != nil && len(groups) == 1 && int64(within.GetCardinality())*sparseCandidates < s.index.Docs
	var matches collector
	for _, g := range groups {
		for _, form := range g.forms {
			if seeks {
				err = EachWindow(within, func(ids []uint32) error {
					return s.scanIDs(form.list, ids, func(i int, value []byte) error {
						if form.occursIn(value) {
							matches.add(ids[i])
						}
						return nil
					})
				})
			} else {
				err = s.scanList(form.list, func(_ []byte, id uint32, value []byte) error {
					if form.occursIn(value) {
						matches.add(id)
					}
					return nil
				})
			}
			if err != nil {
				return nil, err
			}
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
	var words [][]*query.Term
	for _, child := range n.Children {
		if terms := phraseTerms(child); terms != nil {
			words = append(words, terms)
		}
	}
	if len(words) < 2 {
		return candidates, nil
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
func (s *Searcher) matchPhraseIn(n *query.And, words [][]*query.Term, ids []uint32, matches *roaring.Bitmap) error {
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
	for w, terms := range words {
		err := s.eachForm(terms, func(form *wordForm) error {
			return s.scanIDs(form.list, ids, func(i int, value []byte) error {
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
		})
		if err != nil {
			return err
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

// eachForm calls visit for all forms of all words that the terms match.
func (s *Searcher) eachForm(terms []*query.Term, visit func(form *wordForm) error) error {
	for _, term := range terms {
		groups, err := s.expand(term)
		if err != nil {
			return err
		}
		for _, g := range groups {
			for i := range g.forms {
				if err := visit(&g.forms[i]); err != nil {
					return err
				}
			}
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
		if start/valueStride == last/valueStride && (slop < 0 || int(last-start)+1-len(places) <= slop) {
			return true, nil
		}
		places[first] = places[first][1:]
	}
}
