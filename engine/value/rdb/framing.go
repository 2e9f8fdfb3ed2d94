package rdb

import (
	"errors"
	"fmt"
)

// framing describes how to find the end of an object in a file without decoding it. If neither function is set, the object is a
// single string.
type framing struct {
	// skipElement is set for a type that consists of a count and elements, and can therefore be split into parts. It skips one
	// element.
	skipElement func(w *window) error
	// unsupportedName is set for a type that cannot be decoded, and names it in messages. skipValue skips a whole object, including
	// its count if it has one. It is set for unsupported types, and for others that cannot be split.
	unsupportedName string
	skipValue       func(w *window) error
}

// The object types of module values, by their numbers in RDB files.
const (
	typeModuleOld = 6
	typeModule    = 7
)

var framings = map[byte]framing{
	typeString:        {},
	typeList:          {skipElement: (*window).skipString},
	typeSet:           {skipElement: (*window).skipString},
	typeHash:          {skipElement: skipStrings(2)},
	typeZSet:          {skipElement: skipScoredMember},
	typeZSetText:      {skipElement: skipTextScoredMember},
	typeHashZipmap:    {},
	typeListZiplist:   {},
	typeIntset:        {},
	typeZSetZiplist:   {},
	typeHashZiplist:   {},
	typeListZiplists:  {skipElement: (*window).skipString},
	typeHashListpack:  {},
	typeZSetListpack:  {},
	typeListListpacks: {skipElement: skipQuicklistNode},
	typeSetListpack:   {},
	typeStream:        {skipValue: skipStream(1)},
	typeStream2:       {skipValue: skipStream(2)},
	typeStream3:       {skipValue: skipStream(3)},
	typeStream4:       {skipValue: skipStream(4)},
	typeStream5:       {skipValue: skipStream(5)},

	typeModule:            {unsupportedName: "value of module", skipValue: skipModuleFields}, // the caller has already read the module ID
	typeArray:             {unsupportedName: "array", skipValue: skipArray},
	typeRateLimit:         {unsupportedName: "rate limit", skipValue: skipNumbers(1)},
	typeHashTTLRC:         {skipValue: skipHashTTL(0)},
	typeHashListpackTTLRC: {skipValue: (*window).skipString},
	typeHashTTL:           {skipValue: skipHashTTL(8)},
	typeHashListpackTTL:   {skipValue: skipAll(skipBytes(8), (*window).skipString)},
	typeValkeyHashTTL:     {skipValue: skipCounted(skipAll(skipStrings(2), skipBytes(8)))},
	typeSetListpackTTL:    {skipValue: skipAll(skipBytes(8), (*window).skipString)},
	typeSetTTL:            {skipValue: skipAll(skipBytes(8), skipCounted(skipAll(skipNumbers(1), (*window).skipString)))},
}

// skipKeyMetadata skips the metadata that modules have attached to a key.
func skipKeyMetadata(w *window) error { return skipCounted(skipAll(skipBytes(4), skipModuleFields))(w) }

// skipAll returns a function that runs steps in order, until one fails.
func skipAll(steps ...func(w *window) error) func(w *window) error {
	return func(w *window) error {
		for _, step := range steps {
			if err := step(w); err != nil {
				return err
			}
		}
		return nil
	}
}

// skipBytes returns a function that skips n bytes.
func skipBytes(n uint64) func(w *window) error {
	return func(w *window) error { return w.skip(n) }
}

// skipStrings returns a function that skips n strings.
func skipStrings(n int) func(w *window) error {
	return func(w *window) error {
		for range n {
			if err := w.skipString(); err != nil {
				return err
			}
		}
		return nil
	}
}

// skipNumbers returns a function that skips n integers that are encoded as lengths.
func skipNumbers(n int) func(w *window) error {
	return func(w *window) error {
		for range n {
			if _, err := w.readNumber(); err != nil {
				return err
			}
		}
		return nil
	}
}

// skipCounted returns a function that reads a count, and calls element that many times.
func skipCounted(element func(w *window) error) func(w *window) error {
	return func(w *window) error {
		n, err := w.readNumber()
		for ; n > 0 && err == nil; n-- {
			err = element(w)
		}
		return err
	}
}

func skipScoredMember(w *window) error {
	if err := w.skipString(); err != nil {
		return err
	}
	return w.skip(8)
}

func skipTextScoredMember(w *window) error {
	if err := w.skipString(); err != nil {
		return err
	}
	n, err := w.take(1)
	if err != nil || n[0] >= lengthNaN {
		return err
	}
	return w.skip(uint64(n[0]))
}

func skipQuicklistNode(w *window) error {
	if _, err := w.readNumber(); err != nil {
		return err
	}
	return w.skipString()
}

// skipArray skips a value of Redis's array type: a count, a flag followed by the next insertion index if it is set, and the
// elements, each preceded by its index and a tag.
func skipArray(w *window) error {
	const tagInteger, tagFloat = 1, 2
	n, err := w.readNumber()
	if err == nil {
		err = skipCounted(skipNumbers(1))(w)
	}
	for ; n > 0 && err == nil; n-- {
		var tag uint64
		if _, err = w.readNumber(); err == nil {
			tag, err = w.readNumber()
		}
		switch {
		case err != nil:
		case tag == tagInteger || tag == tagFloat:
			err = w.skip(8)
		default:
			err = w.skipString()
		}
	}
	return err
}

// skipHashTTL returns a function that skips a hash with deadlines: the earliest deadline, of deadlineBytes bytes, and the fields,
// each preceded by its deadline.
func skipHashTTL(deadlineBytes uint64) func(w *window) error {
	return skipAll(skipBytes(deadlineBytes), skipCounted(skipAll(skipNumbers(1), skipStrings(2))))
}

