// Package source reads the hashes and JSON documents that search indexes cover, and converts their values to the types
// of a schema.
package source

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/larder-db/larder/engine/value/document"
	"github.com/larder-db/larder/search/aggregate"
	"github.com/larder-db/larder/search/budget"
	"github.com/larder-db/larder/search/schema"
)

// Documents beyond these limits are indexed only in part, and count as indexing failures. See also SizeError.
const (
	MaxKeyBytes     = 32 << 10
	MaxJSONBytes    = 16 << 20  // of a JSON document in its stored form
	MaxJSONValues   = 256 << 10 // that the paths of a schema, or of a query, select in one document
	MaxIndexedBytes = 8 << 20   // of the values that a schema selects
)

// SizeError is the reason why a document with valid values is too large to be indexed.
type SizeError struct{ error }

func (e SizeError) Unwrap() error { return e.error }

// TooLarge returns a SizeError.
func TooLarge(format string, args ...any) error { return SizeError{fmt.Errorf(format, args...)} }

var errLargeJSON = TooLarge("the document is larger than %d MB", MaxJSONBytes>>20)

// IsTooLarge reports whether err is a SizeError.
func IsTooLarge(err error) bool {
	_, is := errors.AsType[SizeError](err)
	return is
}

// Document is a hash or JSON document. It is valid only during the call that it is passed to, and so are its Fields.
type Document struct {
	key                 []byte
	expire, fieldExpire int64
	hash                hashFields // nil for a JSON document
	tree                []byte     // nil for a hash, or if the document exceeds MaxJSONBytes
	// pieces is set only for a JSON document that exceeds MaxJSONBytes, which is never loaded whole.
	pieces document.Source

	// All paths together get the limits of one JSON command, and may select MaxJSONValues.
	work     document.Budget
	selected int
}

// IsFor reports whether the document has the type that an index covers.
func (d *Document) IsFor(def *schema.Definition) bool { return def.JSON == (d.hash == nil) }

// find returns the values that a hash field's name or a JSON path selects. JSON values are nodes of the document.
func (d *Document) find(name string, path *document.Path) ([][]byte, error) {
	if d.hash != nil {
		if v, ok := d.hash.Get([]byte(name)); ok {
			return [][]byte{v}, nil
		}
		return nil, nil
	}
	defer d.work.Release()
	nodes, err := d.findNodes(path)
	if errors.Is(err, document.ErrWork) || errors.Is(err, document.ErrMemory) {
		return nil, SizeError{err}
	}
	return nodes, err
}

// findNodes implements find for a JSON document.
func (d *Document) findNodes(path *document.Path) ([][]byte, error) {
	tree := document.Open(d.tree, &d.work)
	if d.pieces != nil {
		tree = document.OpenPieces(d.pieces, &d.work)
	}
	places, err := tree.Find(path)
	if err != nil {
		return nil, err
	}
	if d.selected+len(places) > MaxJSONValues {
		return nil, TooLarge("the paths select more than %d values of the document", MaxJSONValues)
	}
	d.selected += len(places)
	if d.pieces != nil {
		return d.copyNodes(tree, places)
	}
	nodes := make([][]byte, len(places))
	for i, at := range places {
		nodes[i] = d.tree[at : at+document.Size(d.tree[at:])]
	}
	return nodes, nil
}

// copyNodes copies the nodes at the given offsets of a document in pieces, unless they exceed MaxIndexedBytes.
func (d *Document) copyNodes(tree *document.Tree, offsets []int) ([][]byte, error) {
	nodes, size := make([][]byte, len(offsets)), 0
	for i, at := range offsets {
		if size += document.Size(tree.Head(at)); size > MaxIndexedBytes {
			return nil, errLargeJSON
		}
		nodes[i] = bytes.Clone(tree.Node(at)) // a slice of the piece would keep all of that in memory
	}
	return nodes, d.work.Err()
}

// Column describes a value that a query returns.
type Column struct {
	Name       string // in the reply
	Identifier string // the name of a hash field
	Path       *document.Path
	Numeric    bool // the value of a hash field is a number
	AllValues  bool // the value is a JSON array of everything that Path selects, as in dialect 3
}

// Value returns the value of a column, and whether the document has one. Of several JSON values, it returns the first.
func (d *Document) Value(c *Column, b *budget.Budget) (v aggregate.Value, ok bool, err error) {
	if d.hash == nil && c.Path == nil {
		return v, false, nil
	}
	if err := b.Tick(); err != nil {
		return v, false, err
	}
	found, err := d.find(c.Identifier, c.Path)
	if err != nil || len(found) == 0 {
		return v, false, err
	}
	if !c.AllValues {
		found = found[:1]
	}
	for _, raw := range found {
		if err := b.Grow(len(raw)); err != nil {
			return v, false, err
		}
	}
	switch {
	case d.hash != nil:
		return HashValue(string(found[0]), c.Numeric), true, nil
	case !c.AllValues:
		return jsonValue(found[0]), true, nil
	}
	text := []byte{'['}
	for _, node := range found {
		text = append(document.AppendText(text, node), ',')
	}
	text[len(text)-1] = ']'
	return aggregate.StringValue(string(text)), true, nil
}

// fieldOverhead is the memory of a cell, besides its name and value.
const fieldOverhead = 96

// AppendAll appends all fields of a hash to row, or a JSON document under the name $.
func (d *Document) AppendAll(row aggregate.Row, def *schema.Definition, allValues bool, b *budget.Budget) (aggregate.Row, error) {
	if d.hash == nil {
		v, ok, err := d.Value(&Column{Path: rootPath, AllValues: allValues}, b)
		if ok {
			row = append(row, aggregate.Cell{Name: "$", Value: v})
		}
		return row, err
	}
	loaded := row
	for name, v := range d.hash.All() {
		if err := b.Grow(fieldOverhead + len(name) + len(v)); err != nil {
			return nil, err
		}
		if _, dup := loaded.Get(string(name)); dup {
			continue
		}
		f := def.Field(string(name))
		row = append(row, aggregate.Cell{Name: string(name), Value: HashValue(string(v), f != nil && f.Type == schema.Numeric)})
	}
	return row, nil
}

var rootPath, _ = document.ParsePath([]byte("$"))

// HashValue converts the text of a field. A number keeps its spelling.
func HashValue(text string, numeric bool) aggregate.Value {
	if numeric {
		if n, ok := parseNumber(text); ok {
			return aggregate.Value{Kind: aggregate.Number, Number: n, Text: text}
		}
	}
	return aggregate.StringValue(text)
}

// jsonValue converts a node as Redis does: strings lose their quotes, and booleans become 1 and 0.
func jsonValue(node []byte) aggregate.Value {
	switch kind := document.KindOf(node); {
	case kind == document.Null:
		return aggregate.Value{}
	case kind == document.True:
		return aggregate.NumberValue(1)
	case kind == document.False:
		return aggregate.NumberValue(0)
	case kind == document.String:
		return aggregate.StringValue(string(document.Text(node)))
	case document.IsNumeric(node):
		return aggregate.Value{Kind: aggregate.Number, Number: document.Float(node), Text: string(document.AppendText(nil, node))}
	}
	return aggregate.StringValue(string(document.AppendText(nil, node)))
}
