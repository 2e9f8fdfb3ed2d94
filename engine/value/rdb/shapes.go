package rdb

import (
	"errors"
	"fmt"
)

// shape is how to go over an object of a type in a file without looking into it.
type shape struct {
	// element goes over one of the elements that the object counts; nil: the object is one string.
	element func(w *window) error
	// foreign is what the type is called where no value can be made of it. whole goes over it, with its count if it has one. Without a
	// foreign name it goes over a value that comes in one part, though it is no single string.
	foreign string
	whole   func(w *window) error
}

// The object types of which no value can be made, by their numbers in RDB files.
const (
	typeModuleOld = 6
	typeModule    = 7
)

var shapes = map[byte]shape{
	typeString:        {},
	typeList:          {element: (*window).passString},
	typeSet:           {element: (*window).passString},
	typeHash:          {element: passStrings(2)},
	typeZSet:          {element: passScored},
	typeZSetText:      {element: passTextScored},
	typeHashZipmap:    {},
	typeListZiplist:   {},
	typeIntset:        {},
	typeZSetZiplist:   {},
	typeHashZiplist:   {},
	typeListZiplists:  {element: (*window).passString},
	typeHashListpack:  {},
	typeZSetListpack:  {},
	typeListListpacks: {element: passNode},
	typeSetListpack:   {},
	typeStream:        {whole: passStream(1)},
	typeStream2:       {whole: passStream(2)},
	typeStream3:       {whole: passStream(3)},
	typeStream4:       {whole: passStream(4)},
	typeStream5:       {whole: passStream(5)},

	typeModule:          {foreign: "value of module", whole: passModule}, // its number is read before
	typeArray:           {foreign: "array", whole: passArray},
	typeRateLimit:       {foreign: "rate limit", whole: passNumbers(1)},
	typeHashFieldsOld:   {whole: passHashFields(0)},
	typeListpackOld:     {whole: (*window).passString},
	typeHashFields:      {whole: passHashFields(8)},
	typeHashFieldPacked: {whole: passAll(passBytes(8), (*window).passString)},
	typeValkeyFields:    {whole: passCounted(passAll(passStrings(2), passBytes(8)))},
	typeSetPacked:       {whole: passAll(passBytes(8), (*window).passString)},
	typeSetMembers:      {whole: passAll(passBytes(8), passCounted(passAll(passNumbers(1), (*window).passString)))},
}

// passNotes goes over what modules note about a key.
func passNotes(w *window) error { return passCounted(passAll(passBytes(4), passModule))(w) }

func passAll(steps ...func(w *window) error) func(w *window) error {
	return func(w *window) error {
		for _, step := range steps {
			if err := step(w); err != nil {
				return err
			}
		}
		return nil
	}
}

func passBytes(n uint64) func(w *window) error {
	return func(w *window) error { return w.pass(n) }
}

func passStrings(n int) func(w *window) error {
	return func(w *window) error {
		for range n {
			if err := w.passString(); err != nil {
				return err
			}
		}
		return nil
	}
}

func passNumbers(n int) func(w *window) error {
	return func(w *window) error {
		for range n {
			if _, err := w.number(); err != nil {
				return err
			}
		}
		return nil
	}
}

// passCounted goes over a count and so many elements.
func passCounted(element func(w *window) error) func(w *window) error {
	return func(w *window) error {
		n, err := w.number()
		for ; n > 0 && err == nil; n-- {
			err = element(w)
		}
		return err
	}
}

func passScored(w *window) error {
	if err := w.passString(); err != nil {
		return err
	}
	return w.pass(8)
}

func passTextScored(w *window) error {
	if err := w.passString(); err != nil {
		return err
	}
	n, err := w.take(1)
	if err != nil || n[0] >= lengthNaN {
		return err
	}
	return w.pass(uint64(n[0]))
}

func passNode(w *window) error {
	if _, err := w.number(); err != nil {
		return err
	}
	return w.passString()
}

// passArray goes over an array: a count, whether the place of the next insertion follows, and elements, each after its index and a tag.
func passArray(w *window) error {
	const tagInteger, tagFloat = 1, 2
	n, err := w.number()
	if err == nil {
		err = passCounted(passNumbers(1))(w)
	}
	for ; n > 0 && err == nil; n-- {
		var tag uint64
		if _, err = w.number(); err == nil {
			tag, err = w.number()
		}
		switch {
		case err != nil:
		case tag == tagInteger || tag == tagFloat:
			err = w.pass(8)
		default:
			err = w.passString()
		}
	}
	return err
}

// passHashFields goes over a least deadline of so many bytes, and fields with a deadline before each.
func passHashFields(least uint64) func(w *window) error {
	return passAll(passBytes(least), passCounted(passAll(passNumbers(1), passStrings(2))))
}

