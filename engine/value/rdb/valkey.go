package rdb

import (
	"encoding/binary"
	"fmt"

	"github.com/larder-db/larder/engine/value"
)

// Valkey shares the formats of Redis up to 7.2, and refuses the later versions. Valkey 9 has its own version for hashes with
// deadlines (valkeyFields). Its JSON module reads documents as text. It has no counterpart of the other later types.

// laterValkeyTypes describes the types of later versions of Valkey, which Larder cannot read.
var laterValkeyTypes = map[byte]string{
	23: "a path hash of Valkey 9.2",
	24: "a set with member TTLs of Valkey 10",
}

// valkeyCompressedMagic begins a file that Valkey 9.2 has compressed as a whole.
const valkeyCompressedMagic = "VCS"

var errValkeyCompressed = fmt.Errorf("%w: Valkey has compressed the whole file: run CONFIG SET rdbcompression no there, and save it again", ErrUnknown)

// isSharedWithValkey reports whether Redis and Valkey both read the part as it is.
func (p Part) isSharedWithValkey() bool {
	if p.typ == typeModule {
		return p.moduleID == documentType
	}
	return p.typ < typeHashTTLRC
}

// checkValkeyHas returns an error if Valkey has no type for the object.
func checkValkeyHas(o Object) error {
	switch {
	case o.Kind == value.Set && o.Timed != nil:
		return fmt.Errorf("%w: Valkey has no TTLs of set members", ErrKind)
	case o.Kind.IsModule() && o.Kind != value.JSON:
		return fmt.Errorf("%w: Valkey lacks the type %s", ErrKind, o.Kind)
	}
	return nil
}

// writeValkeyHash writes a hash with deadlines.
func (f *FileWriter) writeValkeyHash(it *Item, o Object) (err error) {
	b := appendLength(f.appendKeyHeader(it, typeHashTTLRC), uint64(o.Len))
	for field := range o.Timed {
		if field.Deadline == 0 {
			field.Deadline = -1
		}
		b = appendString(appendString(b, field.Name), field.Value)
		b = binary.LittleEndian.AppendUint64(b, uint64(field.Deadline))
		if b, err = f.flushIfFull(b); err != nil {
			return err
		}
	}
	return f.setBuffer(b)
}
