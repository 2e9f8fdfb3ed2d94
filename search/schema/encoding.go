package schema

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
)

// encodingVersion is the first byte of a stored definition. Each argument of FT.CREATE follows, as its length in an
// unsigned varint and its bytes. Each FT.ALTER appends alterMark and the arguments after its SCHEMA ADD. Without the mark,
// a new field named "weight" would be read as an option of the previous field.
//
// Logs, snapshots and backups hold this form. Parse must therefore keep accepting every command that a release has
// accepted, with the same meaning: limits may only grow, and a new field option must not capture a former field name.
const encodingVersion = 1

// alterMark is a varint that exceeds the length of any argument.
const alterMark = "\xff\xff\xff\xff\x0f"

var errCorrupt = errors.New("the stored index definition is corrupt")

// Encode returns the stored form of the arguments that Parse has accepted.
func Encode(args [][]byte) []byte { return appendArgs([]byte{encodingVersion}, args) }

func appendArgs(spec []byte, args [][]byte) []byte {
	for _, arg := range args {
		spec = binary.AppendUvarint(spec, uint64(len(arg)))
		spec = append(spec, arg...)
	}
	return spec
}

// Alter returns the stored form of a definition with further fields. Decode validates it.
func Alter(spec string, fields [][]byte) []byte { return appendArgs([]byte(spec+alterMark), fields) }

// Extends reports whether calls of Alter have turned old into spec.
func Extends(spec, old string) bool {
	rest, ok := strings.CutPrefix(spec, old)
	return ok && strings.HasPrefix(rest, alterMark)
}

// EndsWith reports whether the last call of Alter on spec has added exactly these fields.
func EndsWith(spec string, fields [][]byte) bool {
	return strings.HasSuffix(spec, string(Alter("", fields)))
}

// argumentLists returns the arguments of FT.CREATE, followed by those of each FT.ALTER. They share memory with spec.
func argumentLists(spec []byte) ([][][]byte, error) {
	if len(spec) == 0 {
		return nil, errCorrupt
	}
	if spec[0] != encodingVersion {
		return nil, fmt.Errorf("the stored index definition has the unknown version %d", spec[0])
	}
	lists := [][][]byte{nil}
	for rest := spec[1:]; len(rest) > 0; {
		if after, ok := bytes.CutPrefix(rest, []byte(alterMark)); ok {
			lists, rest = append(lists, nil), after
			continue
		}
		length, n := binary.Uvarint(rest)
		if n <= 0 || length > uint64(len(rest)-n) {
			return nil, errCorrupt
		}
		end, last := n+int(length), &lists[len(lists)-1]
		*last, rest = append(*last, rest[n:end:end]), rest[end:]
	}
	return lists, nil
}

// Decode parses the result of Encode or Alter. The definition shares no memory with spec.
func Decode(spec []byte) (*Definition, error) {
	lists, err := argumentLists(spec)
	if err != nil {
		return nil, err
	}
	return parse(lists[0], lists[1:])
}
