package rdb

import (
	"encoding/binary"
	"hash/crc64"
	"iter"
)

// dumpWriter passes a payload on in parts, and computes its checksum.
type dumpWriter struct {
	write func(part []byte)
	sum   uint64 // of the parts so far, inverted
}

func newDumpWriter(write func(part []byte)) *dumpWriter {
	return &dumpWriter{write: write, sum: ^uint64(0)}
}

func (d *dumpWriter) emit(part []byte) {
	d.sum = crc64.Update(d.sum, jones, part)
	d.write(part)
}

// finish writes the last bytes of the object, and the footer.
func (d *dumpWriter) finish(last []byte, version uint16) {
	d.emit(binary.LittleEndian.AppendUint16(last, version))
	d.write(binary.LittleEndian.AppendUint64(nil, ^d.sum))
}

// WriteDump passes the payload of AppendDump to write in parts, which are valid during the call. A collection needs no buffer of
// its full size.
func WriteDump(o Object, write func(part []byte)) error {
	typ, err := objectType(o)
	if err != nil {
		return err
	}
	d := newDumpWriter(write)
	last, err := appendObject([]byte{typ}, o, func(b []byte) ([]byte, error) {
		if len(b) < writeBytes {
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

// WriteStringDump is WriteDump for a string of n bytes that consists of parts. The string is not compressed.
func WriteStringDump(n int, parts iter.Seq[[]byte], write func(part []byte)) {
	d := newDumpWriter(write)
	d.emit(appendLength([]byte{typeString}, uint64(n)))
	for part := range parts {
		d.emit(part)
	}
	d.finish(nil, Version)
}
