package index

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"strings"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/internal/varint"
	"github.com/larder-db/larder/search/schema"
)

// formatVersion changes with the layout, and with the way in which values become postings.
const formatVersion = 2

// longKeysVersion is formatVersion with entries of keys beyond source.MaxKeyBytes.
const longKeysVersion = 3

// upgradableVersion lacks the segments of compounds, the sets of documents that have a text field, documents with several
// vectors in a field, and the documents of importing slots. Batch.Upgrade adds them.
const upgradableVersion = 1

// The kinds of keys; see the package comment.
const (
	kindProgress   = 'P'
	kindDefinition = 'D'
	kindCounters   = 'S'
	kindBackfill   = 'B'

	kindKey     = 'k'
	kindRecord  = 'd'
	kindWord    = 'w'
	kindNumber  = 'n'
	kindPoint   = 'g'
	kindExpiry  = 'e'
	kindTag     = 't'
	kindPresent = 'p'
	kindFree    = 'f'
	kindVector  = 'v'
	kindLayer   = 'x'

	kindOversized  = 'o'
	kindOmitted    = 'm'
	kindUnreadable = 'u'
)

// The kinds of expiry times.
const (
	keyExpiry = iota
	fieldExpiry
)

// stemMark precedes a stem in the place of a word. No word contains it.
const stemMark = "\x01"

// errDamaged is wrapped by errors about records that cannot be decoded.
var errDamaged = errors.New("a record of the search index is damaged")

// A list names a set of postings: it is their key without the index number, and without the ID or chunk.

func fieldList(kind byte, f *schema.Field) []byte {
	return binary.BigEndian.AppendUint16(append(make([]byte, 0, 32), kind), uint16(f.Number))
}

// layerList returns the prefix of the vector index that has each document's vector at one position of a field.
func layerList(f *schema.Field, layer int) []byte {
	if layer == 0 {
		return fieldList(kindVector, f)
	}
	return binary.BigEndian.AppendUint16(fieldList(kindLayer, f), uint16(layer))
}

func wordList(word string) []byte {
	return append(append(append(make([]byte, 0, len(word)+2), kindWord), word...), 0)
}

// maxTagBytes is the length beyond which the rest of a tag is replaced by its hash. Only exact queries see that part.
const maxTagBytes = 1024

// tagPrefix returns the common prefix of the lists of all tags that begin with prefix.
func tagPrefix(f *schema.Field, prefix string) []byte {
	return append(fieldList(kindTag, f), strings.ReplaceAll(prefix, "\x00", "\x00\xff")...)
}

func tagList(f *schema.Field, tag string) []byte {
	if len(tag) > maxTagBytes {
		sum := xxh3.HashString128(tag).Bytes()
		tag = tag[:maxTagBytes] + string(sum[:])
	}
	return append(tagPrefix(f, tag), 0, 0)
}

// tagOf is the inverse of tagList. Of a long tag, it returns the start without the hash.
func tagOf(list []byte) string {
	tag := strings.ReplaceAll(string(list[3:len(list)-2]), "\x00\xff", "\x00")
	return tag[:min(len(tag), maxTagBytes)]
}

func expiryList(at int64, kind byte) []byte {
	return append(binary.BigEndian.AppendUint64([]byte{kindExpiry}, uint64(at)), kind)
}

// isSet reports whether the postings of a list are stored in chunks, rather than one by one.
func isSet(list []byte) bool {
	return list[0] == kindTag || list[0] == kindPresent || list[0] == kindFree
}

// appendNumber encodes n so that the bytes have the order of the numbers.
func appendNumber(b []byte, n float64) []byte {
	if n == 0 {
		n = 0 // not -0
	}
	bits := math.Float64bits(n)
	if n < 0 {
		return binary.BigEndian.AppendUint64(b, ^bits)
	}
	return binary.BigEndian.AppendUint64(b, bits|1<<63)
}

func decodeNumber(b []byte) float64 {
	bits := binary.BigEndian.Uint64(b)
	if bits>>63 == 0 {
		return math.Float64frombits(^bits)
	}
	return math.Float64frombits(bits &^ (1 << 63))
}

// numberBytes is the size of an index number, an ID and a chunk number in a key.
const numberBytes = 4

// appendKey appends the key of a list, or of a prefix of lists, in the index with the given number.
func appendKey(b []byte, number uint32, list []byte) []byte {
	return append(binary.BigEndian.AppendUint32(b, number), list...)
}

// appendPostingKey appends the key of one posting, or of one chunk.
func appendPostingKey(b []byte, number uint32, list []byte, id uint32) []byte {
	return binary.BigEndian.AppendUint32(appendKey(b, number, list), id)
}

// splitPostingKey is the inverse of appendPostingKey.
func splitPostingKey(key []byte) (list []byte, id uint32) {
	end := len(key) - numberBytes
	return key[numberBytes:end], binary.BigEndian.Uint32(key[end:])
}

// metaKey returns the key of a record that describes an index.
func metaKey(kind byte, number uint32) []byte { return appendPostingKey(nil, 0, []byte{kind}, number) }

// successor returns the smallest key that is greater than all keys with the prefix, which must not consist of 0xff.
func successor(prefix []byte) []byte {
	end := len(prefix)
	for prefix[end-1] == 0xff {
		end--
	}
	next := bytes.Clone(prefix[:end])
	next[end-1]++
	return next
}

// decodeError returns errDamaged if d has met a malformed field.
func decodeError(d *varint.Decoder) error {
	if d.Failed {
		return errDamaged
	}
	return nil
}
