package rdb

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"
)

// An RDB file consists of a header, a sequence of records, and a checksum. Lengths and strings are encoded as in payloads. The
// header is "REDIS" and a version of 4 digits, or "VALKEY" and a version of 3 digits, from version 80 on. Each record begins with
// an opcode or an object type:
//
//	255                  end of file; from version 5 on, followed by the CRC-64 of all preceding bytes, or 0 if disabled
//	254 length           the database of the keys that follow
//	253 u32, 252 u64     the next key's deadline in Unix seconds or milliseconds, little-endian
//	251 two lengths      the number of keys in the database, and the number of those with a deadline
//	250 two strings      an auxiliary field: a name and a value that describe the file or its server
//	249 byte, 248 length the next key's access frequency or idle time
//	247 …                a module's auxiliary data: its ID, two tagged numbers, and fields as in a module value
//	245 string           a function library
//	244 three lengths    a cluster slot, its number of keys, and the number of those with a deadline
//	243 …                module metadata of the next key: a count, and for each entry 4 bytes and fields as in a module
//	                     value. In Valkey, this opcode describes a slot that is being migrated
//	242 …                a hash template (compact.go); not in Valkey
//	241                  the next key is protected from eviction; not in Valkey
//	107 length           the next key's idle time in the RAM of Redis Enterprise with flash storage
//	type, string, object a key and its value
const (
	opcodeFunctionOld   = 246 // used by release candidates of Redis 7.0
	opcodeModuleAux     = 247
	opcodeIdle          = 248
	opcodeFrequency     = 249
	opcodeAux           = 250
	opcodeResizeDB      = 251
	opcodeExpireMillis  = 252
	opcodeExpireSeconds = 253
	opcodeSelectDB      = 254
	opcodeEOF           = 255
	opcodeSlotInfo      = 244
	opcodeKeyMetadata   = 243
	opcodeTemplate      = 242
	opcodeProtected     = 241
	minOpcode           = 241 // lower numbers are object types, except for opcodeFlashIdle
	opcodeFlashIdle     = 107
)

var (
	// ErrNoFile is returned for input that does not begin with an RDB header.
	ErrNoFile = errors.New("no RDB file")
	// ErrChecksum is returned for a file whose contents do not match its checksum.
	ErrChecksum = errors.New("the checksum of the RDB file is wrong")
	// ErrUnknown is wrapped by errors about the types and opcodes of later versions. The rest of the file cannot be read after such
	// an error.
	ErrUnknown = errors.New("unknown to this release")
)

// partBytes is the size at which a large collection is split into parts. A part ends with the element that reaches it.
const partBytes = 1 << 20

// Item is a record of an RDB file: a key with its value or a part of that value, a function library, or unsupported data. Its
// slices are valid until the next item is read.
type Item struct {
	DB        int
	Key       []byte // nil if the item is not a key
	Expire    int64  // Unix milliseconds, or 0 for none
	Part      Part
	Further   bool   // this item continues the previous item's value
	More      bool   // the next item continues this value
	remaining uint64 // number of elements in the later parts

	Protected bool // from eviction, as by BLESS

	Foreign string // describes unsupported data, such as "array"; if set, there is no Part
	Library []byte // the source code of a function library
}

// File reads an RDB file sequentially. It keeps in memory only one part of a value, one string, and the templates and shared
// strings that later keys may refer to.
type File struct {
	w      *window
	valkey bool
	// Version is the file's RDB version. Valkey's own versions are 80 and higher.
	Version int
	// Search describes the search indexes that have been read so far. It is complete at the end of the file.
	Search SearchData
	// Feeds likewise describes the change feeds, and FromLarder reports that Larder has written the file.
	Feeds      []Feed
	FromLarder bool
	// Cluster is the ID of the Larder cluster that has written the file. Releases up to 0.14.0 omit it.
	Cluster string

	item      Item
	key       []byte
	typ       byte   // object type of the current value
	moduleID  uint64 // of the current value, if it belongs to a module
	remaining uint64 // elements of the current value that have not been read
	ended     bool
	Sealed    bool // the file had a checksum, and it was correct

	templates      map[uint64]template
	templateBudget int // bytes available for further templates
	compact        compactHash
	shared         sharedStrings
	converted      []byte // buffer for the body of a part that is converted to another type
}

