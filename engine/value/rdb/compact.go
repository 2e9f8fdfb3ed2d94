package rdb

import (
	"fmt"
	"strconv"
)

// The compact hashes of Redis 8.10 and later, which HIMPORT creates, store their field names separately from the values, in a
// template:
//
//	opcode 242   a template that the keys of a file share: its number, a count, and that many names
//	type 29      names, and a listpack of an ignored number and the values
//	type 30      a listpack of the template's number and the values
//	type 31      names, and a string for each value
//	type 32      the template's number, and a string for each value
//
//	names        0 and a listpack of the names; or 1, a count, and that many strings
//
// They are converted to plain hashes (type 4) when they are read, so that no other code depends on templates.
const (
	namesPacked = 0
	namesPlain  = 1
)

// template holds the field names of a compact hash, as consecutive uncompressed RDB strings.
type template struct {
	names []byte
	count uint64
}

// compactHash holds the fields and values of a compact hash that have not been read yet.
type compactHash struct {
	template
	values sequence
}

// windowStrings is a sequence of a known number of strings, read from a window. Each string is valid until the next is read.
type windowStrings struct {
	w         *window
	remaining uint64
	last      []byte
}

func (s *windowStrings) next() (_ []byte, more bool, err error) {
	if s.remaining == 0 {
		return nil, false, nil
	}
	s.remaining--
	s.last, err = s.w.readStringInto(s.last[:0])
	return s.last, true, err
}

// openCountedStrings reads a count, and returns the sequence of that many strings.
func (w *window) openCountedStrings() (sequence, error) {
	n, err := w.readNumber()
	return &windowStrings{w: w, remaining: n}, err
}

// readListpack reads a string that holds a listpack, and returns the sequence of its entries.
func (w *window) readListpack() (sequence, error) {
	packed, err := w.readStringInto(nil)
	if err != nil {
		return nil, err
	}
	return newListpack(packed)
}

// readTemplate builds a template from names. It fails if there are none, or if they exceed limit bytes.
func readTemplate(names sequence, limit int) (t template, err error) {
	for {
		name, more, err := names.next()
		switch {
		case err != nil:
			return t, err
		case !more && t.count == 0:
			return t, formatError("a hash template has no fields")
		case !more:
			return t, nil
		case len(t.names)+len(name) >= limit:
			return t, formatError("the hash templates are too large")
		}
		t.names, t.count = appendUncompressed(t.names, name), t.count+1
	}
}

// appendUncompressed appends s as an RDB string in the plain form: its length and its bytes.
func appendUncompressed(dst, s []byte) []byte { return append(appendLength(dst, uint64(len(s))), s...) }

// templateOverhead is the memory of a template in addition to its names, in bytes.
const templateOverhead = 64

// readTemplateRecord reads a shared template, and saves it for the keys that follow.
func (f *File) readTemplateRecord() error {
	number, err := f.w.readNumber()
	if err != nil {
		return err
	}
	if _, exists := f.templates[number]; exists {
		return fmt.Errorf("%w: hash template %d is defined twice", ErrFormat, number)
	}
	names, err := f.w.openCountedStrings()
	if err != nil {
		return err
	}
	t, err := readTemplate(names, f.templateBudget)
	if err != nil {
		return err
	}
	if f.templates == nil {
		f.templates = map[uint64]template{}
	}
	f.templates[number] = t
	f.templateBudget -= len(t.names) + templateOverhead
	return nil
}

func isCompact(typ byte) bool { return typ >= typeCompactPacked && typ <= typeCompactPlainRef }

// openCompact reads a compact hash up to its first value. templates holds the file's shared templates, and is nil for a payload.
func openCompact(w *window, typ byte, templates map[uint64]template) (h compactHash, err error) {
	var number uint64
	switch typ {
	case typeCompactPacked, typeCompactPlain:
		h.template, err = readInlineTemplate(w)
	case typeCompactPlainRef:
		number, err = w.readNumber()
	}
	if err == nil && (typ == typeCompactPacked || typ == typeCompactPackedRef) {
		h.values, number, err = openPackedValues(w)
	}
	if err != nil {
		return h, err
	}
	if h.count == 0 {
		if h.template = templates[number]; h.count == 0 {
			return h, fmt.Errorf("%w: hash template %d is not defined", ErrFormat, number)
		}
	}
	if h.values == nil {
		h.values = &windowStrings{w: w, remaining: h.count}
	}
	return h, nil
}

// readInlineTemplate reads the field names of a compact hash that does not use a shared template.
func readInlineTemplate(w *window) (template, error) {
	form, err := w.readNumber()
	var names sequence
	switch {
	case err != nil:
	case form == namesPacked:
		names, err = w.readListpack()
	case form == namesPlain:
		names, err = w.openCountedStrings()
	default:
		err = formatError("unknown encoding of a hash template")
	}
	if err != nil {
		return template{}, err
	}
	return readTemplate(names, MaxString)
}

// openPackedValues opens the listpack of a compact hash. It returns the sequence of values, and the template number that precedes
// them.
func openPackedValues(w *window) (values sequence, number uint64, err error) {
	if values, err = w.readListpack(); err != nil {
		return nil, 0, err
	}
	digits, _, err := values.next()
	if err != nil {
		return nil, 0, err
	}
	if number, err = strconv.ParseUint(string(digits), 10, 64); err != nil {
		return nil, 0, formatError("a compact hash has no template number")
	}
	return values, number, nil
}

// appendPairs appends fields and values in the encoding of type 4, until dst has at least targetSize bytes or the hash is
// exhausted. It returns the number of pairs appended.
func (h *compactHash) appendPairs(dst []byte, targetSize int) (_ []byte, n uint64, err error) {
	names := reader{b: h.names}
	for ; h.count > 0 && len(dst) < targetSize; h.count-- {
		name, err := names.readString()
		if err != nil {
			return dst, n, err
		}
		val, more, err := h.values.next()
		if err != nil {
			return dst, n, err
		}
		if !more {
			return dst, n, formatError("a compact hash has fewer values than fields")
		}
		dst, n = appendUncompressed(appendUncompressed(dst, name), val), n+1
	}
	if h.names = names.b; h.count > 0 {
		return dst, n, nil
	}
	_, more, err := h.values.next()
	if err == nil && more {
		err = formatError("a compact hash has more values than fields")
	}
	return dst, n, err
}

// readCompactPart makes the next pairs of the current compact hash the current item's Part.
func (f *File) readCompactPart() (err error) {
	p := Part{typ: typeHash}
	f.converted, p.count, err = f.compact.appendPairs(f.converted[:0], partBytes)
	p.body = f.converted
	f.item.Part, f.item.More, f.item.remaining = p, f.compact.count > 0, f.compact.count
	return err
}

// appendCompact reads the compact hash of a payload, and appends it as an object of type 4, including the type byte.
func appendCompact(dst []byte, w *window, typ byte) ([]byte, error) {
	h, err := openCompact(w, typ, nil)
	if err != nil {
		return dst, err
	}
	dst, _, err = h.appendPairs(appendLength(append(dst, typeHash), h.count), maxExpandedBytes)
	if err == nil && h.count > 0 {
		err = fmt.Errorf("%w: the value expands to more than %d bytes", ErrFormat, maxExpandedBytes)
	}
	return dst, err
}
