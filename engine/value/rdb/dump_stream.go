package rdb

import (
	"encoding/binary"
	"hash/crc64"
	"iter"
)

// dumpWriter writes a payload incrementally, and computes its checksum.
type dumpWriter struct {
	write func(part []byte)
	crc   uint64 // checksum of the parts so far, inverted
}

func newDumpWriter(write func(part []byte)) *dumpWriter {
	return &dumpWriter{write: write, crc: ^uint64(0)}
}

// emit writes part, and adds it to the checksum.
func (d *dumpWriter) emit(part []byte) {
	d.crc = crc64.Update(d.crc, crcTable, part)
	d.write(part)
}

// finish writes the last bytes of the object, and the footer.
func (d *dumpWriter) finish(last []byte, version uint16) {
	d.emit(binary.LittleEndian.AppendUint16(last, version))
	d.write(binary.LittleEndian.AppendUint64(nil, ^d.crc))
}

// WriteDump produces the same payload as AppendDump, but passes it to write in parts, so that a collection needs no buffer of its
// full size. A part is valid only during the call.
func WriteDump(o Object, write func(part []byte)) error {
	typ, err := objectType(o)
	if err != nil {
		return err
	}
	d := newDumpWriter(write)
	last, err := appendObject([]byte{typ}, o, func(b []byte) ([]byte, error) {
		if len(b) < flushBytes {
			return b, nil
		}
		d.emit(b)
		return b[:0], nil
	})
	if err != nil {
		return err
	}
	d.finish(last, payloadVersion(typ, Version))
	return nil
}

// WriteStringDump is like WriteDump, for a string of n bytes that is given in parts. The string is not compressed.
func WriteStringDump(n int, parts iter.Seq[[]byte], write func(part []byte)) {
	d := newDumpWriter(write)
	d.emit(appendLength([]byte{typeString}, uint64(n)))
	for part := range parts {
		d.emit(part)
	}
	d.finish(nil, Version)
}
