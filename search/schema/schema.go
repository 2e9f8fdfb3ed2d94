// Package schema parses and describes the definition of a search index.
package schema

import (
	"slices"
	"time"

	"github.com/larder-db/larder/engine/value/document"
	"github.com/larder-db/larder/search/text"
	"github.com/larder-db/larder/search/vector"
)

// Definition is a parsed FT.CREATE command. It is immutable.
type Definition struct {
	Name      string
	JSON      bool     // ON JSON; otherwise ON HASH
	Prefixes  []string // never empty; "" matches every key
	Language  text.Language
	Score     float64 // the score of each document; 1 by default
	StopWords *text.StopWords
	// CustomStopWords is the list that STOPWORDS gave, or nil if the index has the default list.
	CustomStopWords []string
	Fields          []*Field

	Temporary bool          // the index and its documents are deleted once it has been unused
	Lifetime  time.Duration // for this long
}

// FieldType is the type of a field.
type FieldType uint8

// The field types.
const (
	Text FieldType = iota
	Tag
	Numeric
	Geo
	Vector
)

var fieldTypeNames = [...]string{"TEXT", "TAG", "NUMERIC", "GEO", "VECTOR"}

// String returns the name of the type in FT.CREATE.
func (t FieldType) String() string { return fieldTypeNames[t] }

// Field is one attribute of a schema.
type Field struct {
	Number     int            // position in Definition.Fields
	Identifier string         // the hash field or JSON path
	Name       string         // the name in queries
	Path       *document.Path // the parsed Identifier; nil in an index on hashes
	Type       FieldType

	Sortable     bool
	Unnormalized bool // UNF: sorting is case-sensitive
	NoIndex      bool
	IndexEmpty   bool
	IndexMissing bool
	SuffixTrie   bool // WITHSUFFIXTRIE, which only FT.INFO shows

	Weight float64 // Text
	NoStem bool    // Text

	Separator     byte // Tag; 0 if values are not split, which is the default for JSON
	CaseSensitive bool // Tag

	Vector vector.Spec
	// The parameters of an HNSW field, with Redis's defaults. Only EFRuntime and Epsilon affect searches.
	M, EFConstruction, EFRuntime int
	Epsilon                      float64
}

// Field returns the field with the given name, or nil.
func (d *Definition) Field(name string) *Field {
	for _, f := range d.Fields {
		if f.Name == name {
			return f
		}
	}
	return nil
}

// Covers reports whether key starts with one of the index's prefixes.
func (d *Definition) Covers(key []byte) bool {
	return slices.ContainsFunc(d.Prefixes, func(prefix string) bool {
		return len(key) >= len(prefix) && string(key[:len(prefix)]) == prefix
	})
}
