package rdb

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/larder-db/larder/engine/value"
)

// objectType is the type under which o is written.
func objectType(o Object) (byte, error) {
	switch o.Kind {
	case value.String:
		return typeString, nil
	case value.List:
		return typeList, nil
	case value.Set:
		if o.Timed != nil {
			return typeSetMembers, nil
		}
		return typeSet, nil
	case value.ZSet:
		return typeZSet, nil
	case value.Hash:
		if o.Timed != nil {
			return typeHashFields, nil
		}
		return typeHash, nil
	case value.Stream:
		return typeStream2, nil
	case value.JSON, value.Bloom, value.Counts, value.Top, value.Cuckoo, value.TDigest:
		return typeModule, nil
	}
	return 0, fmt.Errorf("%w: %s", ErrKind, o.Kind)
}

// AppendObject appends o to dst without its type: what Redis counts as an object's serialized length.
func AppendObject(dst []byte, o Object) ([]byte, error) {
	return appendObject(dst, o, func(dst []byte) ([]byte, error) { return dst, nil })
}

// appendObject is AppendObject in steps: after each element, spill may take what there is, and returns where it goes on.
func appendObject(dst []byte, o Object, spill func(dst []byte) ([]byte, error)) (_ []byte, err error) {
	if _, err := objectType(o); err != nil {
		return dst, err
	}
	if o.Kind == value.String {
		return appendString(dst, o.String), nil
	}
	if o.Kind == value.JSON {
		return appendDocument(dst, o.String), nil
	}
	if o.Kind == value.Bloom {
		return appendFilter(dst, sketchInMemory(o.String))
	}
	if o.Kind == value.Cuckoo {
		return appendCuckoo(dst, sketchInMemory(o.String))
	}
	if o.Kind == value.TDigest {
		return appendTDigest(dst, o.String)
	}
	if o.Kind == value.Top {
		return appendTop(dst, sketchInMemory(o.String))
	}
	if o.Kind == value.Counts {
		return appendCounts(dst, sketchInMemory(o.String))
	}
	if o.Kind == value.Stream {
		return appendStream(dst, o.Len, o.Stream, spill)
	}
	if o.Timed != nil {
		return appendFields(dst, o, spill)
	}
	dst = appendLength(dst, uint64(o.Len))
	switch o.Kind {
	case value.Hash:
		for f, v := range o.Fields {
			if dst, err = spill(appendString(appendString(dst, f), v)); err != nil {
				return dst, err
			}
		}
	case value.ZSet:
		for m, score := range o.Scores {
			dst = binary.LittleEndian.AppendUint64(appendString(dst, m), math.Float64bits(score))
			if dst, err = spill(dst); err != nil {
				return dst, err
			}
		}
	default:
		for e := range o.Elements {
			if dst, err = spill(appendString(dst, e)); err != nil {
				return dst, err
			}
		}
	}
	return dst, nil
}

// object reads one object of the given type.
func (r *reader) object(typ byte) (Object, error) {
	if typ == typeString {
		s, err := r.str()
		return Object{Kind: value.String, String: s}, err
	}
	if _, ok := streamForms[typ]; ok {
		return r.stream(typ)
	}
	if typ == typeModule {
		return r.module()
	}
	l, ok := layouts[typ]
	if !ok {
		return Object{}, fmt.Errorf("%w: object type %d", ErrFormat, typ)
	}
	again := *r
	n, err := l.check(r)
	if err != nil {
		return Object{}, err
	}
	o := Object{Kind: l.kind, Len: n}
	switch l.kind {
	case value.Hash:
		o.Fields = l.pairs(again)
		if typ >= typeHashFieldsOld {
			o.Timed = l.fields(again)
		}
	case value.ZSet:
		o.Scores = func(yield func(m []byte, score float64) bool) {
			for m, s := range l.pairs(again) {
				if score, _ := l.score(s); !yield(m, score) {
					return
				}
			}
		}
	default:
		if typ >= typeSetPacked {
			o.Timed = l.fields(again)
		}
		o.Elements = func(yield func(e []byte) bool) {
			for e := range l.pairs(again) {
				if !yield(e) {
					return
				}
			}
		}
	}
	return o, nil
}
