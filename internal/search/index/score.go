package index

import (
	"math"
	"slices"
	"strings"

	"github.com/larder-db/larder/internal/search/query"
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
		groups, err := s.expand(term)
		if err != nil {
			return nil, err
		}
		for _, g := range groups {
			if err := s.addScores(scores, found, scorer, term.Weight, g, ids); err != nil {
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

// frequency is how often a word occurs in a document, weighted by field, and the length of that document.
type frequency struct{ count, length float64 }

// addScores adds the contribution of one group of words to scores. found is a buffer that is left zeroed.
func (s *Searcher) addScores(scores []float64, found []frequency, scorer Scorer, weight float64, g *wordGroup, ids []uint32) error {
	fields := s.index.Def.Fields
	var hits []int
	for _, form := range g.forms {
		err := s.scanIDs(form.list, ids, func(i int, value []byte) error {
			hits = append(hits, i)
			found[i].length = float64(eachOccurrence(value, func(field int, _ uint64) bool {
				if form.fields.has(field) {
					found[i].count += fields[field].Weight
				}
				return true
			}))
			return nil
		})
		if err != nil {
			return err
		}
	}
	if len(hits) > 0 && g.docs == 0 {
		if err := s.estimateDocs(g); err != nil {
			return err
		}
	}
	docs := float64(s.index.Docs)
	meanLength := max(float64(s.index.totalLength), 1) / docs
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

// maxCountedPostings is the number of postings of a list that estimateDocs reads.
const maxCountedPostings = 4096

// estimateDocs sets g.docs. It is exact for rare words. For frequent ones it extrapolates from the lowest IDs.
func (s *Searcher) estimateDocs(g *wordGroup) error {
	var seen collector
	end := s.index.nextID // all lists have been read up to this ID
	for _, form := range g.forms {
		n := 0
		err := s.scanList(form.list, func(_ []byte, id uint32, _ []byte) error {
			if n++; n > maxCountedPostings || id >= end {
				end = min(end, id)
				return errStop
			}
			seen.add(id)
			return nil
		})
		if err != nil {
			return err
		}
	}
	counted := float64(seen.finish().Rank(end - 1))
	g.docs = min(max(counted*float64(s.index.nextID)/float64(end), 1), float64(s.index.Docs))
	return nil
}
