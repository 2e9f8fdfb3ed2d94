package index

import (
	"math"
	"slices"
	"strings"

	"github.com/larder-db/larder/search/query"
	"github.com/larder-db/larder/search/schema"
)

// Scorer is a function that rates how well a document matches the words of a query.
type Scorer uint8

// The scorers. The zero value is the default.
const (
	BM25     Scorer = iota
	BM25Tanh        // BM25, mapped to [0, 1)
	TFIDF           // normalized by the document's length
	DisMax          // the sum of the words' frequencies
	DocScore        // the same for all documents
)

var scorerNames = map[string]Scorer{
	"BM25STD": BM25, "BM25": BM25, "BM25STD.TANH": BM25Tanh, "TFIDF": TFIDF, "TFIDF.DOCNORM": TFIDF, "DISMAX": DisMax, "DOCSCORE": DocScore,
}

// ParseScorer returns the scorer with the given name.
func ParseScorer(name string) (s Scorer, ok bool) {
	s, ok = scorerNames[strings.ToUpper(name)]
	return s, ok
}

// The usual parameters of BM25, and the divisor that Redis uses for BM25STD.TANH.
const (
	bm25K1      = 1.2
	bm25B       = 0.75
	tanhDivisor = 4
)

// ScoringTerms returns the terms of n that add to the score: all that are not negated.
func ScoringTerms(n query.Node) (terms []*query.Term) {
	query.Walk(n, func(n query.Node) bool {
		if t, ok := n.(*query.Term); ok {
			terms = append(terms, t)
		}
		_, negated := n.(*query.Not)
		return !negated
	})
	return terms
}

// Scores returns the scores of the ascending ids. Without terms, each is the index's default score.
func (s *Searcher) Scores(scorer Scorer, terms []*query.Term, ids []uint32) ([]float64, error) {
	if len(terms) == 0 || scorer == DocScore {
		return slices.Repeat([]float64{s.index.Def.Score}, len(ids)), nil
	}
	scores := make([]float64, len(ids))
	found := make([]frequency, len(ids))
	for _, term := range terms {
		groups, err := s.scoringGroups(term)
		if err != nil {
			return nil, err
		}
		for _, g := range groups {
			if err := s.addScores(scores, found, scorer, term, g, ids); err != nil {
				return nil, err
			}
		}
	}
	for i := range scores {
		if scores[i] *= s.index.Def.Score; scorer == BM25Tanh {
			scores[i] = math.Tanh(scores[i] / tanhDivisor)
		}
	}
	return scores, nil
}

// scoringGroups is expand within s.Scored, and remembers the result.
func (s *Searcher) scoringGroups(n *query.Term) (groups []*wordGroup, err error) {
	groups, known := s.expansions[n]
	if known {
		return groups, nil
	}
	if s.expansions == nil {
		s.expansions = map[*query.Term][]*wordGroup{}
	}
	groups, err = s.expand(n, s.Scored)
	s.expansions[n] = groups
	return groups, err
}

// frequencyIn decodes a posting of the form's word. In a value that is indexed both by words and by segments, the
// occurrences of only one kind count.
func (f *wordForm) frequencyIn(value []byte, fields []*schema.Field) (found frequency) {
	var counts [2]float64 // in the current value: among its words, and among its segments
	var current uint64
	length := eachOccurrence(value, func(field int, position uint64) bool {
		if at := uint64(field)<<placeFieldShift | position/valueStride; at != current {
			found.count, counts, current = found.count+max(counts[0], counts[1]), [2]float64{}, at
		}
		if f.fields.has(field) {
			counts[position/segmentsOffset%2] += fields[field].Weight
		}
		return true
	})
	return frequency{found.count + max(counts[0], counts[1]), float64(length)}
}

// frequency is how often a word occurs in a document, weighted by field, and the length of that document.
type frequency struct{ count, length float64 }

// addScores adds the contribution of one group of words to scores. found is a buffer that is left zeroed.
func (s *Searcher) addScores(scores []float64, found []frequency, scorer Scorer, term *query.Term, g *wordGroup, ids []uint32) error {
	fields, weight := s.index.Def.Fields, term.Weight
	var hits []int
	for _, form := range g.forms {
		err := s.scanIDs(form.list, ids, func(i int, value []byte) error {
			hits = append(hits, i)
			f := form.frequencyIn(value, fields)
			found[i] = frequency{found[i].count + f.count, f.length}
			return nil
		})
		if err != nil {
			return err
		}
	}
	if len(hits) == 0 {
		return nil
	}
	if g.docs == 0 {
		if err := s.setDocs(term, g); err != nil {
			return err
		}
	}
	docs, length := s.totals()
	meanLength := max(length, 1) / docs
	bm25IDF, plainIDF := math.Log(1+(docs-g.docs+0.5)/(g.docs+0.5)), math.Log2(1+docs/g.docs)
	for _, i := range hits {
		switch f := found[i]; {
		case f.count == 0:
		case scorer == TFIDF:
			scores[i] += weight * plainIDF * f.count / max(f.length, 1)
		case scorer == DisMax:
			scores[i] += weight * f.count
		default:
			scores[i] += weight * bm25IDF * f.count * (bm25K1 + 1) / (f.count + bm25K1*(1-bm25B+bm25B*f.length/meanLength))
		}
		found[i] = frequency{}
	}
	return nil
}
