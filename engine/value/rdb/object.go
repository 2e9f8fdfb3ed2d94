package rdb

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/larder-db/larder/engine/value"
)

// objectType returns the RDB object type as which o is written.
func objectType(o Object) (byte, error) {
	switch o.Kind {
	case value.String:
		return typeString, nil
	case value.List:
		return typeList, nil
	case value.Set:
		if o.Timed != nil {
			return typeSetTTL, nil
		}
		return typeSet, nil
	case value.ZSet:
		return typeZSet, nil
	case value.Hash:
		if o.Timed != nil {
			return typeHashTTL, nil
		}
		return typeHash, nil
	case value.Stream:
		return typeStream2, nil
	}
	if o.Kind.IsModule() {
		return typeModule, nil
	}
	return 0, fmt.Errorf("%w: %s", ErrKind, o.Kind)
}

// AppendObject appends o to dst without its type byte. These are the bytes that Redis counts as an object's serialized length.
func AppendObject(dst []byte, o Object) ([]byte, error) {
	return appendObject(dst, o, func(dst []byte) ([]byte, error) { return dst, nil })
}

// appendObject is like AppendObject, but calls flush after each element. flush may consume the output so far, and returns the
// buffer to append to.
func appendObject(dst []byte, o Object, flush func(dst []byte) ([]byte, error)) (_ []byte, err error) {
	if _, err := objectType(o); err != nil {
		return dst, err
	}
	if o.Kind == value.String {
		return appendString(dst, o.String), nil
	}
	if o.Kind.IsModule() {
		return appendModuleValue(dst, o)
	}
	if o.Kind == value.Stream {
		return appendStream(dst, o.Len, o.Stream, flush)
	}
	if o.Timed != nil {
		return appendTimedCollection(dst, o, flush)
	}
	dst = appendLength(dst, uint64(o.Len))
	switch o.Kind {
	case value.Hash:
		for f, v := range o.Fields {
			if dst, err = flush(appendString(appendString(dst, f), v)); err != nil {
				return dst, err
			}
		}
	case value.ZSet:
		for m, score := range o.Scores {
			dst = binary.LittleEndian.AppendUint64(appendString(dst, m), math.Float64bits(score))
			if dst, err = flush(dst); err != nil {
				return dst, err
			}
		}
	default:
		for e := range o.Elements {
			if dst, err = flush(appendString(dst, e)); err != nil {
				return dst, err
			}
		}
	}
	return dst, nil
}

// readObject reads and validates one object of the given type. The iterators of a collection decode its elements again on demand.
func (r *reader) readObject(typ byte) (Object, error) {
	if typ == typeString {
		s, err := r.readString()
		return Object{Kind: value.String, String: s}, err
	}
	if _, ok := streamVersions[typ]; ok {
		return r.readStream(typ)
	}
	if typ == typeModule {
		return r.readModuleValue()
	}
	l, ok := layouts[typ]
	if !ok {
		return Object{}, fmt.Errorf("%w: object type %d", ErrFormat, typ)
	}
	start := *r
	n, err := l.validate(r)
	if err != nil {
		return Object{}, err
	}
	o := Object{Kind: l.kind, Len: n}
	switch l.kind {
	case value.Hash:
		o.Fields = l.pairs(start)
		if typ >= typeHashTTLRC {
			o.Timed = l.timedFields(start)
		}
	case value.ZSet:
		o.Scores = func(yield func(m []byte, score float64) bool) {
			for m, s := range l.pairs(start) {
				if score, _ := l.parseScore(s); !yield(m, score) {
					return
				}
			}
		}
	default:
		if typ >= typeSetListpackTTL {
			o.Timed = l.timedFields(start)
		}
		o.Elements = func(yield func(e []byte) bool) {
			for e := range l.pairs(start) {
				if !yield(e) {
					return
				}
			}
		}
	}
	return o, nil
}
