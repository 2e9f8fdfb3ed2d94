package rdb

import (
	"encoding/binary"
	"fmt"
	"hash/crc64"
	"io"
)

const (
	// FileVersion is what a file without functions and streams says: all that Key writes exists since Redis 5.0 and earlier.
	FileVersion = 9
	// writeBytes is from how many bytes on they are handed on.
	writeBytes = 64 << 10
)

// FileWriter writes an RDB file as a stream. It holds one element of a value at a time. An error of any method is final.
type FileWriter struct {
	out io.Writer
	buf []byte
	sum uint64
	db  int
}

// NewFileWriter begins a file of a version: FileVersion, or Version where there are functions or streams.
func NewFileWriter(out io.Writer, version int) *FileWriter {
	return &FileWriter{out: out, buf: fmt.Appendf(nil, "REDIS%04d", version), sum: ^uint64(0), db: -1}
}

// Aux notes something about the file, which readers may ignore.
func (f *FileWriter) Aux(name, value string) error {
	return f.spill(appendString(appendString(append(f.buf, opcodeAux), []byte(name)), []byte(value)))
}

// Library writes the source of a library of functions.
func (f *FileWriter) Library(source []byte) error {
	return f.spill(appendString(append(f.buf, opcodeLibrary), source))
}

// Key writes a key of a database and its value. Expire is Unix milliseconds, or 0.
func (f *FileWriter) Key(db int, key []byte, expire int64, o Object) error {
	typ, err := objectType(o)
	if err != nil {
		return err
	}
	b, err := appendObject(f.head(&Item{DB: db, Key: key, Expire: expire}, typ), o, f.take)
	if err != nil {
		return err
	}
	return f.spill(b)
}

// head begins a key.
func (f *FileWriter) head(it *Item, typ byte) []byte {
	b := f.buf
	if it.DB != f.db {
		b = appendLength(append(b, opcodeDatabase), uint64(it.DB))
		f.db = it.DB
	}
	if it.Expire != 0 {
		b = binary.LittleEndian.AppendUint64(append(b, opcodeMillis), uint64(it.Expire))
	}
	if it.Protected {
		b = append(b, opcodeProtected)
	}
	return appendString(append(b, typ), it.Key)
}

// Copy writes what another file has: a key and its value, or the next part of that, or a library.
func (f *FileWriter) Copy(it *Item) error {
	switch {
	case it.Foreign != "":
		return fmt.Errorf("%w: %s", ErrKind, it.Foreign)
	case it.Key == nil:
		return f.Library(it.Library)
	}
	b := f.buf
	if !it.Further {
		b = f.head(it, it.Part.typ)
		if it.Part.typ == typeModule {
			b = appendLength(b, it.Part.module)
		}
		if it.Part.counted() {
			b = appendLength(b, it.Part.count+it.left)
		}
	}
	return f.spill(append(b, it.Part.body...))
}

// Close writes the end. The stream beneath stays open.
func (f *FileWriter) Close() error {
	f.buf = append(f.buf, opcodeEnd)
	f.sum = crc64.Update(f.sum, jones, f.buf)
	f.buf = binary.LittleEndian.AppendUint64(f.buf, ^f.sum)
	_, err := f.out.Write(f.buf)
	f.buf = nil
	return err
}

func (f *FileWriter) spill(b []byte) (err error) {
	f.buf, err = f.take(b)
	return err
}

// take hands b on if it is long enough, and returns where to go on.
func (f *FileWriter) take(b []byte) ([]byte, error) {
	if len(b) < writeBytes {
		return b, nil
	}
	f.sum = crc64.Update(f.sum, jones, b)
	_, err := f.out.Write(b)
	if cap(b) > 16*writeBytes {
		return nil, err
	}
	return b[:0], err
}
