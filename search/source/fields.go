package source

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"unsafe"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/engine/value/document"
	"github.com/larder-db/larder/engine/value/geo"
	"github.com/larder-db/larder/search/schema"
)

// Fields holds the values that a schema selects from one document, not yet converted.
type Fields struct {
	// Expire and FieldExpire are the expiry times of the key and of its first hash field, or 0.
	Expire, FieldExpire int64
	// Err is the reason why not all values could be selected. With a SizeError, those of the other fields remain.
	Err error
	// Omitted has the numbers of the fields whose values are missing, because they are too large.
	Omitted []int

	json   bool
	values [][][]byte // by field number
}

// ErrUnreadable is the Fields.Err of a damaged key, which may or may not be a document.
var ErrUnreadable = errors.New("the document cannot be read from disk")

// Unreadable returns the Fields of a damaged key.
func Unreadable(def *schema.Definition) *Fields {
	return &Fields{Err: ErrUnreadable, json: def.JSON, values: make([][][]byte, len(def.Fields))}
}

// maxOverflows is how often the fields of a document may exceed a limit before its remaining fields are omitted without being read.
const maxOverflows = 4

// Fields selects the values of all fields of def.
func (d *Document) Fields(def *schema.Definition) *Fields {
	x := &Fields{Expire: d.expire, FieldExpire: d.fieldExpire, json: def.JSON, values: make([][][]byte, len(def.Fields))}
	if len(d.key) > MaxKeyBytes {
		x.Err = TooLarge("the name of the key has %d bytes, and the limit is %d", len(d.key), MaxKeyBytes)
	} else if d.pieces != nil {
		x.Err = errLargeJSON
	}
	defer func() { d.work, d.selected = document.Budget{}, 0 }()
	size, overflows := 0, 0
	for i, f := range def.Fields {
		readsKeys := f.Type == schema.Numeric || f.Type == schema.Vector // a query does, for the candidates of such a condition
		if readsKeys && len(d.key) > MaxKeyBytes || overflows == maxOverflows {
			x.Omit(i)
			continue
		}
		values, err := d.find(f.Identifier, f.Path)
		if err != nil && !IsTooLarge(err) {
			clear(x.values)
			x.Err = err
			return x
		}
		x.values[i] = values
		size += totalBytes(values)
		switch {
		case err != nil:
			x.Omit(i)
		case size > MaxIndexedBytes:
			x.OmitLargest(MaxIndexedBytes)
			size, err = x.Bytes(), TooLarge("the indexed values are larger than %d MB", MaxIndexedBytes>>20)
		default:
			continue
		}
		x.Err = cmp.Or(x.Err, err)
		overflows++
	}
	return x
}

// Omit discards the values of the field with the given number.
func (x *Fields) Omit(field int) {
	x.values[field] = nil
	x.Omitted = append(x.Omitted, field)
}

// OmitLargest omits the largest fields, until the others have at most maxBytes.
func (x *Fields) OmitLargest(maxBytes int) {
	type sized struct{ field, bytes int }
	fields := make([]sized, len(x.values))
	for i, values := range x.values {
		fields[i] = sized{i, totalBytes(values)}
	}
	slices.SortStableFunc(fields, func(a, b sized) int { return cmp.Compare(a.bytes, b.bytes) })
	total := 0
	for _, f := range fields {
		total += f.bytes
		if total > maxBytes {
			x.Omit(f.field)
		}
	}
}

// Bytes returns the size of the values.
func (x *Fields) Bytes() (n int) {
	for _, values := range x.values {
		n += totalBytes(values)
	}
	return n
}

func totalBytes(values [][]byte) (n int) {
	for _, v := range values {
		n += len(v)
	}
	return n
}

// MoveTo copies the values to the end of buf, so that x outlives its Document. It returns the extended buffer.
func (x *Fields) MoveTo(buf []byte) []byte {
	for _, values := range x.values {
		for i, v := range values {
			buf = append(buf, v...)
			values[i] = buf[len(buf)-len(v):]
		}
	}
	return buf
}

// Fingerprint identifies the values of a document's vector fields, and those of its other fields.
type Fingerprint struct{ Vectors, Others uint64 }

// Fingerprint returns the fingerprint of the values. It does not cover expiry times.
func (x *Fields) Fingerprint(def *schema.Definition) (p Fingerprint) {
	for i, f := range def.Fields {
		sum := &p.Others
		if f.Type == schema.Vector {
			sum = &p.Vectors
		}
		for _, v := range x.values[i] {
			*sum = xxh3.HashSeed(v, *sum+uint64(i)+1)
		}
	}
	return p
}

// Has reports whether the document has a value for f. A JSON null is no value.
func (x *Fields) Has(f *schema.Field) bool {
	for _, v := range x.values[f.Number] {
		if !x.json || document.KindOf(v) != document.Null {
			return true
		}
	}
	return false
}

// Plain returns the value of f as a query returns it, if that is a single string or number of at most maxBytes.
func (x *Fields) Plain(f *schema.Field, maxBytes int) (text string, ok bool) {
	const maxHeaderBytes = 32 // of a JSON node
	values := x.values[f.Number]
	switch {
	case len(values) != 1 || len(values[0]) > maxBytes+maxHeaderBytes:
		return "", false
	case !x.json:
		return string(values[0]), len(values[0]) <= maxBytes
	case document.KindOf(values[0]) == document.String, document.IsNumeric(values[0]):
		text = jsonValue(values[0]).Text
		return text, len(text) <= maxBytes
	}
	return "", false
}