// skipStream returns a function that skips a stream in the given version of the layout: its nodes, metadata and consumer groups.
func skipStream(version int) func(w *window) error {
	metadata, group, consumer := 3, 2, uint64(8)
	if version >= 2 {
		metadata, group = 3+2+2+1, 3
	}
	if version >= 3 {
		consumer = 16
	}
	pending := skipCounted(func(w *window) error {
		if err := w.skip(16 + 8); err != nil {
			return err
		}
		return skipNumbers(1)(w)
	})
	consumers := skipCounted(skipAll((*window).skipString, skipBytes(consumer), skipCounted(skipBytes(16))))
	released, producers := skipNumbers(0), skipNumbers(0)
	if version >= 4 {
		producers = skipAll(skipNumbers(2), skipCounted(skipAll((*window).skipString, skipCounted(skipAll((*window).skipString, skipNumbers(2))))), skipNumbers(2))
	}
	if version >= 5 {
		released = skipCounted(skipBytes(16))
	}
	return skipAll(
		skipCounted(skipStrings(2)),
		skipNumbers(metadata),
		skipCounted(skipAll((*window).skipString, skipNumbers(group), pending, consumers, released)),
		producers,
	)
}

// The tags that precede the fields of a module's data.
const (
	moduleEnd      = 0
	moduleSigned   = 1
	moduleUnsigned = 2
	moduleFloat    = 3
	moduleDouble   = 4
	moduleString   = 5
)

// skipModuleFields skips the tagged fields that follow a module ID, including the end tag.
func skipModuleFields(w *window) error {
	for {
		tag, err := w.readNumber()
		if err != nil {
			return err
		}
		switch tag {
		case moduleEnd:
			return nil
		case moduleSigned, moduleUnsigned:
			_, err = w.readNumber()
		case moduleFloat:
			err = w.skip(4)
		case moduleDouble:
			err = w.skip(8)
		case moduleString:
			err = w.skipString()
		default:
			err = fmt.Errorf("%w: unknown field tag in a module value", ErrFormat)
		}
		if err != nil {
			return err
		}
	}
}

const moduleNameAlphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"

// moduleName returns the type name in a module ID. An ID consists of nine characters of six bits each, above a ten-bit version.
func moduleName(id uint64) string {
	var name [9]byte
	for i := range name {
		name[i] = moduleNameAlphabet[id>>(64-6*(i+1))&63]
	}
	return string(name[:])
}

// Part is an encoded value from a file. For a large collection it holds only some of the elements, in the same encoding as the
// whole.
type Part struct {
	typ      byte
	moduleID uint64 // for a module value
	count    uint64 // number of elements or quicklist nodes, if the type has a count
	body     []byte // the encoded object, without its module ID or count
}

// hasCount reports whether the type begins with a count that is kept in p.count instead of p.body.
func (p Part) hasCount() bool { return framings[p.typ].skipElement != nil }

// IsString reports whether the value is a string.
func (p Part) IsString() bool { return p.typ == typeString }

// IsEmpty reports whether the value is a collection without elements. A file may contain one if its server left it behind by
// mistake.
func (p Part) IsEmpty() bool {
	const shortest = 2 * ziplistHeader // bounds the size of an empty packed collection, including its length
	if framings[p.typ].skipValue != nil || p.hasCount() && p.count > 1 || !p.hasCount() && (p.IsString() || len(p.body) > shortest) {
		return false
	}
	_, err := p.Object()
	return errors.Is(err, ErrEmpty)
}

// AppendDump appends a DUMP payload that holds only this part, with the lowest version that has its type. Types that ParseDump
// rejects are converted to earlier ones.
func (p Part) AppendDump(dst []byte) []byte {
	from := len(dst)
	if p.typ > typeHashListpackTTL || p.isInconsistentStream() {
		if o, err := p.Object(); err == nil {
			if payload, err := appendPortableDump(dst[:from], o); err == nil {
				return payload
			}
		} // if the conversion fails, write the part unchanged, and let RESTORE report the error
	}
	dst = append(dst, p.typ)
	if p.hasCount() {
		dst = appendLength(dst, p.count)
	}
	if p.typ == typeModule {
		dst = appendLength(dst, p.moduleID)
	}
	dst = append(dst, p.body...)
	version := uint16(OldVersion)
	switch {
	case p.typ >= typeHashTTLRC:
		version = TimedVersion
	case p.typ == typeSetListpack || p.typ == typeStream3:
		version = version7_2
	case p.typ >= typeHashListpack:
		version = Version
	}
	return appendFooter(dst, from, version)
}

// isInconsistentStream reports whether the part is a stream that fails strict validation. Redis has written trimmed streams whose
// stored length is wrong, and released servers refuse to RESTORE those.
func (p Part) isInconsistentStream() bool {
	if _, is := streamVersions[p.typ]; !is {
		return false
	}
	r := reader{b: p.body}
	_, err := r.readObject(p.typ)
	return err != nil
}

// Object decodes the part. The result may alias the part's bytes. Errors wrap ErrFormat, and are ErrEmpty for a collection without
// elements.
func (p Part) Object() (Object, error) {
	if p.typ == typeModule {
		r := reader{b: append(appendLength(nil, p.moduleID), p.body...)}
		return r.readObject(p.typ)
	}
	if !p.hasCount() {
		r := reader{b: p.body, recountStreams: true}
		return r.readObject(p.typ)
	}
	r := reader{b: append(appendLength(make([]byte, 0, len(p.body)+9), p.count), p.body...)}
	return r.readObject(p.typ)
}
