package vector

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/larder-db/larder/search/vector/kernel"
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
		decodeFloat32(dst, blob)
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

// Distance returns the distance between two finite vectors of the same length. The result is finite. Under Cosine, a zero
// vector has distance 1 from every vector.
func (s Spec) Distance(a, b []float32) float64 {
	sums := kernel.Sum(a, b)
	switch {
	case s.Metric == L2:
		return sums.SquaredL2
	case s.Metric == IP:
		return 1 - sums.AB
	case sums.AA == 0 || sums.BB == 0:
		return 1
	}
	return min(max(1-sums.AB/math.Sqrt(sums.AA*sums.BB), 0), 2)
}

// check returns an error unless v is a valid vector for s.
func (s Spec) check(v []float32) error {
	if len(v) != s.Dim {
		return fmt.Errorf("the vector has %d elements, but the index expects %d", len(v), s.Dim)
	}
	if !allFinite(v) {
		return errNotFinite
	}
	return nil
}

func allFinite(v []float32) bool { return isFinite(kernel.Sum(v, v).AA) }

func isFinite(x float64) bool { return x-x == 0 }

// decodeFloat32 fills dst from little-endian elements. It is unrolled because every exact distance depends on it.
func decodeFloat32(dst []float32, blob []byte) {
	for ; len(dst) >= 4 && len(blob) >= 16; dst, blob = dst[4:], blob[16:] {
		dst[0] = math.Float32frombits(binary.LittleEndian.Uint32(blob))
		dst[1] = math.Float32frombits(binary.LittleEndian.Uint32(blob[4:]))
		dst[2] = math.Float32frombits(binary.LittleEndian.Uint32(blob[8:]))
		dst[3] = math.Float32frombits(binary.LittleEndian.Uint32(blob[12:]))
	}
	for i := range dst {
		dst[i] = math.Float32frombits(binary.LittleEndian.Uint32(blob[4*i:]))
	}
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
