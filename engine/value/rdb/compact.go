package rdb

import (
	"fmt"
	"strconv"
)

// Compact hashes of Redis 8.10 and later, as HIMPORT makes them, keep the names of their fields apart from the values, in a template:
//
//	opcode 242   a template of a file: its number, a count, and so many names
//	29           names, and a listpack: a number without meaning here, and the values
//	30           a listpack: the number of a template, and the values
//	31           names, and a string for each value
//	32           the number of a template, and a string for each value
//
//	names        0 and a listpack of them; or 1, a count, and so many strings
//
// They are read as hashes of type 4, so that nothing beyond this file depends on a template.
const (
	namesPacked = 0
	namesPlain  = 1
)

// template is the names of a hash's fields, each after its length.
type template struct {
	names []byte
	count uint64
}

// compactHash is what is left to read of a compact hash.
type compactHash struct {
	template
	values sequence
}

// windowStrings is a counted sequence of strings in a window. A string is valid until the next one.
type windowStrings struct {
	w    *window
	left uint64
	last []byte
}

func (s *windowStrings) next() (_ []byte, more bool, err error) {
	if s.left == 0 {
		return nil, false, nil
	}
	s.left--
	s.last, err = s.w.str(s.last[:0])
	return s.last, true, err
}

func (w *window) countedStrings() (sequence, error) {
	n, err := w.number()
	return &windowStrings{w: w, left: n}, err
}

func (w *window) listpack() (sequence, error) {
	packed, err := w.str(nil)
	if err != nil {
		return nil, err
	}
	return newListpack(packed)
}

// readTemplate reads names that take up at most so many bytes.
func readTemplate(names sequence, most int) (t template, err error) {
	for {
		name, more, err := names.next()
		switch {
		case err != nil:
			return t, err
		case !more && t.count == 0:
			return t, damaged("a hash's template has no fields")
		case !more:
			return t, nil
		case len(t.names)+len(name) >= most:
			return t, damaged("the templates of hashes are too large")
		}
		t.names, t.count = appendPlain(t.names, name), t.count+1
	}
}

// appendPlain appends a string without trying to compress it.
func appendPlain(dst, s []byte) []byte { return append(appendLength(dst, uint64(len(s))), s...) }

// templateOverhead is what a template takes up in memory besides its names, bytes.
const templateOverhead = 64

// template reads a template that later keys refer to.
func (f *File) template() error {
	number, err := f.w.number()
	if err != nil {
		return err
	}
	if _, twice := f.templates[number]; twice {
		return fmt.Errorf("%w: two templates of hashes have the number %d", ErrFormat, number)
	}
	names, err := f.w.countedStrings()
	if err != nil {
		return err
	}
	t, err := readTemplate(names, f.templateRoom)
	if err != nil {
		return err
	}
	if f.templates == nil {
		f.templates = map[uint64]template{}
	}
	f.templates[number] = t
	f.templateRoom -= len(t.names) + templateOverhead
	return nil
}

func isCompact(typ byte) bool { return typ >= typeCompactPacked && typ <= typeCompactPlainRef }

// openCompact reads a compact hash up to its first value.
func openCompact(w *window, typ byte, templates map[uint64]template) (h compactHash, err error) {
	var number uint64
	switch typ {
	case typeCompactPacked, typeCompactPlain:
		h.template, err = ownTemplate(w)
	case typeCompactPlainRef:
		number, err = w.number()
	}
	if err == nil && (typ == typeCompactPacked || typ == typeCompactPackedRef) {
		h.values, number, err = packedValues(w)
	}
	if err != nil {
		return h, err
	}
	if h.count == 0 {
		if h.template = templates[number]; h.count == 0 {
			return h, fmt.Errorf("%w: no template of hashes has the number %d", ErrFormat, number)
		}
	}
	if h.values == nil {
		h.values = &windowStrings{w: w, left: h.count}
	}
	return h, nil
}

// ownTemplate reads the names that a hash has with it.
func ownTemplate(w *window) (template, error) {
	form, err := w.number()
	var names sequence
	switch {
	case err != nil:
	case form == namesPacked:
		names, err = w.listpack()
	case form == namesPlain:
		names, err = w.countedStrings()
	default:
		err = damaged("unknown form of a hash's template")
	}
	if err != nil {
		return template{}, err
	}
	return readTemplate(names, MaxString)
}

// packedValues opens a listpack of values, and takes the number of their template from its front.
func packedValues(w *window) (values sequence, number uint64, err error) {
	if values, err = w.listpack(); err != nil {
		return nil, 0, err
	}
	digits, _, err := values.next()
	if err != nil {
		return nil, 0, err
	}
	if number, err = strconv.ParseUint(string(digits), 10, 64); err != nil {
		return nil, 0, damaged("a compact hash without the number of its template")
	}
	return values, number, nil
}

// appendPairs appends fields and values as type 4 has them, until dst has enough bytes or none are left, and returns how many pairs these are.
func (h *compactHash) appendPairs(dst []byte, enough int) (_ []byte, n uint64, err error) {
	names := reader{b: h.names}
	for ; h.count > 0 && len(dst) < enough; h.count-- {
		name, err := names.str()
		if err != nil {
			return dst, n, err
		}
		val, more, err := h.values.next()
		if err != nil {
			return dst, n, err
		}
		if !more {
			return dst, n, damaged("a compact hash has fewer values than fields")
		}
		dst, n = appendPlain(appendPlain(dst, name), val), n+1
	}
	if h.names = names.b; h.count > 0 {
		return dst, n, nil
	}
	_, more, err := h.values.next()
	if err == nil && more {
		err = damaged("a compact hash has more values than fields")
	}
	return dst, n, err
}

// compactPart makes the next part of a compact hash.
func (f *File) compactPart() (err error) {
	p := Part{typ: typeHash}
	f.converted, p.count, err = f.compact.appendPairs(f.converted[:0], partBytes)
	p.body = f.converted
	f.item.Part, f.item.More, f.item.left = p, f.compact.count > 0, f.compact.count
	return err
}

// appendCompact appends a payload's compact hash as an object of type 4, with its type.
func appendCompact(dst []byte, w *window, typ byte) ([]byte, error) {
	h, err := openCompact(w, typ, nil)
	if err != nil {
		return dst, err
	}
	dst, _, err = h.appendPairs(appendLength(append(dst, typeHash), h.count), maxUnpacked)
	if err == nil && h.count > 0 {
		err = fmt.Errorf("%w: it unpacks to more than %d bytes", ErrFormat, maxUnpacked)
	}
	return dst, err
}