// fileHeaderSize is the size of the magic string and the version.
const fileHeaderSize = 9

// NewFile reads the header of an RDB file, and returns a File for its items.
func NewFile(in io.Reader) (*File, error) {
	f := &File{w: newWindow(in), templateBudget: maxSharedBytes}
	magic, err := f.w.take(fileHeaderSize)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, ErrNoFile
	}
	if err != nil {
		return nil, err
	}
	if bytes.HasPrefix(magic, []byte(valkeyCompressedMagic)) {
		return nil, errValkeyCompressed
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

// Offset returns the number of bytes of the file that have been consumed.
func (f *File) Offset() uint64 { return f.w.offset() }

// Rest returns a reader for the input that follows the file. Call it after Next has returned io.EOF.
func (f *File) Rest() io.Reader {
	return io.MultiReader(bytes.NewReader(f.w.buf[f.w.pos:f.w.end]), f.w.in)
}

// Next returns the next item. It returns io.EOF at the end of a complete file whose checksum is correct or absent. Errors about
// corruption wrap ErrFormat or are ErrChecksum.
func (f *File) Next() (*Item, error) {
	if f.ended {
		return nil, io.EOF
	}
	err := f.readItem()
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

// readItem reads the next part of the current value, or the records up to the next item, into f.item.
func (f *File) readItem() error {
	if f.item.More {
		f.item.Further = true
		return f.readPart()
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
		case typ == opcodeEOF:
			return f.readTrailer()
		case typ == opcodeLibrary:
			f.key, err = f.w.readStringInto(f.key[:0])
			f.item.Library = f.key
			return err
		case typ == opcodeModuleAux:
			if err = f.readModuleAux(); err != nil || f.item.Foreign != "" {
				return err
			}
		case typ >= minOpcode || typ == opcodeFlashIdle:
			if err = f.readOpcode(typ); err != nil || f.item.Foreign != "" {
				return err
			}
		default:
			if err = f.readKeyValue(typ); err != nil || typ != typeModule || !f.isSearchKey() {
				return err
			}
			f.item = Item{DB: f.item.DB}
		}
	}
}

// readOpcode reads a record that is not an item, and applies it to f or to the item that follows.
func (f *File) readOpcode(opcode byte) (err error) {
	w := f.w
	if f.valkey && opcode <= opcodeTemplate {
		return fmt.Errorf("%w: opcode %d of version %d", ErrUnknown, opcode, f.Version)
	}
	switch opcode {
	case opcodeProtected:
		f.item.Protected = true
	case opcodeTemplate:
		err = f.readTemplateRecord()
	case opcodeSelectDB:
		var db uint64
		if db, err = w.readNumber(); err == nil && db > math.MaxInt32 {
			return fmt.Errorf("%w: database number %d is out of range", ErrFormat, db)
		}
		f.item.DB = int(db)
	case opcodeExpireSeconds, opcodeExpireMillis:
		var b []byte
		if opcode == opcodeExpireSeconds {
			if b, err = w.take(4); err == nil {
				f.item.Expire = int64(int32(binary.LittleEndian.Uint32(b))) * 1000
			}
		} else if b, err = w.take(8); err == nil {
			f.item.Expire = int64(binary.LittleEndian.Uint64(b))
		}
		f.item.Expire = max(f.item.Expire, 1) // 0 would mean that there is no deadline
	case opcodeFrequency:
		err = w.skip(1)
	case opcodeIdle, opcodeFlashIdle:
		_, err = w.readNumber()
	case opcodeResizeDB:
		err = skipNumbers(2)(w)
	case opcodeSlotInfo:
		err = skipNumbers(3)(w)
	case opcodeAux:
		err = f.readAuxField()
	case opcodeKeyMetadata:
		if f.valkey {
			return fmt.Errorf("%w: the file was written during a slot migration", ErrUnknown)
		}
		err = skipKeyMetadata(w)
	case opcodeFunctionOld:
		return fmt.Errorf("%w: functions in the format of a Redis 7.0 release candidate", ErrUnknown)
	}
	return err
}

// readModuleAux reads a module's auxiliary data. It sets f.item.Foreign, unless the data belongs to a search module.
func (f *File) readModuleAux() error {
	moduleID, err := f.w.readNumber()
	if err != nil {
		return err
	}
	if isSearch, err := f.readSearchAux(moduleID); isSearch {
		return err
	}
	f.item.Foreign = "data beside the keys, of module " + moduleName(moduleID)
	return skipModuleFields(f.w) // the two leading numbers are tagged like any other field
}

// readKeyValue reads a key and its value, or the first part of that value, into f.item. It skips an unsupported value, and sets
// f.item.Foreign.
func (f *File) readKeyValue(typ byte) (err error) {
	if f.key, err = f.w.readStringInto(f.key[:0]); err != nil {
		_, known := framings[typ]
		malformed := errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, ErrFormat)
		if malformed && !known && !isCompact(typ) && typ != typeBitmap { // another server's opcode need not precede a key
			return fmt.Errorf("%w: type or opcode %d of version %d", ErrUnknown, typ, f.Version)
		}
		return err
	}
	f.item.Key, f.typ, f.remaining = f.key, typ, 0
	if f.item.Key == nil {
		f.item.Key = []byte{}
	}
	if f.valkey && typ == typeHashTTLRC {
		f.typ = typeValkeyHashTTL
	}
	fr, known := framings[f.typ]
	switch {
	case isCompact(typ) && !f.valkey:
		if f.compact, err = openCompact(f.w, typ, f.templates); err != nil {
			return err
		}
	case typ == typeBitmap && f.Version >= bitmapVersion && !f.valkey:
		return f.readBitmapPart()
	case f.valkey && laterValkeyTypes[typ] != "":
		return fmt.Errorf("%w: key %.100q is %s, which cannot be skipped: delete it in Valkey, or replace it by another type",
			ErrUnknown, f.item.Key, laterValkeyTypes[typ])
	case !known || f.valkey && typ > typeHashTTLRC:
		return fmt.Errorf("%w: type %d of version %d, of key %.100q", ErrUnknown, typ, f.Version, f.item.Key)
	case fr.unsupportedName != "":
		name := ""
		if typ == typeModule {
			if f.moduleID, err = f.w.readNumber(); err != nil {
				return err
			}
			if f.moduleID == sharedDocumentType {
				return f.readDocumentPart()
			}
			if findModuleType(f.moduleID) != nil {
				return f.readPart()
			}
			name = " " + describeModule(f.moduleID)
		}
		f.item.Foreign = fr.unsupportedName + name
		return fr.skipValue(f.w)
	case fr.skipElement != nil:
		if f.remaining, _, err = f.w.readLength(); err != nil { // like Redis, treat the number of a special form as a length
			return err
		}
	}
	return f.readPart()
}

// readPart reads the next part of the current value into f.item: about partBytes of elements, or the whole value if its type cannot
// be split.
func (f *File) readPart() error {
	if isCompact(f.typ) {
		return f.readCompactPart()
	}
	w, skipElement, skipValue := f.w, framings[f.typ].skipElement, framings[f.typ].skipValue
	w.pin()
	defer w.unpin()
	p := Part{typ: f.typ, moduleID: f.moduleID}
	if skipElement == nil {
		if skipValue == nil {
			skipValue = (*window).skipString
		}
		if err := skipValue(w); err != nil {
			return err
		}
	}
	for ; f.remaining > 0 && w.pos-w.pinStart < partBytes; f.remaining-- {
		if err := skipElement(w); err != nil {
			return err
		}
		p.count++
	}
	p.body = w.buf[w.pinStart:w.pos]
	f.item.Part, f.item.More, f.item.remaining = p, f.remaining > 0, f.remaining
	return nil
}

// readTrailer reads and verifies the file's checksum. It returns io.EOF on success.
func (f *File) readTrailer() error {
	const firstVersionWithChecksum = 5
	if f.Version < firstVersionWithChecksum {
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
