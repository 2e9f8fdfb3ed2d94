package rdb

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
)

// An RDB file is a header, opcodes and keys, and a checksum. Lengths and strings are those of payloads:
//
//	REDIS and 4 digits   the version; VALKEY and 3 digits, from version 80 on
//	then, until the end:
//	255                  the end; from version 5 on, CRC-64 of everything before it follows, 0 where it was off
//	254 length           the keys that follow are of this database
//	253 u32, 252 u64     the next key's deadline: Unix seconds or milliseconds, little-endian
//	251 two lengths      how many keys the database has, and how many of them have a deadline
//	250 two strings      a name and a value, about the file or its server
//	249 1 byte, 248 length   how often or how recently the next key was used
//	247 …                what a module has beside the keys: its number, two marked numbers, and parts as in its values
//	245 string           a library of functions
//	244 three lengths    a slot of a cluster, its keys, and those with a deadline
//	243 …                what modules note about the next key: a count, and for each 4 bytes and parts as in a module's values.
//	                     In Valkey it is a slot that is on the move
//	242 …                a template of hashes (compact.go); not in Valkey
//	241                  the next key is protected from eviction; not in Valkey
//	type, string, object a key and its value
const (
	opcodeFunctionOld = 246 // before the release of Redis 7.0
	opcodeModule      = 247
	opcodeIdle        = 248
	opcodeFrequency   = 249
	opcodeAux         = 250
	opcodeSizes       = 251
	opcodeMillis      = 252
	opcodeSeconds     = 253
	opcodeDatabase    = 254
	opcodeEnd         = 255
	opcodeSlot        = 244
	opcodeNotes       = 243
	opcodeTemplate    = 242
	opcodeProtected   = 241
	opcodeLeast       = 241 // opcodes begin here, types end before
)

var (
	// ErrNoFile reports a stream that does not begin as an RDB file.
	ErrNoFile = errors.New("no RDB file")
	// ErrChecksum reports a file that is not as it was written.
	ErrChecksum = errors.New("the checksum of the RDB file is wrong")
	// ErrUnknown is wrapped by errors about types and opcodes of later versions, after which the file cannot be read on.
	ErrUnknown = errors.New("unknown to this release")
)

// partBytes is the size from which on a part of a collection is complete.
const partBytes = 1 << 20

// Item is what stands in a file: a key with its value or a part of it, or a library of functions. Its bytes are valid until the next one
// is read.
type Item struct {
	DB      int
	Key     []byte // nil: it is none
	Expire  int64  // Unix milliseconds; 0: never
	Part    Part
	Further bool // the part follows another one of the same key
	More    bool // another part follows
	left    uint64

	Protected bool // from eviction, as by BLESS

	Foreign string // what there is instead of a value, where none can be made of it: "stream"
	Library []byte // the source of a library
}

// File reads an RDB file as a stream. It holds one part of a value at a time, one string, and what later keys may refer to.
type File struct {
	w      *window
	valkey bool
	// Version is the file's. Versions of Valkey are 80 and higher.
	Version int
	// Search describes the search indexes that have been read so far. It is complete at the end of the file.
	Search SearchData

	item   Item
	key    []byte
	typ    byte   // of the value that is being read
	module uint64 // its number, if it is a value of a module
	left   uint64 // elements of it to come
	ended  bool
	Sealed bool // the file has had a checksum, and it was right

	templates    map[uint64]template
	templateRoom int // bytes that further templates may take up
	compact      compactHash
	shared       sharedStrings
	converted    []byte // the body of a part that is given out as another type than the file has
}

// magicBytes is how long the header is.
const magicBytes = 9

// NewFile reads the header.
func NewFile(in io.Reader) (*File, error) {
	f := &File{w: newWindow(in), templateRoom: maxShared}
	magic, err := f.w.take(magicBytes)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, ErrNoFile
	}
	if err != nil {
		return nil, err
	}
	digits, redis := bytes.CutPrefix(magic, []byte("REDIS"))
	if !redis {
		digits, f.valkey = bytes.CutPrefix(magic, []byte("VALKEY"))
	}
	f.Version, err = strconv.Atoi(string(digits))
	if err != nil || f.Version < 1 || !redis && !f.valkey {
		return nil, ErrNoFile
	}
	return f, nil
}

// Offset is how many bytes of the file have been read.
func (f *File) Offset() uint64 { return f.w.offset() }

// Rest is what follows the file's end, after io.EOF.
func (f *File) Rest() io.Reader {
	return io.MultiReader(bytes.NewReader(f.w.buf[f.w.at:f.w.end]), f.w.in)
}

// Next returns the next item, and io.EOF at the end, if all of the file was there and its checksum is right. Errors about damage wrap
// ErrFormat or are ErrChecksum.
func (f *File) Next() (*Item, error) {
	if f.ended {
		return nil, io.EOF
	}
	err := f.next()
	switch {
	case err == nil:
		return &f.item, nil
	case errors.Is(err, io.EOF):
		f.ended = true
		return nil, io.EOF
	case errors.Is(err, io.ErrUnexpectedEOF):
		return nil, fmt.Errorf("%w: the RDB file is cut off after %d bytes", ErrFormat, f.Offset())
	case errors.Is(err, ErrFormat) || errors.Is(err, ErrUnknown):
		return nil, fmt.Errorf("%w, at byte %d of the RDB file", err, f.Offset())
	}
	return nil, err
}

