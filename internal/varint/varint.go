// Package varint encodes and decodes sequences of uvarints, and of byte strings that are prefixed with their length as a uvarint.
// Stored data and log entries use these encodings, so they must not change.
package varint

import "encoding/binary"

// Append appends each number as a uvarint.
func Append(b []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

// AppendBytes appends the length of data, and then data.
func AppendBytes[T string | []byte](b []byte, data T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(data))), data...)
}

// Decoder reads numbers and bytes. At the first malformed one, it sets Failed and drops Rest. It then returns zero values.
type Decoder struct {
	Rest   []byte
	Failed bool
}

// More reports whether input remains.
func (d *Decoder) More() bool { return len(d.Rest) > 0 }

// Uvarint decodes a uvarint.
func (d *Decoder) Uvarint() uint64 {
	v, n := binary.Uvarint(d.Rest)
	if n <= 0 {
		*d = Decoder{Failed: true}
		return 0
	}
	d.Rest = d.Rest[n:]
	return v
}

// Bytes decodes the output of AppendBytes. The result aliases the input.
func (d *Decoder) Bytes() []byte { return d.Take(d.Uvarint()) }

// Uint64 decodes a number of eight bytes in little-endian order.
func (d *Decoder) Uint64() uint64 {
	b := d.Take(8)
	if d.Failed {
		return 0
	}
	return binary.LittleEndian.Uint64(b)
}

// Take returns the next n bytes. The result aliases the input.
func (d *Decoder) Take(n uint64) (b []byte) {
	if n > uint64(len(d.Rest)) {
		*d = Decoder{Failed: true}
		return nil
	}
	b, d.Rest = d.Rest[:n:n], d.Rest[n:]
	return b
}
