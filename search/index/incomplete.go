package index

import (
	"fmt"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/larder-db/larder/internal/varint"
	"github.com/larder-db/larder/search/query"
	"github.com/larder-db/larder/search/schema"
)

// A query fails if it could match a placeholder. Its filter is therefore evaluated for the placeholders in three-valued logic, in which
// a condition on an omitted field is unknown.

// Scope describes the documents that a query could match.
type Scope struct {
	Filter    query.Node
	Nearest   *schema.Field   // of the KNN clause, or nil
	Within    *roaring.Bitmap // nil for all documents
	Ignored   *roaring.Bitmap
	Changed   *roaring.Bitmap       // documents that differ from their indexed version
	AllowsKey func(key []byte) bool // nil if all keys are allowed
	// ListsOversized is set if the query needs only the keys of the documents that are too large. An unreadable key still fails it,
	// because that may be no document.
	ListsOversized bool
}

// CheckComplete returns an error if the query could match a placeholder. For a KNN query, it returns those instead whose vectors are
// indexed. The caller searches among them too, and returns IncompleteError if it finds one. The set may be nil.
func (s *Searcher) CheckComplete(scope Scope) (candidates *roaring.Bitmap, err error) {
	if s.index.Failures == 0 {
		return nil, nil
	}
	err = s.eachPlaceholder(kindUnreadable, scope, func(p placeholderPosting) error { return s.failIfAllowed(p, scope) })
	if err != nil || scope.ListsOversized {
		return nil, err
	}
	oversized := roaring.New()
	err = s.eachPlaceholder(kindOversized, scope, func(p placeholderPosting) error {
		oversized.Add(p.id)
		return nil
	})
	if err != nil || oversized.IsEmpty() {
		return nil, err
	}
	m, err := s.newPartialMatcher(oversized, scope.Changed)
	if err != nil {
		return nil, err
	}
	if scope.Within, err = m.match(scope.Filter, oversized, true); err != nil {
		return nil, err
	}
	if scope.Nearest != nil {
		candidates = roaring.AndNot(scope.Within, m.lacking(scope.Nearest))
		scope.Within.AndNot(candidates)
	}
	return candidates, s.eachPlaceholder(kindOversized, scope, func(p placeholderPosting) error { return s.failIfAllowed(p, scope) })
}

// IncompleteError returns the error of a query that has found one of the candidates of CheckComplete.
func (s *Searcher) IncompleteError(id uint32) error {
	return s.eachPlaceholder(kindOversized, Scope{Within: roaring.BitmapOf(id), Ignored: roaring.New()}, placeholderPosting.failure)
}

// placeholderPosting is the posting that has the reason for a placeholder.
type placeholderPosting struct {
	id       uint32
	keyBytes int
	reason   string
}

func (p placeholderPosting) failure() error {
	return fmt.Errorf("the results may be incomplete, because %s", p.reason)
}

// eachPlaceholder calls visit for the placeholders of one kind that are in scope.Within, and not in scope.Ignored.
func (s *Searcher) eachPlaceholder(kind byte, scope Scope, visit func(placeholderPosting) error) error {
	return s.scanList([]byte{kind}, func(_ []byte, id uint32, value []byte) error {
		if scope.Ignored.Contains(id) || scope.Within != nil && !scope.Within.Contains(id) {
			return nil
		}
		d := varint.Decoder{Rest: value}
		d.Uvarint() // the length of the document
		keyBytes := int(d.Uvarint())
		return visit(placeholderPosting{id, keyBytes, string(d.Rest)})
	})
}

// failIfAllowed returns the failure of a placeholder, unless the permissions exclude its key.
func (s *Searcher) failIfAllowed(p placeholderPosting, scope Scope) error {
	if scope.AllowsKey == nil {
		return p.failure()
	}
	if err := s.budget.Grow(p.keyBytes); err != nil {
		return err
	}
	defer s.budget.Shrink(p.keyBytes)
	record, err := s.Record(p.id)
	if err != nil || !scope.AllowsKey(record.Key) {
		return err
	}
	return p.failure()
}

// partialMatcher evaluates conditions for placeholders.
type partialMatcher struct {
	searcher *Searcher
	empty    *roaring.Bitmap         // placeholders of which no value is known
	omitting map[int]*roaring.Bitmap // the others that lack a field, by its number
}

// newPartialMatcher reads which fields the placeholders lack. The indexed values of those in changed are outdated.
func (s *Searcher) newPartialMatcher(placeholders, changed *roaring.Bitmap) (*partialMatcher, error) {
	m := &partialMatcher{searcher: s, empty: placeholders.Clone(), omitting: map[int]*roaring.Bitmap{}}
	return m, s.scanList([]byte{kindOmitted}, func(_ []byte, id uint32, value []byte) error {
		if changed.Contains(id) || !m.empty.CheckedRemove(id) {
			return nil
		}
		d := varint.Decoder{Rest: value}
		d.Uvarint() // the length of the document
		for d.More() {
			field := int(d.Uvarint())
			if m.omitting[field] == nil {
				m.omitting[field] = roaring.New()
			}
			m.omitting[field].Add(id)
		}
		return decodeError(&d)
	})
}

// lacking returns the placeholders that lack any of the fields.
func (m *partialMatcher) lacking(fields ...*schema.Field) *roaring.Bitmap {
	set := m.empty.Clone()
	for _, f := range fields {
		if omitting := m.omitting[f.Number]; omitting != nil {
			set.Or(omitting)
		}
	}
	return set
}

// match returns the placeholders of within that match n. Those for which that is unknown are included if ifUnknown is set.
func (m *partialMatcher) match(n query.Node, within *roaring.Bitmap, ifUnknown bool) (*roaring.Bitmap, error) {
	if err := m.searcher.budget.Tick(); err != nil || within.IsEmpty() {
		return roaring.New(), err
	}
	switch n := n.(type) {
	case *query.All, *query.Optional, *query.None:
		return m.searcher.Match(n, within)
	case *query.Not:
		excluded, err := m.match(n.Child, within, !ifUnknown)
		return m.searcher.complement(excluded, within, err)
	case *query.Or:
		matches := roaring.New()
		for _, child := range n.Children {
			more, err := m.match(child, within, ifUnknown)
			if err != nil {
				return nil, err
			}
			matches.Or(more)
		}
		return matches, nil
	case *query.And:
		return m.matchAnd(n, within, ifUnknown)
	}
	fields := query.Fields(n)
	if term, ok := n.(*query.Term); ok {
		fields = term.Fields // also if the query does not name them
	}
	unknown := roaring.And(within, m.lacking(fields...))
	matches, err := m.searcher.Match(n, roaring.AndNot(within, unknown))
	if err == nil && ifUnknown {
		matches.Or(unknown)
	}
	return matches, err
}

// matchAnd implements match for an And.
func (m *partialMatcher) matchAnd(n *query.And, within *roaring.Bitmap, ifUnknown bool) (matches *roaring.Bitmap, err error) {
	matches = within.Clone()
	for _, child := range n.Children {
		if matches, err = m.match(child, matches, ifUnknown); err != nil {
			return nil, err
		}
	}
	if n.Slop < 0 && !n.InOrder {
		return matches, nil
	}
	known, unknown := matches, roaring.New()
	for _, child := range n.Children {
		for _, term := range phraseTerms(child) {
			lacking := roaring.And(known, m.lacking(term.Fields...))
			known.AndNot(lacking)
			unknown.Or(lacking)
		}
	}
	matches, err = m.searcher.matchPhrase(n, known)
	if err == nil && ifUnknown {
		matches.Or(unknown)
	}
	return matches, err
}
