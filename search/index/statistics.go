package index

import (
	"cmp"
	"slices"

	"github.com/larder-db/larder/search/query"
)

// Statistics are the numbers on which the scores of a query depend, for one shard or summed over all. Nodes send them to
// each other, so the fields must keep their names and meanings.
type Statistics struct {
	Docs   int64
	Length uint64 // of all documents
	// Words and Expansions have the number of documents for each literal term, and for each word that a pattern matches.
	Words, Expansions map[string]float64
	// Truncated is set, and Expansions is empty, if the patterns match more than maxSharedExpansions words on a shard.
	Truncated bool
}

const maxSharedExpansions = 1024

// Add adds the statistics of another shard.
func (s *Statistics) Add(other *Statistics) {
	if s.Words == nil {
		s.Words, s.Expansions = map[string]float64{}, map[string]float64{}
	}
	s.Docs, s.Length = s.Docs+other.Docs, s.Length+other.Length
	for key, docs := range other.Words {
		s.Words[key] += docs
	}
	for key, docs := range other.Expansions {
		s.Expansions[key] += docs
	}
	if s.Truncated = s.Truncated || other.Truncated; s.Truncated {
		clear(s.Expansions)
	}
}

// key identifies a group in Statistics.
func (g *wordGroup) key() string {
	var key []byte
	for _, form := range g.forms {
		key = append(key, form.list...)
	}
	return string(key)
}

// Statistics returns the shard's statistics for the scoring terms of a query.
func (s *Searcher) Statistics(terms []*query.Term) (*Statistics, error) {
	stats := &Statistics{Docs: s.index.VisibleDocs(), Length: s.index.totalLength - s.index.hidden.length, Words: map[string]float64{}, Expansions: map[string]float64{}}
	for _, term := range terms {
		var groups []*wordGroup
		var err error
		counts := stats.Words
		if term.Kind == query.Literal {
			groups, err = s.expand(term, nil)
		} else if counts = stats.Expansions; !stats.Truncated {
			// A word that this shard has only in other fields counts too, as it would on a single shard.
			err = s.scanPattern(term, func(list []byte, _ uint32, _ []byte) error {
				if len(counts)+len(groups) >= maxSharedExpansions {
					stats.Truncated, stats.Expansions, groups = true, nil, nil
					return errStop
				}
				groups = append(groups, &wordGroup{forms: []wordForm{{list: slices.Clone(list)}}})
				return errNextList
			})
		}
		for i := 0; i < len(groups) && err == nil; i++ {
			key := groups[i].key()
			counts[key], err = s.estimateDocs(groups[i])
			err = cmp.Or(err, s.budget.Grow(len(key)+expansionBytes))
		}
		if err != nil {
			return nil, err
		}
	}
	return stats, nil
}

// totals returns the number of documents and their length, on all shards if those are known.
func (s *Searcher) totals() (docs, length float64) {
	if s.Global != nil {
		return float64(max(s.Global.Docs, 1)), float64(s.Global.Length)
	}
	return float64(max(s.index.VisibleDocs(), 1)), float64(s.index.totalLength - s.index.hidden.length)
}

// setDocs sets g.docs for a group of term. If the global statistics lack the group, it extrapolates from this shard.
func (s *Searcher) setDocs(term *query.Term, g *wordGroup) (err error) {
	known := false
	if s.Global != nil && term.Kind == query.Literal {
		g.docs, known = s.Global.Words[g.key()]
	} else if s.Global != nil {
		g.docs, known = s.Global.Expansions[g.key()]
	}
	docs, _ := s.totals()
	if !known {
		g.docs, err = s.estimateDocs(g)
		g.docs *= docs / float64(max(s.index.VisibleDocs(), 1))
	}
	g.docs = min(max(g.docs, 1), docs)
	return err
}

// maxCountedPostings is the number of postings of a list that estimateDocs reads.
const maxCountedPostings = 4096

// estimateDocs returns the number of documents that have a word of g. It is exact for rare words. For frequent ones it
// extrapolates from the lowest IDs.
func (s *Searcher) estimateDocs(g *wordGroup) (float64, error) {
	var seen collector
	end := s.index.nextID // all lists have been read up to this ID
	for _, form := range g.forms {
		n := 0
		err := s.scanList(form.list, func(_ []byte, id uint32, _ []byte) error {
			if s.index.hidden.has(id) {
				return nil
			}
			if n++; n > maxCountedPostings || id >= end {
				end = min(end, id)
				return errStop
			}
			seen.add(id)
			return nil
		})
		if err != nil {
			return 0, err
		}
	}
	counted := float64(seen.finish().Rank(end - 1))
	return min(counted*float64(s.index.nextID)/float64(max(end, 1)), float64(s.index.VisibleDocs())), nil
}
