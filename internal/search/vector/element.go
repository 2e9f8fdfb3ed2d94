package vector

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
)

var elementBytes = [...]int{Float32: 4, Float64: 8, Float16: 2, BFloat16: 2, Int8: 1, Uint8: 1}

var errNotFinite = errors.New("the vector has an element that is NaN, infinite or too large for FLOAT32")

// Bytes returns the size of an encoded vector.
func (s Spec) Bytes() int { return s.Dim * elementBytes[s.Type] }

// Decode returns the elements of blob. It overwrites dst if that is large enough. Blobs of the wrong size, and elements
// that are not finite as a float32, are errors.
func (s Spec) Decode(dst []float32, blob []byte) ([]float32, error) {
	if len(blob) != s.Bytes() {
		return nil, fmt.Errorf("vector blob size (%d) does not match index's expected size (%d)", len(blob), s.Bytes())
	}
	dst = resize(dst, s.Dim)
	switch s.Type {
	case Float32:
		decodeFloats(dst, blob)
	case Float64:
		for i := range dst {
			dst[i] = float32(math.Float64frombits(binary.LittleEndian.Uint64(blob[8*i:])))
		}
	case Float16:
		for i := range dst {
			dst[i] = fromFloat16(binary.LittleEndian.Uint16(blob[2*i:]))
		}
	case BFloat16:
		for i := range dst {
			dst[i] = math.Float32frombits(uint32(binary.LittleEndian.Uint16(blob[2*i:])) << 16)
		}
	case Int8:
		for i, b := range blob {
			dst[i] = float32(int8(b))
		}
	case Uint8:
		for i, b := range blob {
			dst[i] = float32(b)
		}
	}
	if !allFinite(dst) {
		return nil, errNotFinite
	}
	return dst, nil
}

// fromFloat16 converts an IEEE 754 half-precision number.
func fromFloat16(h uint16) float32 {
	sign, magnitude := uint32(h&0x8000)<<16, uint32(h&0x7fff)<<13
	if h&0x7c00 == 0x7c00 {
		return math.Float32frombits(sign | magnitude | 0x7f800000)
	}
	// The product corrects the exponent's bias, and normalizes subnormal numbers.
	return math.Float32frombits(sign|magnitude) * 0x1p112
}

// resize returns a slice of length n with arbitrary contents, reusing s if possible.
func resize[T any](s []T, n int) []T { return slices.Grow(s[:0], n)[:n] }
