package rdb

import (
	"encoding/binary"
	"fmt"
	"hash/crc64"
	"io"
)

const (
	// FileVersion is the RDB version of Redis 5.0, which suffices for a file without functions, streams and deadlines of fields.
	FileVersion = 9
	// flushBytes is the size at which buffered output is written.
	flushBytes = 64 << 10
)

// FileWriter writes an RDB file sequentially. It buffers little more than one element of a value. It must not be used after a
// method has returned an error, unless it has refused a value that Valkey lacks.
type FileWriter struct {
	out    io.Writer
	steps  stepper // or nil
	buf    []byte
	crc    uint64
	db     int
	valkey bool
}

// stepper is an optional interface of a FileWriter's destination. Step is called before each key, and may sleep.
type stepper interface{ Step() }

// NewFileWriter returns a writer for a file of the given version: FileVersion, Version if the file has functions or streams, or
// TimedVersion if it has deadlines of fields. With ValkeyVersion, the writer converts values to Valkey's types. For a value that
// Valkey lacks, it writes nothing and returns an error that wraps ErrKind.
func NewFileWriter(out io.Writer, version int) *FileWriter {
	f := &FileWriter{out: out, crc: ^uint64(0), db: -1, valkey: version >= ValkeyVersion}
	f.steps, _ = out.(stepper)
	if f.valkey {
		f.buf = fmt.Appendf(nil, "VALKEY%03d", version)
	} else {
		f.buf = fmt.Appendf(nil, "REDIS%04d", version)
	}
	return f
}

// Aux writes an auxiliary field, which readers may ignore.
func (f *FileWriter) Aux(name, value string) error {
	return f.setBuffer(appendString(appendString(append(f.buf, opcodeAux), []byte(name)), []byte(value)))
}

// Library writes the source code of a function library.
func (f *FileWriter) Library(source []byte) error {
	return f.setBuffer(appendString(append(f.buf, opcodeLibrary), source))
}

// Key writes a key of database db and its value. expire is in Unix milliseconds, or 0 for none.
func (f *FileWriter) Key(db int, key []byte, expire int64, o Object) error {
	return f.writeKey(&Item{DB: db, Key: key, Expire: expire}, o)
}

// ProtectedKey is like Key, but marks the key as protected from eviction. Redis 7 cannot read that mark.
func (f *FileWriter) ProtectedKey(db int, key []byte, expire int64, o Object) error {
	return f.writeKey(&Item{DB: db, Key: key, Expire: expire, Protected: true}, o)
}

func (f *FileWriter) writeKey(it *Item, o Object) error {
	if f.steps != nil {
		f.steps.Step()
	}
	typ, err := objectType(o)
	if err != nil {
		return err
	}
	if f.valkey {
		if err := checkValkeyHas(o); err != nil {
			return err
		}
		if o.Timed != nil {
			return f.writeValkeyHash(it, o)
		}
	}
	b, err := appendObject(f.appendKeyHeader(it, typ), o, f.flushIfFull)
	if err != nil {
		return err
	}
	return f.setBuffer(b)
}

// appendKeyHeader returns f.buf followed by everything that precedes a value: the database if it changed, the deadline, the
// eviction protection, the type and the key.
func (f *FileWriter) appendKeyHeader(it *Item, typ byte) []byte {
	b := f.buf
	if it.DB != f.db {
		b = appendLength(append(b, opcodeSelectDB), uint64(it.DB))
		f.db = it.DB
	}
	if it.Expire != 0 {
		b = binary.LittleEndian.AppendUint64(append(b, opcodeExpireMillis), uint64(it.Expire))
	}
	if it.Protected && !f.valkey {
		b = append(b, opcodeProtected)
	}
	return appendString(append(b, typ), it.Key)
}

// Copy writes an item that was read from another file. The parts of a value must be copied in order.
func (f *FileWriter) Copy(it *Item) error {
	switch {
	case it.Foreign != "":
		return fmt.Errorf("%w: %s", ErrKind, it.Foreign)
	case it.Key == nil:
		return f.Library(it.Library)
	case f.valkey && !it.Part.isSharedWithValkey(): // these types have only one part
		o, err := it.Part.Object()
		if err != nil {
			return err
		}
		return f.Key(it.DB, it.Key, it.Expire, o)
	}
	b := f.buf
	if !it.Further {
		b = f.appendKeyHeader(it, it.Part.typ)
		if it.Part.typ == typeModule {
			b = appendLength(b, it.Part.moduleID)
		}
		if it.Part.hasCount() {
			b = appendLength(b, it.Part.count+it.remaining)
		}
	}
	return f.setBuffer(append(b, it.Part.body...))
}

// Close writes the end marker and the checksum. It does not close the underlying writer.
func (f *FileWriter) Close() error {
	f.buf = append(f.buf, opcodeEOF)
	f.crc = crc64.Update(f.crc, crcTable, f.buf)
	f.buf = binary.LittleEndian.AppendUint64(f.buf, ^f.crc)
	_, err := f.out.Write(f.buf)
	f.buf = nil
	return err
}

// setBuffer makes b the buffered output, and flushes it if it is full.
func (f *FileWriter) setBuffer(b []byte) (err error) {
	f.buf, err = f.flushIfFull(b)
	return err
}

// flushIfFull writes b if it has reached flushBytes, and returns the buffer to which the caller should append next.
func (f *FileWriter) flushIfFull(b []byte) ([]byte, error) {
	if len(b) < flushBytes {
		return b, nil
	}
	f.crc = crc64.Update(f.crc, crcTable, b)
	_, err := f.out.Write(b)
	if cap(b) > 16*flushBytes {
		return nil, err
	}
	return b[:0], err
}
