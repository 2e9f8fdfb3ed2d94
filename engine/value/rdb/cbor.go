package rdb

import (
	"math"
	"strconv"

	"github.com/larder-db/larder/engine/value/document"
)

// Later versions of RedisJSON store documents as CBOR (RFC 8949) with definite lengths. An array of numbers of one type is stored
// as a typed array (RFC 8746): a tag, followed by the raw bytes. Tag 6 before a string defines a shared string and assigns it the
// next number, and tag 7 before a number refers to that string.

// The major types of CBOR.
const (
	cborUnsigned = iota
	cborNegative
	cborBytes
	cborString
	cborArray
	cborMap
	cborTag
	cborSimple
)

const (
	tagDefineString = 6
	tagStringRef    = 7

	// maxDocumentText limits the JSON text of a document. Apart from escapes, no document within document.MostBytes needs more.
	maxDocumentText = 4 * document.MostBytes
)

// sharedStrings is the table of strings that documents refer to by number. A nil table permits neither definitions nor references.
type sharedStrings struct {
	bytes   []byte   // the concatenated strings
	ends    []uint32 // the offset in bytes at which each string ends
	defined uint32   // total number of definitions, including those before the table was reset
}

// define adds text to the table, under the next number.
func (s *sharedStrings) define(text []byte) error {
	if s == nil || len(s.bytes)+len(text)+4*len(s.ends) > maxSharedBytes {
		return formatError("the shared strings of JSON documents are too large or not permitted here")
	}
	s.bytes = append(s.bytes, text...)
	s.ends = append(s.ends, uint32(len(s.bytes)))
	s.defined++
	return nil
}

// lookup returns the string with the given number.
func (s *sharedStrings) lookup(number uint64) ([]byte, error) {
	if s == nil || number >= uint64(len(s.ends)) {
		return nil, formatError("a JSON document refers to an undefined shared string")
	}
	from := uint32(0)
	if number > 0 {
		from = s.ends[number-1]
	}
	return s.bytes[from:s.ends[number]], nil
}

// cborReader converts CBOR to JSON text, which document.Parse validates afterwards.
type cborReader struct {
	r      reader
	shared *sharedStrings
	text   []byte
}

// cborToJSON converts b, which must be exactly one CBOR value, to JSON text.
func cborToJSON(b []byte, shared *sharedStrings) ([]byte, error) {
	c := cborReader{r: reader{b: b}, shared: shared}
	if err := c.convertValue(document.MostDepth); err != nil {
		return nil, err
	}
	if len(c.r.b) > 0 {
		return nil, formatError("trailing bytes after a JSON document")
	}
	return c.text, nil
}

// cborHead is the head of a CBOR value: its major type, and its argument n, which was encoded in width additional bytes.
type cborHead struct {
	major, width byte
	n            uint64
}

func (c *cborReader) readHead() (h cborHead, err error) {
	const firstWide, lastWide = 24, 27
	b, err := c.r.take(1)
	if err != nil {
		return h, err
	}
	h = cborHead{major: b[0] >> 5, n: uint64(b[0] & 31)}
	switch {
	case h.n < firstWide:
		return h, nil
	case h.n > lastWide:
		return h, formatError("a value of indefinite length in a JSON document")
	}
	h.width, h.n = 1<<(h.n-firstWide), 0
	b, err = c.r.take(uint64(h.width))
	for _, x := range b {
		h.n = h.n<<8 | uint64(x)
	}
	return h, err
}

// expect reads a head of the given major type, and returns its argument.
func (c *cborReader) expect(major byte) (uint64, error) {
	h, err := c.readHead()
	if err == nil && h.major != major {
		err = formatError("a tag precedes a value of the wrong type in a JSON document")
	}
	return h.n, err
}

// readBytes reads a text string or byte string of the given major type.
func (c *cborReader) readBytes(major byte) ([]byte, error) {
	n, err := c.expect(major)
	if err != nil {
		return nil, err
	}
	return c.r.take(n)
}

// convertValue reads one value with at most depth levels of containers, and appends it to c.text.
func (c *cborReader) convertValue(depth int) error {
	h, err := c.readHead()
	if err != nil {
		return err
	}
	if len(c.text) > maxDocumentText {
		return formatError("the JSON document is too large")
	}
	switch h.major {
	case cborUnsigned:
		c.text = strconv.AppendUint(c.text, h.n, 10)
	case cborNegative:
		if h.n > math.MaxInt64 {
			return formatError("an integer in a JSON document exceeds 64 bits")
		}
		c.text = strconv.AppendInt(c.text, -1-int64(h.n), 10)
	case cborString:
		return c.appendQuoted(c.r.take(h.n))
	case cborArray:
		return c.convertContainer("[]", h.n, depth)
	case cborMap:
		return c.convertContainer("{}", h.n, depth)
	case cborTag:
		return c.convertTagged(h.n)
	case cborSimple:
		return c.convertSimple(h)
	default:
		return formatError("an untagged byte string in a JSON document")
	}
	return nil
}

