package coordinator

import (
	"cmp"
	"time"

	"github.com/larder-db/larder/search/replica"
)

// merger merges the hits of all shards. Ties go to the shard with the lowest ID.
type merger struct {
	parts   parts
	compare func(a, b *replica.Hit) int // nil if the order does not matter
	left    int                         // hits that a KNN query may still return; negative for other queries
}

func newMerger(list parts, q *replica.Query) *merger {
	m := &merger{parts: list, left: list[0].K}
	switch {
	case m.isKNN():
		m.compare = func(a, b *replica.Hit) int { return cmp.Compare(a.Distance, b.Distance) }
	case !q.Ranked:
	case q.SortBy != "":
		m.compare = func(a, b *replica.Hit) int { return replica.CompareSortKeys(a.SortKey, b.SortKey, q.Descending) }
	default:
		m.compare = func(a, b *replica.Hit) int { return cmp.Compare(b.Score, a.Score) }
	}
	return m
}

func (m *merger) isKNN() bool { return m.parts[0].K >= 0 }

// total returns the number of matching documents.
func (m *merger) total() (n int) {
	for _, p := range m.parts {
		n += p.Total
	}
	if m.isKNN() {
		return min(n, m.parts[0].K)
	}
	return n
}

// next returns the next hit, or nil at the end.
func (m *merger) next(deadline time.Time) (first *replica.Hit, err error) {
	if m.left == 0 {
		return nil, nil
	}
	var from *part
	for i := range m.parts {
		hit, err := m.parts[i].peek(deadline)
		if err != nil {
			return nil, err
		}
		if hit != nil && (first == nil || m.compare(hit, first) < 0) {
			if first, from = hit, &m.parts[i]; m.compare == nil {
				break
			}
		}
	}
	if first != nil {
		from.Hits, m.left = from.Hits[1:], m.left-1
	}
	return first, nil
}
