package index

import (
	"bytes"
	"encoding/binary"
	"strings"

	"github.com/larder-db/larder/internal/varint"
	"github.com/larder-db/larder/search/aggregate"
	"github.com/larder-db/larder/search/schema"
	"github.com/larder-db/larder/search/source"
	"github.com/larder-db/larder/search/text"
)

// maxCellBytes is the number of bytes of a value that a Record holds. Sorting ignores the rest.
const maxCellBytes = 256

// Record describes an indexed document. It has the short values of some fields, so that sorting, and many replies, need
// not read the document.
type Record struct {
	Key         []byte
	Fingerprint source.Fingerprint
	// cells has for each value: twice the field's number, plus 1 if the text is the whole value; then the text.
	cells []byte
}

// HasCells reports whether records hold the values of f.
func HasCells(f *schema.Field) bool {
	return f.Type == schema.Numeric || f.Type == schema.Tag || f.Type == schema.Text && f.Sortable
}

// appendCell appends the value of a field. first is its first string or number, by which the document is sorted.
func appendCell(cells []byte, x *source.Fields, f *schema.Field, first string) []byte {
	tag := 2 * uint64(f.Number)
	if plain, ok := x.Plain(f, maxCellBytes); ok {
		tag, first = tag+1, plain
	}
	return varint.AppendBytes(binary.AppendUvarint(cells, tag), first[:min(len(first), maxCellBytes)])
}

func (r *Record) append(b []byte) []byte {
	return append(varint.AppendBytes(varint.Append(b, r.Fingerprint.Vectors, r.Fingerprint.Others), r.Key), r.cells...)
}

// decodeRecord returns a record that aliases value.
func decodeRecord(value []byte) (r Record, err error) {
	d := varint.Decoder{Rest: value}
	r.Fingerprint.Vectors, r.Fingerprint.Others, r.Key = d.Uvarint(), d.Uvarint(), d.Bytes()
	r.cells = d.Rest
	return r, decodeError(&d)
}

// Clone returns a copy that does not alias the database's memory.
func (r Record) Clone() Record {
	r.Key, r.cells = bytes.Clone(r.Key), bytes.Clone(r.cells)
	return r
}

// Bytes returns the size of the record's key and values.
func (r *Record) Bytes() int { return len(r.Key) + len(r.cells) }

// cell returns the cell of f, or nil.
func (r *Record) cell(f *schema.Field) (value []byte, whole bool) {
	for d := (varint.Decoder{Rest: r.cells}); d.More(); {
		if tag, value := d.Uvarint(), d.Bytes(); tag/2 == uint64(f.Number) {
			return value, tag%2 == 1
		}
	}
	return nil, false
}

// Value returns the value of f as a query returns it. If ok is false, the document has to be read instead.
func (r *Record) Value(f *schema.Field) (v aggregate.Value, ok bool) {
	value, whole := r.cell(f)
	if !whole {
		return v, false
	}
	return source.HashValue(string(value), f.Type == schema.Numeric), true
}

// SortKey returns the value by which the document is sorted, which is null if it lacks the field. HasCells(f) must hold.
func (r *Record) SortKey(f *schema.Field) aggregate.Value {
	value, _ := r.cell(f)
	if value == nil {
		return aggregate.Value{}
	}
	return sortKey(f, string(value))
}

// SortKey is Record.SortKey for a document that has been read, and for any text, tag or numeric field.
func SortKey(x *source.Fields, f *schema.Field) aggregate.Value {
	if f.Type == schema.Numeric {
		if numbers, _ := x.Numbers(f); len(numbers) > 0 {
			return aggregate.NumberValue(numbers[0])
		}
	} else if values, _ := x.Strings(f); len(values) > 0 {
		return sortKey(f, strings.Clone(values[0][:min(len(values[0]), maxCellBytes)]))
	}
	return aggregate.Value{}
}

func sortKey(f *schema.Field, value string) aggregate.Value {
	switch {
	case f.Type == schema.Numeric:
		return aggregate.NumberValue(source.HashValue(value, true).Number)
	case f.Unnormalized || f.CaseSensitive:
		return aggregate.StringValue(string([]byte(value))) // a copy, which does not keep a long value alive
	}
	return aggregate.StringValue(string([]byte(text.Fold(value))))
}

// entry is the value under a document's key. It has all that is needed to update or remove the document.
type entry struct {
	id                  uint32
	fingerprint         source.Fingerprint
	expire, fieldExpire int64
	length              uint64
	lists               []byte // the lists that have a posting of the document, each prefixed with its length
}

func (e *entry) append(b []byte) []byte {
	b = varint.Append(b, uint64(e.id), e.fingerprint.Vectors, e.fingerprint.Others, uint64(e.expire), uint64(e.fieldExpire), e.length)
	return append(b, e.lists...)
}

func decodeEntry(value []byte) (*entry, error) {
	e := &entry{}
	lists, err := e.decodeHead(value)
	e.lists = bytes.Clone(lists)
	return e, err
}

// decodeHead decodes all but the lists, which it returns.
func (e *entry) decodeHead(value []byte) (lists []byte, err error) {
	d := varint.Decoder{Rest: value}
	e.id, e.fingerprint.Vectors, e.fingerprint.Others = uint32(d.Uvarint()), d.Uvarint(), d.Uvarint()
	e.expire, e.fieldExpire, e.length = int64(d.Uvarint()), int64(d.Uvarint()), d.Uvarint()
	return d.Rest, decodeError(&d)
}
