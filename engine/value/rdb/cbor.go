package rdb

import (
	"math"
	"strconv"

	"github.com/larder-db/larder/engine/value/document"
)

// Later versions of RedisJSON store documents as CBOR (RFC 8949) with definite lengths. Arrays of numbers of one type are a tag of RFC 8746 and their
// bytes. Tag 6 before a string defines a shared one, which gets the next number, and tag 7 before a number stands for that string.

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
	tagDefine = 6
	tagRefer  = 7

	// mostText is how long the text of a document may get: no element of a tree that is small enough needs more, but for escapes.
	mostText = 4 * document.MostBytes
)

// sharedStrings are the strings that documents refer to by number.
type sharedStrings struct {
	bytes   []byte
	ends    []uint32
	defined uint32 // how many there have been, the forgotten ones included
}

func (s *sharedStrings) define(text []byte) error {
	if s == nil || len(s.bytes)+len(text)+4*len(s.ends) > maxShared {
		return damaged("too many strings are shared by documents")
	}
	s.bytes = append(s.bytes, text...)
	s.ends = append(s.ends, uint32(len(s.bytes)))
	s.defined++
	return nil
}

func (s *sharedStrings) find(number uint64) ([]byte, error) {
	if s == nil || number >= uint64(len(s.ends)) {
		return nil, damaged("a document shares a string that is not there")
	}
	from := uint32(0)
	if number > 0 {
		from = s.ends[number-1]
	}
	return s.bytes[from:s.ends[number]], nil
}

// cborReader turns CBOR into JSON text, which document.Parse checks afterwards.
type cborReader struct {
	r      reader
	shared *sharedStrings
	text   []byte
}

func cborText(b []byte, shared *sharedStrings) ([]byte, error) {
	c := cborReader{r: reader{b: b}, shared: shared}
	if err := c.value(document.MostDepth); err != nil {
		return nil, err
	}
	if len(c.r.b) > 0 {
		return nil, damaged("bytes after the end of a document")
	}
	return c.text, nil
}

// cborHead is the beginning of a value: its major type, and a number that has so many bytes of its own.
type cborHead struct {
	major, width byte
	n            uint64
}

func (c *cborReader) head() (h cborHead, err error) {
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
		return h, damaged("a value of unknown length in a document")
	}
	h.width, h.n = 1<<(h.n-firstWide), 0
	b, err = c.r.take(uint64(h.width))
	for _, x := range b {
		h.n = h.n<<8 | uint64(x)
	}
	return h, err
}

// expect reads the head of a value that must be of a major type.
func (c *cborReader) expect(major byte) (uint64, error) {
	h, err := c.head()
	if err == nil && h.major != major {
		err = damaged("a tag before the wrong kind of value in a document")
	}
	return h.n, err
}

// content reads a string or bytes.
func (c *cborReader) content(major byte) ([]byte, error) {
	n, err := c.expect(major)
	if err != nil {
		return nil, err
	}
	return c.r.take(n)
}

func (c *cborReader) value(depth int) error {
	h, err := c.head()
	if err != nil {
		return err
	}
	if len(c.text) > mostText {
		return damaged("the document is too large")
	}
	switch h.major {
	case cborUnsigned:
		c.text = strconv.AppendUint(c.text, h.n, 10)
	case cborNegative:
		if h.n > math.MaxInt64 {
			return damaged("an integer beyond 64 bits in a document")
		}
		c.text = strconv.AppendInt(c.text, -1-int64(h.n), 10)
	case cborString:
		return c.quote(c.r.take(h.n))
	case cborArray:
		return c.container("[]", h.n, depth)
	case cborMap:
		return c.container("{}", h.n, depth)
	case cborTag:
		return c.tagged(h.n)
	case cborSimple:
		return c.simple(h)
	default:
		return damaged("bytes without a tag in a document")
	}
	return nil
}

func (c *cborReader) quote(s []byte, err error) error {
	if err == nil && len(s) > document.MostBytes {
		return damaged("the document is too large")
	}
	c.text = document.AppendQuoted(c.text, s)
	return err
}

// container reads n elements or members.
func (c *cborReader) container(brackets string, n uint64, depth int) error {
	if depth == 0 {
		return damaged("the document is too deep")
	}
	c.text = append(c.text, brackets[0])
	for i := range n {
		if i > 0 {
			c.text = append(c.text, ',')
		}
		if brackets[0] == '{' {
			if err := c.value(0); err != nil {
				return err
			}
			c.text = append(c.text, ':')
		}
		if err := c.value(depth - 1); err != nil {
			return err
		}
	}
	c.text = append(c.text, brackets[1])
	return nil
}

// simple reads a truth value, null, or a floating point number.
func (c *cborReader) simple(h cborHead) error {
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
		return damaged("an unknown value in a document")
	}
	return nil
}

// numberTypes are the tags of arrays of little-endian numbers.
var numberTypes = map[uint64]struct {
	width  int
	append func(dst []byte, bits uint64) []byte
}{
	64: {1, appendUnsigned}, 69: {2, appendUnsigned}, 70: {4, appendUnsigned}, 71: {8, appendUnsigned},
	72: {1, appendSigned[int8]}, 77: {2, appendSigned[int16]}, 78: {4, appendSigned[int32]}, 79: {8, appendSigned[int64]},
	84: {2, appendFloat16}, 85: {4, appendFloat32}, 86: {8, appendFloat64},
	1 << 16: {2, func(dst []byte, bits uint64) []byte { return appendFloat32(dst, bits<<16) }}, // bfloat16, a tag of RedisJSON's own
}

func (c *cborReader) tagged(tag uint64) error {
	switch tag {
	case tagDefine:
		s, err := c.content(cborString)
		if err == nil {
			err = c.shared.define(s)
		}
		return c.quote(s, err)
	case tagRefer:
		number, err := c.expect(cborUnsigned)
		if err != nil {
			return err
		}
		return c.quote(c.shared.find(number))
	}
	b, err := c.content(cborBytes)
	if err != nil {
		return err
	}
	typ, known := numberTypes[tag]
	if !known || len(b)%typ.width != 0 || len(b)/typ.width > document.MostBytes/8 {
		return damaged("an array of numbers in a document")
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

// appendFloat64 writes an exponent always, so that the number is not read as an integer. JSON has no infinities: they become null, as in Redis.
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

// appendFloat16 takes a sign, 5 bits of an exponent and 10 of a fraction.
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