// appendQuoted appends s to c.text as a JSON string, and passes on err, the error of the call that produced s.
func (c *cborReader) appendQuoted(s []byte, err error) error {
	if err == nil && len(s) > document.MostBytes {
		return formatError("the JSON document is too large")
	}
	c.text = document.AppendQuoted(c.text, s)
	return err
}

// convertContainer converts an array of n elements if brackets is "[]", or a map of n members if it is "{}".
func (c *cborReader) convertContainer(brackets string, n uint64, depth int) error {
	if depth == 0 {
		return formatError("the JSON document is nested too deeply")
	}
	c.text = append(c.text, brackets[0])
	for i := range n {
		if i > 0 {
			c.text = append(c.text, ',')
		}
		if brackets[0] == '{' {
			if err := c.convertValue(0); err != nil {
				return err
			}
			c.text = append(c.text, ':')
		}
		if err := c.convertValue(depth - 1); err != nil {
			return err
		}
	}
	c.text = append(c.text, brackets[1])
	return nil
}

// convertSimple converts a Boolean, null, or a floating-point number.
func (c *cborReader) convertSimple(h cborHead) error {
	const first = 20
	words := [...]string{"false", "true", "null"}
	switch {
	case h.width == 0 && h.n >= first && h.n-first < uint64(len(words)):
		c.text = append(c.text, words[h.n-first]...)
	case h.width == 2:
		c.text = appendFloat16(c.text, h.n)
	case h.width == 4:
		c.text = appendFloat32(c.text, h.n)
	case h.width == 8:
		c.text = appendFloat64(c.text, h.n)
	default:
		return formatError("an unknown simple value in a JSON document")
	}
	return nil
}

// typedArrays maps the tags of little-endian typed arrays to the width and formatter of their elements.
var typedArrays = map[uint64]struct {
	width  int
	append func(dst []byte, bits uint64) []byte
}{
	64: {1, appendUnsigned}, 69: {2, appendUnsigned}, 70: {4, appendUnsigned}, 71: {8, appendUnsigned},
	72: {1, appendSigned[int8]}, 77: {2, appendSigned[int16]}, 78: {4, appendSigned[int32]}, 79: {8, appendSigned[int64]},
	84: {2, appendFloat16}, 85: {4, appendFloat32}, 86: {8, appendFloat64},
	1 << 16: {2, func(dst []byte, bits uint64) []byte { return appendFloat32(dst, bits<<16) }}, // bfloat16, a tag specific to RedisJSON
}

// convertTagged converts the value after a tag: the definition of a shared string, a reference to one, or a typed array.
func (c *cborReader) convertTagged(tag uint64) error {
	switch tag {
	case tagDefineString:
		s, err := c.readBytes(cborString)
		if err == nil {
			err = c.shared.define(s)
		}
		return c.appendQuoted(s, err)
	case tagStringRef:
		number, err := c.expect(cborUnsigned)
		if err != nil {
			return err
		}
		return c.appendQuoted(c.shared.lookup(number))
	}
	b, err := c.readBytes(cborBytes)
	if err != nil {
		return err
	}
	typ, known := typedArrays[tag]
	if !known || len(b)%typ.width != 0 || len(b)/typ.width > document.MostBytes/8 {
		return formatError("an invalid array of numbers in a JSON document")
	}
	c.text = append(c.text, '[')
	for at := 0; at < len(b); at += typ.width {
		if at > 0 {
			c.text = append(c.text, ',')
		}
		c.text = typ.append(c.text, littleEndian(b[at:at+typ.width]))
	}
	c.text = append(c.text, ']')
	return nil
}

func appendUnsigned(dst []byte, bits uint64) []byte { return strconv.AppendUint(dst, bits, 10) }

func appendSigned[N int8 | int16 | int32 | int64](dst []byte, bits uint64) []byte {
	return strconv.AppendInt(dst, int64(N(bits)), 10)
}

// appendFloat64 formats the float64 with the given bits. It always writes an exponent, so that the number is not parsed as an
// integer. JSON has no infinities or NaN, so they become null, as in Redis.
func appendFloat64(dst []byte, bits uint64) []byte {
	f := math.Float64frombits(bits)
	if math.IsInf(f, 0) || math.IsNaN(f) {
		return append(dst, "null"...)
	}
	return strconv.AppendFloat(dst, f, 'e', -1, 64)
}

func appendFloat32(dst []byte, bits uint64) []byte {
	return appendFloat64(dst, math.Float64bits(float64(math.Float32frombits(uint32(bits)))))
}

// appendFloat16 formats a half-precision float: a sign, 5 bits of exponent and 10 bits of fraction.
func appendFloat16(dst []byte, bits uint64) []byte {
	f := float64(bits & 0x3ff)
	switch exponent := int(bits >> 10 & 31); exponent {
	case 0:
		f = math.Ldexp(f, -24)
	case 31:
		f = math.Inf(1)
	default:
		f = math.Ldexp(f+1024, exponent-25)
	}
	return appendFloat64(dst, math.Float64bits(f)|bits>>15<<63)
}