// scalars returns the JSON values of f, with arrays replaced by their elements, and without nulls.
func (x *Fields) scalars(f *schema.Field) (nodes [][]byte) {
	add := func(_, node []byte) {
		if document.KindOf(node) != document.Null {
			nodes = append(nodes, node)
		}
	}
	for _, v := range x.values[f.Number] {
		if document.KindOf(v) == document.Array {
			document.Each(v, add)
		} else {
			add(nil, v)
		}
	}
	return nodes
}

func typeError(f *schema.Field, node []byte) error {
	return fmt.Errorf("field %s cannot index a JSON %v", f.Name, document.KindOf(node))
}

// Strings returns the values of a text, tag or geo field. They share memory with x, so the caller must copy those that
// it keeps.
func (x *Fields) Strings(f *schema.Field) (list []string, err error) {
	if !x.json {
		for _, v := range x.values[f.Number] {
			list = append(list, unsafe.String(unsafe.SliceData(v), len(v)))
		}
		return list, nil
	}
	for _, node := range x.scalars(f) {
		switch kind := document.KindOf(node); {
		case kind == document.String:
			list = append(list, string(document.Text(node)))
		case f.Type == schema.Tag && (kind == document.True || kind == document.False):
			list = append(list, strconv.FormatBool(kind == document.True))
		default:
			return nil, typeError(f, node)
		}
	}
	return list, nil
}

func parseNumber(text string) (float64, bool) {
	n, err := strconv.ParseFloat(text, 64)
	return n, err == nil && !math.IsNaN(n)
}

// Numbers returns the values of a numeric field.
func (x *Fields) Numbers(f *schema.Field) (list []float64, err error) {
	if !x.json {
		for _, v := range x.values[f.Number] {
			n, ok := parseNumber(string(v))
			if !ok {
				return nil, fmt.Errorf("field %s has the invalid numeric value %.40q", f.Name, v)
			}
			list = append(list, n)
		}
		return list, nil
	}
	for _, node := range x.scalars(f) {
		if !document.IsNumeric(node) {
			return nil, typeError(f, node)
		}
		list = append(list, document.Float(node))
	}
	return list, nil
}

// Points returns the values of a geo field, which are written "longitude,latitude".
func (x *Fields) Points(f *schema.Field) (list []geo.Point, err error) {
	texts, err := x.Strings(f)
	for _, text := range texts {
		parts := strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' })
		var p geo.Point
		okLon, okLat := false, false
		if len(parts) == 2 {
			p.Longitude, okLon = parseNumber(parts[0])
			p.Latitude, okLat = parseNumber(parts[1])
		}
		if !okLon || !okLat || math.Abs(p.Longitude) > 180 || math.Abs(p.Latitude) > 90 {
			return nil, fmt.Errorf("field %s has the invalid location %.40q: expected longitude,latitude", f.Name, text)
		}
		list = append(list, p)
	}
	return list, err
}

// MaxVectors is the number of vectors that a field of one document can have.
const MaxVectors = 256

// EachVector calls visit with each vector of a field. The vectors are decoded into *buf, which visit may replace.
func (x *Fields) EachVector(f *schema.Field, buf *[]float32, visit func(v []float32)) (err error) {
	encoded := x.values[f.Number]
	if x.json {
		encoded = x.arrays(f)
	}
	if len(encoded) > MaxVectors {
		return TooLarge("field %s has more than %d vectors", f.Name, MaxVectors)
	}
	for _, value := range encoded {
		if x.json {
			*buf, err = decodeArray(f, value, *buf)
		} else {
			*buf, err = f.Vector.Decode((*buf)[:0], value)
		}
		if err != nil {
			return fmt.Errorf("field %s: %w", f.Name, err)
		}
		visit(*buf)
	}
	return nil
}

// arrays returns the JSON values of a vector field, with arrays of arrays replaced by their elements, and without nulls.
func (x *Fields) arrays(f *schema.Field) (nodes [][]byte) {
	for _, v := range x.values[f.Number] {
		before := len(nodes)
		if document.KindOf(v) == document.Array {
			document.Each(v, func(_, element []byte) {
				if document.KindOf(element) == document.Array && len(nodes) <= MaxVectors {
					nodes = append(nodes, element)
				}
			})
		}
		if len(nodes) == before && document.KindOf(v) != document.Null {
			nodes = append(nodes, v)
		}
	}
	return nodes
}

// Distance returns the distance to the nearest vector of a field. ok is false if the field has none, or an invalid one.
func (x *Fields) Distance(f *schema.Field, to []float32, buf *[]float32) (distance float64, ok bool) {
	err := x.EachVector(f, buf, func(v []float32) {
		if d := f.Vector.Distance(to, v); !ok || d < distance {
			distance, ok = d, true
		}
	})
	return distance, ok && err == nil
}

// decodeArray converts a JSON array of numbers to a vector.
func decodeArray(f *schema.Field, node []byte, dst []float32) (v []float32, err error) {
	if document.KindOf(node) != document.Array || document.Len(node) != f.Vector.Dim {
		return nil, fmt.Errorf("expected an array of %d numbers", f.Vector.Dim)
	}
	v = dst[:0]
	document.Each(node, func(_, element []byte) {
		if !document.IsNumeric(element) || math.Abs(document.Float(element)) > math.MaxFloat32 {
			err = errors.New("an element of the vector is not a number in the range of FLOAT32")
			return
		}
		v = append(v, float32(document.Float(element)))
	})
	return v, err
}
