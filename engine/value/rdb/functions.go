package rdb

import (
	"encoding/binary"
	"errors"
)

// In an RDB file, a function library is an opcode followed by its source code as a string. The payload of FUNCTION DUMP is any
// number of these records, followed by the same footer as in DUMP.

const opcodeLibrary = 245

var (
	// ErrNoLibrary is returned for a record in a FUNCTION DUMP payload that is not a library.
	ErrNoLibrary = errors.New("the record is not a function library")
	// ErrLibrary is returned for a malformed library record.
	ErrLibrary = errors.New("malformed function library")
)

// AppendLibrary appends a library to the FUNCTION DUMP payload in dst.
func AppendLibrary(dst, source []byte) []byte {
	return appendString(append(dst, opcodeLibrary), source)
}

// AppendFooter completes a FUNCTION DUMP payload, which must be all of dst.
func AppendFooter(dst []byte) []byte {
	dst = binary.LittleEndian.AppendUint16(dst, Version)
	return binary.LittleEndian.AppendUint64(dst, checksum(dst))
}

// EachLibrary calls do with the source code of each library in a FUNCTION DUMP payload, until do returns an error. The source may
// alias the payload. Any other error is ErrNoLibrary or ErrLibrary, or wraps ErrFooter.
func EachLibrary(payload []byte, do func(source []byte) error) error {
	body, err := verifyFooter(payload)
	if err != nil {
		return err
	}
	r := reader{b: body}
	for len(r.b) > 0 {
		if opcode, _ := r.take(1); opcode[0] != opcodeLibrary {
			return ErrNoLibrary
		}
		source, err := r.readString()
		if err != nil {
			return ErrLibrary
		}
		if err := do(source); err != nil {
			return err
		}
	}
	return nil
}
