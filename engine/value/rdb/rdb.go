// Package rdb reads and writes values in the format of Redis's RDB files and DUMP payloads.
//
// A payload is one object and a footer:
//
//	type     1 byte     the object's kind and encoding
//	object   …          depends on the type
//	version  2 bytes    RDB version, little-endian
//	checksum 8 bytes    CRC-64 (Jones) of all preceding bytes, little-endian
//
// Lengths and small integers share one encoding, whose form is given by the two highest bits of the first byte:
//
//	00xxxxxx                    a length of 6 bits
//	01xxxxxx 1 byte             a length of 14 bits, big-endian
//	10000000 4 bytes            a length of 32 bits, big-endian
//	10000001 8 bytes            a length of 64 bits, big-endian
//	11xxxxxx                    not a length: x selects a special form of string
//
// A string is a length followed by its bytes, or has a special form. For x = 0, 1 and 2, a little-endian integer of 8, 16 or 32
// bits follows, and the string is its decimal text. For x = 3, the compressed length, the original length and LZF-compressed bytes
// follow.
//
// A collection is a count followed by its elements: strings, pairs of strings for a hash, or strings with scores for a sorted set.
// It may instead be packed into one or more strings, in the formats that packed.go describes.
//
// The package reads everything that Redis 2.6 to 7.2 writes, hashes and sets with deadlines (timed.go), the streams of Redis 8.8,
// compact hashes (compact.go), bitmaps (bitmap.go), and the values of some modules (module.go). Portable converts payloads of later
// versions for ParseDump. The package writes what Redis 7.0 would write for the same contents, except for collections that have
// deadlines or that Redis would pack.
//
// Invariants:
//
//   - No allocation trusts a length in the input. The input must contain as many bytes as a length claims, and a compressed string
//     is measured before it is decompressed. The one exception is a bitmap, which may claim up to MaxString bytes.
//   - An object is validated to its end before its first element is returned. Its elements are then decoded again, one at a time,
//     so that the decoded object is never in memory as a whole.
package rdb

import (
	"errors"
	"fmt"
	"iter"

	"github.com/larder-db/larder/engine/value"
)

const (
	// Version is the RDB version that is written by default, that of Redis 7.0.
	Version = 10
	// OldVersion is the RDB version of Redis 4.0, the lowest in which payloads are written.
	OldVersion = 8
	// TimedVersion is the RDB version of Redis 7.4, the first in which hash fields can have deadlines.
	TimedVersion = 12
	// MaxVersion is the highest version of a payload that can be read without Portable.
	MaxVersion = TimedVersion
	// ValkeyVersion is the RDB version of Valkey 9, the first that is specific to Valkey.
	ValkeyVersion = 80

	version7_2 = 11

	// MaxString is the maximum length of a string that is read, in bytes. It equals Redis's default limit.
	MaxString = 512 << 20
	// maxExpandedBytes limits the total size to which the compressed data of one payload may expand.
	maxExpandedBytes = 2 * MaxString
	// maxSharedBytes limits the memory of a file's hash templates, and that of the strings that its documents share.
	maxSharedBytes = 2 * MaxString
)

var (
	// ErrFooter is wrapped by errors about a payload whose version or checksum is wrong.
	ErrFooter = errors.New("DUMP payload version or checksum are wrong")
	// ErrFormat is wrapped by errors about a malformed object.
	ErrFormat = errors.New("bad data format")
	// ErrEmpty is returned for a collection without elements, which no key can hold. It wraps ErrFormat.
	ErrEmpty = fmt.Errorf("%w: the collection is empty", ErrFormat)
	// ErrKind is wrapped by errors about an object that cannot be serialized.
	ErrKind = errors.New("kind of value cannot be serialized")
)

// The object types, by their numbers in RDB files.
const (
	typeString        = 0
	typeList          = 1
	typeSet           = 2
	typeZSetText      = 3 // scores as decimal text
	typeHash          = 4
	typeZSet          = 5 // scores in binary
	typeHashZipmap    = 9
	typeListZiplist   = 10
	typeIntset        = 11
	typeZSetZiplist   = 12
	typeHashZiplist   = 13
	typeListZiplists  = 14
	typeHashListpack  = 16
	typeZSetListpack  = 17
	typeListListpacks = 18
	typeSetListpack   = 20

	typeStream  = 15 // Redis 5 to 6.2
	typeStream2 = 19 // Redis 7.0
	typeStream3 = 21 // Redis 7.2

	typeHashTTLRC         = 22 // these four are described in timed.go; for 22 in Valkey, see typeValkeyHashTTL
	typeHashListpackTTLRC = 23
	typeHashTTL           = 24
	typeHashListpackTTL   = 25

	typeStream4 = 26 // Redis 8.6; this and the following types are read in files, and in payloads through Portable
	typeStream5 = 27 // Redis 8.8

	typeArray = 28 // Redis 8.8; not supported

	typeCompactPacked    = 29 // Redis 8.10; these four are described in compact.go
	typeCompactPackedRef = 30
	typeCompactPlain     = 31
	typeCompactPlainRef  = 32

	typeBitmap = 33 // Redis 8.12; see bitmap.go

	typeSetListpackTTL = 34 // Redis 8.12; these two are described in timed.go
	typeSetTTL         = 35

	typeRateLimit = 36 // not supported

	// typeValkeyHashTTL is the internal number for type 22 in data written by Valkey, whose layout differs from that of Redis. It
	// never occurs in a file.
	typeValkeyHashTTL = 240
)

// Object is a value outside the keyspace. A slice that one of its iterators yields is valid until the next iteration.
type Object struct {
	Kind   value.Kind
	String []byte // the bytes of a string, or the stored form of a document, filter or sketch

	Len      int                        // number of a collection's elements, fields or members; at least 1
	Elements iter.Seq[[]byte]           // of a list or a set
	Fields   iter.Seq2[[]byte, []byte]  // of a hash
	Scores   iter.Seq2[[]byte, float64] // of a sorted set
	Stream   *Stream                    // of a stream, whose Len may be 0

	Timed         iter.Seq[value.Field] // Fields, or a set's Elements, with their deadlines; nil for a collection without deadlines
	FirstDeadline int64                 // the earliest deadline in Unix milliseconds; required for writing if Timed is set
}