func (f *File) next() error {
	if f.item.More {
		f.item.Further = true
		return f.part()
	}
	f.item = Item{DB: f.item.DB}
	if cap(f.converted) > 4*partBytes {
		f.converted = nil
	}
	for {
		opcode, err := f.w.take(1)
		if err != nil {
			return err
		}
		switch typ := opcode[0]; {
		case typ == opcodeEnd:
			return f.end()
		case typ == opcodeLibrary:
			f.key, err = f.w.str(f.key[:0])
			f.item.Library = f.key
			return err
		case typ == opcodeModule:
			if err = f.moduleBeside(); err != nil || f.item.Foreign != "" {
				return err
			}
		case typ >= opcodeLeast:
			if err = f.opcode(typ); err != nil {
				return err
			}
		default:
			if err = f.value(typ); err != nil || typ != typeModule || !f.searchKey() {
				return err
			}
			f.item = Item{DB: f.item.DB}
		}
	}
}

// opcode reads what is no item.
func (f *File) opcode(opcode byte) (err error) {
	w := f.w
	if f.valkey && opcode <= opcodeTemplate {
		return fmt.Errorf("%w: opcode %d of version %d", ErrUnknown, opcode, f.Version)
	}
	switch opcode {
	case opcodeProtected:
		f.item.Protected = true
	case opcodeTemplate:
		err = f.template()
	case opcodeDatabase:
		var db uint64
		if db, err = w.number(); err == nil && db > math.MaxInt32 {
			return fmt.Errorf("%w: database %d", ErrFormat, db)
		}
		f.item.DB = int(db)
	case opcodeSeconds, opcodeMillis:
		var b []byte
		if opcode == opcodeSeconds {
			if b, err = w.take(4); err == nil {
				f.item.Expire = int64(int32(binary.LittleEndian.Uint32(b))) * 1000
			}
		} else if b, err = w.take(8); err == nil {
			f.item.Expire = int64(binary.LittleEndian.Uint64(b))
		}
		f.item.Expire = max(f.item.Expire, 1) // it has one, however long ago
	case opcodeFrequency:
		err = w.pass(1)
	case opcodeIdle:
		_, err = w.number()
	case opcodeSizes:
		err = passNumbers(2)(w)
	case opcodeSlot:
		err = passNumbers(3)(w)
	case opcodeAux:
		err = f.auxField()
	case opcodeNotes:
		if f.valkey {
			return fmt.Errorf("%w: the file was written while slots moved between nodes", ErrUnknown)
		}
		err = passNotes(w)
	case opcodeFunctionOld:
		return fmt.Errorf("%w: functions of a Redis 7.0 before its release", ErrUnknown)
	}
	return err
}

// moduleBeside reads what a module keeps beside the keys. It sets f.item.Foreign, unless the data is a search module's.
func (f *File) moduleBeside() error {
	number, err := f.w.number()
	if err != nil {
		return err
	}
	if isSearch, err := f.searchAux(number); isSearch {
		return err
	}
	f.item.Foreign = "data beside the keys, of module " + moduleName(number)
	return passModule(f.w) // the two numbers are marked as parts are
}

// value reads a key and its value, or the first part of that.
func (f *File) value(typ byte) (err error) {
	if f.key, err = f.w.str(f.key[:0]); err != nil {
		return err
	}
	f.item.Key, f.typ, f.left = f.key, typ, 0
	if f.item.Key == nil {
		f.item.Key = []byte{}
	}
	if f.valkey && typ == typeHashFieldsOld {
		f.typ = typeValkeyFields
	}
	sh, known := shapes[f.typ]
	switch {
	case isCompact(typ) && !f.valkey:
		if f.compact, err = openCompact(f.w, typ, f.templates); err != nil {
			return err
		}
	case typ == typeBitmap && f.Version >= bitmapVersion && !f.valkey:
		return f.bitmapPart()
	case !known || f.valkey && typ > typeHashFieldsOld:
		return fmt.Errorf("%w: type %d of version %d, of key %.100q", ErrUnknown, typ, f.Version, f.item.Key)
	case sh.foreign != "":
		name := ""
		if typ == typeModule {
			if f.module, err = f.w.number(); err != nil {
				return err
			}
			if f.module == sharedDocumentType {
				return f.documentPart()
			}
			if slices.Contains(knownModules, f.module) {
				return f.part()
			}
			name = " " + foreignModule(f.module)
		}
		f.item.Foreign = sh.foreign + name
		return sh.whole(f.w)
	case sh.element != nil:
		if f.left, _, err = f.w.length(); err != nil { // Redis takes x for the length if it is the special form
			return err
		}
	}
	return f.part()
}

// part reads elements until there are enough, or all.
func (f *File) part() error {
	if isCompact(f.typ) {
		return f.compactPart()
	}
	w, element, whole := f.w, shapes[f.typ].element, shapes[f.typ].whole
	w.keep()
	defer w.let()
	p := Part{typ: f.typ, module: f.module}
	if element == nil {
		if whole == nil {
			whole = (*window).passString
		}
		if err := whole(w); err != nil {
			return err
		}
	}
	for ; f.left > 0 && w.at-w.kept < partBytes; f.left-- {
		if err := element(w); err != nil {
			return err
		}
		p.count++
	}
	p.body = w.buf[w.kept:w.at]
	f.item.Part, f.item.More, f.item.left = p, f.left > 0, f.left
	return nil
}

// end compares the checksum.
func (f *File) end() error {
	const withChecksum = 5
	if f.Version < withChecksum {
		return io.EOF
	}
	want := f.w.checksum()
	b, err := f.w.take(8)
	if err != nil {
		return err
	}
	got := binary.LittleEndian.Uint64(b)
	if got != 0 && got != want {
		return ErrChecksum
	}
	f.Sealed = got != 0
	return io.EOF
}
