// Package query parses the query language of FT.SEARCH and FT.AGGREGATE.
package query

import "github.com/larder-db/larder/search/schema"

// Query is a parsed query whose parameters have been substituted, and whose fields have been resolved.
type Query struct {
	Filter Node // never nil
	KNN    *KNN // nil unless the query ends with =>[KNN …]
}

// Node is a condition on a document. Its dynamic type is a pointer to one of the structs below.
type Node interface{ isNode() }

// All matches every document.
type All struct{}

// None matches no document. A query that consists of stop words becomes None.
type None struct{}

// And matches the documents that match all children.
//
// If Slop is not negative or InOrder is set, the children that are a Term, or an Or of Terms, must also occur in one
// value of one field: with at most Slop other words between the first and the last, and in the given order. Stop words
// do not count. An exact phrase has Slop 0 and InOrder.
type And struct {
	Children []Node
	Slop     int // -1 for no limit
	InOrder  bool
}

// Or matches the documents that match any child.
type Or struct{ Children []Node }

// Not matches the documents that do not match Child.
type Not struct{ Child Node }

// Optional matches every document. Child only adds to the score.
type Optional struct{ Child Node }

// MatchKind is the way in which a Pattern is compared with a word or tag.
type MatchKind uint8

// The kinds of patterns.
const (
	Literal  MatchKind = iota
	Prefix             // abc*
	Suffix             // *abc
	Infix              // *abc*
	Wildcard           // w'a?c*', in the syntax of text.MatchWildcard
	Fuzzy              // %abc%
)

// Pattern selects words or tags. Text is unescaped, except in a Wildcard, and normalized like the indexed values.
type Pattern struct {
	Kind     MatchKind
	Text     string
	Distance int // Fuzzy: the maximum Levenshtein distance, 1 to 3
}

// Term matches a word in any of some text fields. An empty Literal matches the empty value of a field with INDEXEMPTY.
type Term struct {
	Pattern
	Fields []*schema.Field // never empty; all indexed text fields if the query names none
	Stem   bool            // a Literal also matches the words with the same stem, except in NOSTEM fields
	Weight float64         // the product of the $weight attributes of the term and its ancestors
	Named  bool            // the query names the fields
}

// Tags matches the documents that have a tag which matches any of the patterns.
type Tags struct {
	Field    *schema.Field
	Patterns []Pattern
}

// Range matches the documents that have a number between Min and Max, which may be infinite.
type Range struct {
	Field                  *schema.Field
	Min, Max               float64
	ExcludeMin, ExcludeMax bool
}

// Radius matches the documents that have a location within a distance of a point.
type Radius struct {
	Field            *schema.Field
	Lon, Lat, Meters float64
}

// Missing matches the documents that lack a field with INDEXMISSING.
type Missing struct{ Field *schema.Field }

// Present matches the documents that have a value in a text, tag or geo field.
type Present struct{ Field *schema.Field }

// VectorRange matches the documents whose vector has at most the distance Radius from Vector.
type VectorRange struct {
	Field   *schema.Field
	Vector  []byte // has the size that the field requires
	Radius  float64
	Epsilon float64 // the field's, unless the query has $EPSILON
	As      string  // the name under which results have the distance; "" if they do not
}

// KNN selects, of the documents that match the filter, the K whose vectors are nearest to Vector.
type KNN struct {
	Field     *schema.Field
	Vector    []byte // has the size that the field requires
	K         int
	EFRuntime int    // the field's, unless the query has EF_RUNTIME
	Exact     bool   // HYBRID_POLICY ADHOC_BF
	As        string // the name under which results have the distance; __<field>_score by default
}

func (*All) isNode()         {}
func (*None) isNode()        {}
func (*And) isNode()         {}
func (*Or) isNode()          {}
func (*Not) isNode()         {}
func (*Optional) isNode()    {}
func (*Term) isNode()        {}
func (*Tags) isNode()        {}
func (*Range) isNode()       {}
func (*Radius) isNode()      {}
func (*Missing) isNode()     {}
func (*Present) isNode()     {}
func (*VectorRange) isNode() {}