// passStream goes over a stream: its nodes, figures, and groups of consumers.
func passStream(version int) func(w *window) error {
	figures, group, consumer := 3, 2, uint64(8)
	if version >= 2 {
		figures, group = 3+2+2+1, 3
	}
	if version >= 3 {
		consumer = 16
	}
	pending := passCounted(func(w *window) error {
		if err := w.pass(16 + 8); err != nil {
			return err
		}
		return passNumbers(1)(w)
	})
	consumers := passCounted(passAll((*window).passString, passBytes(consumer), passCounted(passBytes(16))))
	released, producers := passNumbers(0), passNumbers(0)
	if version >= 4 {
		producers = passAll(passNumbers(2), passCounted(passAll((*window).passString, passCounted(passAll((*window).passString, passNumbers(2))))), passNumbers(2))
	}
	if version >= 5 {
		released = passCounted(passBytes(16))
	}
	return passAll(
		passCounted(passStrings(2)),
		passNumbers(figures),
		passCounted(passAll((*window).passString, passNumbers(group), pending, consumers, released)),
		producers,
	)
}

// The parts of what a module has written, each after its mark.
const (
	moduleEnd    = 0
	moduleSigned = 1
	moduleNumber = 2
	moduleFloat  = 3
	moduleDouble = 4
	moduleString = 5
)

// passModule goes over what a module has written after its number.
func passModule(w *window) error {
	for {
		mark, err := w.number()
		if err != nil {
			return err
		}
		switch mark {
		case moduleEnd:
			return nil
		case moduleSigned, moduleNumber:
			_, err = w.number()
		case moduleFloat:
			err = w.pass(4)
		case moduleDouble:
			err = w.pass(8)
		case moduleString:
			err = w.passString()
		default:
			err = fmt.Errorf("%w: unknown part of a module's value", ErrFormat)
		}
		if err != nil {
			return err
		}
	}
}

const moduleLetters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"

// moduleName is the name that a module's type has in its number: nine letters of six bits, above ten bits of a version.
func moduleName(number uint64) string {
	var name [9]byte
	for i := range name {
		name[i] = moduleLetters[number>>(64-6*(i+1))&63]
	}
	return string(name[:])
}

// Part is a value as a file has it, or a part of one: some of its elements, laid out as all of them would be.
type Part struct {
	typ    byte
	module uint64 // the number before the body of a value of a module
	count  uint64 // elements, or nodes of elements; for a type that counts them
	body   []byte // the string, or the elements
}

// counted says whether the type begins with a count.
func (p Part) counted() bool { return shapes[p.typ].element != nil }

// IsString says whether the value is a string.
func (p Part) IsString() bool { return p.typ == typeString }

// IsEmpty says whether it is a collection without elements, which a file may have where a server had left one by mistake.
func (p Part) IsEmpty() bool {
	const shortest = 2 * ziplistHeader // an empty packed collection, with its length
	if shapes[p.typ].whole != nil || p.counted() && p.count > 1 || !p.counted() && (p.IsString() || len(p.body) > shortest) {
		return false
	}
	_, err := p.Object()
	return errors.Is(err, ErrEmpty)
}

// AppendDump appends what DUMP would give for the part alone. Its version is the least that has the type. Types that RESTORE does not take are
// replaced by earlier ones.
func (p Part) AppendDump(dst []byte) []byte {
	from := len(dst)
	if p.typ > typeHashFieldPacked || p.miscounts() {
		if o, err := p.Object(); err == nil {
			if sealed, err := appendEarlier(dst[:from], o); err == nil {
				return sealed
			}
		} // else RESTORE tells what is wrong
	}
	dst = append(dst, p.typ)
	if p.counted() {
		dst = appendLength(dst, p.count)
	}
	if p.typ == typeModule {
		dst = appendLength(dst, p.module)
	}
	dst = append(dst, p.body...)
	version := uint16(OldVersion)
	switch {
	case p.typ >= typeHashFieldsOld:
		version = TimedVersion
	case p.typ == typeSetListpack || p.typ == typeStream3:
		version = version7_2
	case p.typ >= typeHashListpack:
		version = Version
	}
	return appendFooter(dst, from, version)
}

// miscounts says that a stream has other entries than it says, as Redis has left some that were trimmed. Released servers refuse to RESTORE those.
func (p Part) miscounts() bool {
	if _, is := streamForms[p.typ]; !is {
		return false
	}
	r := reader{b: p.body}
	_, err := r.object(p.typ)
	return err != nil
}

// Object opens the part. It may alias the part's bytes. Errors wrap ErrFormat, for a collection without elements ErrEmpty too.
func (p Part) Object() (Object, error) {
	if p.typ == typeModule {
		r := reader{b: append(appendLength(nil, p.module), p.body...)}
		return r.object(p.typ)
	}
	if !p.counted() {
		r := reader{b: p.body, recounts: true}
		return r.object(p.typ)
	}
	r := reader{b: append(appendLength(make([]byte, 0, len(p.body)+9), p.count), p.body...)}
	return r.object(p.typ)
}
