package schema

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// encodingVersion is the first byte of a stored definition. Each argument of FT.CREATE follows, as its length in an
// unsigned varint and its bytes.
//
// Logs, snapshots and backups hold this form. Parse must therefore keep accepting every command that a release has
// accepted, with the same meaning: limits may only grow, and a new field option must not capture a former field name.
const encodingVersion = 1

var errCorrupt = errors.New("the stored index definition is corrupt")

// Encode returns the stored form of the arguments that Parse has accepted.
func Encode(args [][]byte) []byte {
	spec := []byte{encodingVersion}
	for _, arg := range args {
		spec = binary.AppendUvarint(spec, uint64(len(arg)))
		spec = append(spec, arg...)
	}
	return spec
}

// Args is the inverse of Encode. The arguments share memory with spec.
func Args(spec []byte) ([][]byte, error) {
	if len(spec) == 0 {
		return nil, errCorrupt
	}
	if spec[0] != encodingVersion {
		return nil, fmt.Errorf("the stored index definition has the unknown version %d", spec[0])
	}
	var args [][]byte
	for rest := spec[1:]; len(rest) > 0; {
		length, n := binary.Uvarint(rest)
		if n <= 0 || length > uint64(len(rest)-n) {
			return nil, errCorrupt
		}
		end := n + int(length)
		args = append(args, rest[n:end:end])
		rest = rest[end:]
	}
	return args, nil
}

// Decode parses the result of Encode. The definition shares no memory with spec.
func Decode(spec []byte) (*Definition, error) {
	args, err := Args(spec)
	if err != nil {
		return nil, err
	}
	return Parse(args)
}
