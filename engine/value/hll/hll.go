// Package hll implements HyperLogLog, which estimates the number of distinct elements in a set. Sketches are byte for byte in
// Redis's format, so that each server can continue with a string that the other wrote.
//
// An element's hash selects one of 16384 registers. The register holds 1 plus the longest run of trailing zeros seen in the
// remaining bits of such hashes. A sketch is a string in one of two encodings. Integers are little-endian:
//
//	magic     4 bytes   "HYLL"
//	encoding  1 byte    0 dense, 1 sparse
//	unused    3 bytes
//	count     8 bytes   the cached estimate; the highest bit is set if it is stale
//	dense:    registers of 6 bits each, the first in the lowest bits of the first byte
//	sparse:   runs of registers
//	  00nnnnnn            n+1 registers that are 0
//	  01nnnnnn nnnnnnnn   likewise, with a 14-bit n
//	  1vvvvvnn            n+1 registers that are v+1
//
// A sketch starts sparse, and becomes dense when it would exceed 3000 bytes or a register would exceed 32. The size limit is
// configurable in redis-server. Here it is fixed, because the results of log entries depend on it.
package hll

import (
	"encoding/binary"
	"errors"
	"math"
	"math/bits"

	"github.com/larder-db/larder/engine/value"
)

const (
	magic          = "HYLL"
	dense          = 0
	sparse         = 1
	headerSize     = 16
	registers      = 1 << indexBits
	indexBits      = 14
	runBits        = 64 - indexBits // bits of the hash in which zeros are counted
	registerBits   = 6              // in the dense encoding
	registerMask   = 1<<registerBits - 1
	denseSize      = headerSize + registers*registerBits/8
	maxSparseBytes = 3000
	staleFlag      = 0x80 // in the last byte of the header
)

// ErrDamaged is returned when the runs of a sparse sketch are truncated or do not add up to the number of registers.
var ErrDamaged = errors.New("the sketch is damaged")

// Registers holds the decoded registers of a sketch, or of the union of several.
type Registers [registers]uint8

// New returns an empty sparse sketch.
func New() []byte {
	b := append(make([]byte, 0, headerSize+2), magic...)
	b = append(b, sparse)
	b = b[:headerSize]
	return appendZeros(b, registers)
}

// Is reports whether b has a valid header and, if it is dense, the right length. It does not check the runs of a sparse sketch.
func Is(b []byte) bool {
	return len(b) >= headerSize && string(b[:len(magic)]) == magic && b[4] <= sparse && (b[4] == sparse || len(b) == denseSize)
}

// IsDense reports whether the sketch b has the dense encoding.
func IsDense(b []byte) bool { return b[4] == dense }

// seed is the hash seed that Redis uses.
const seed = 0xadc83b19

// Place hashes element, and returns the index of its register and the value to which that register must be raised.
func Place(element []byte) (register int, run uint8) {
	h := value.Murmur(element, seed)
	return int(h % registers), uint8(bits.TrailingZeros64(h>>indexBits|1<<runBits)) + 1
}

// Get returns a register of the dense sketch b.
func Get(b []byte, register int) uint8 {
	at, shift := headerSize+register*registerBits/8, register*registerBits%8
	v := uint(b[at]) >> shift
	if shift > 8-registerBits {
		v |= uint(b[at+1]) << (8 - shift)
	}
	return uint8(v & registerMask)
}

// Put sets a register of the dense sketch b.
func Put(b []byte, register int, run uint8) {
	at, shift := headerSize+register*registerBits/8, register*registerBits%8
	b[at] = b[at]&^byte(registerMask<<shift) | run<<shift
	if shift > 8-registerBits {
		b[at+1] = b[at+1]&^byte(registerMask>>(8-shift)) | run>>(8-shift)
	}
}

// Outdate marks the cached estimate of the sketch b as stale.
func Outdate(b []byte) { b[headerSize-1] |= staleFlag }

// Merge sets each register to the maximum of itself and the corresponding register of the sketch b.
func (r *Registers) Merge(b []byte) error {
	if IsDense(b) {
		r.mergeDense(b[headerSize:denseSize])
		return nil
	}
	return eachRun(b, func(first int, run run) {
		if run.value > 0 {
			for i := first; i < first+run.length; i++ {
				r[i] = max(r[i], run.value)
			}
		}
	})
}

// groupSize is the number of bytes that eight dense registers take.
const groupSize = registerBits

// unpack returns the first eight dense registers in packed, one in each byte.
func unpack(packed []byte) uint64 {
	x := uint64(binary.LittleEndian.Uint32(packed)) | uint64(binary.LittleEndian.Uint16(packed[4:]))<<32
	x = x&0xffffff | x>>24<<32
	x = x&0x00000fff_00000fff | x&0x00fff000_00fff000<<4
	return x&0x003f_003f_003f_003f | x&0x0fc0_0fc0_0fc0_0fc0<<2
}

// mergeDense is Merge for the registers of a dense sketch. It takes eight maximums at a time, without a branch.
func (r *Registers) mergeDense(packed []byte) {
	const highBits = 0x80808080_80808080
	for own := r[:]; len(packed) >= groupSize; own, packed = own[8:], packed[groupSize:] {
		a, b := binary.LittleEndian.Uint64(own), unpack(packed)
		keepsOwn := (((a | highBits) - b) & highBits) >> 7 * 0xff
		binary.LittleEndian.PutUint64(own, a&keepsOwn|b&^keepsOwn)
	}
}

// Raised iterates over the registers above zero, in ascending order.
func (r *Registers) Raised(yield func(register int, run uint8) bool) {
	for first := 0; first < registers; first += 8 {
		for eight := binary.LittleEndian.Uint64(r[first:]); eight != 0; {
			shift := bits.TrailingZeros64(eight) &^ 7
			if !yield(first+shift/8, uint8(eight>>shift)) {
				return
			}
			eight &^= 0xff << shift
		}
	}
}

// MergeDense raises each register of the dense sketch to to that of the dense sketch from, without unpacking them.
func MergeDense(to, from []byte) {
	const step = 20 * registerBits / 8
	le := binary.LittleEndian
	own, other := (*[denseSize]byte)(to), (*[denseSize]byte)(from)
	for next := headerSize; next < denseSize; next += step {
		at := min(next, denseSize-step) // the last step repeats some registers
		a, b := (*[step]byte)(own[at:at+step]), (*[step]byte)(other[at:at+step])
		first, second := raiseTen(le.Uint64(a[:]), le.Uint64(b[:])), raiseTen(le.Uint64(a[7:])>>4, le.Uint64(b[7:])>>4)
		le.PutUint64(a[:], first)
		le.PutUint64(a[7:], second<<4|first>>56&0xf)
	}
}

// raiseTen raises the ten dense registers in the low bits of a to those of b.
func raiseTen(a, b uint64) uint64 {
	const highBits = 0x820_820_820_820_820
	differs, lowsAtLeast := a^b, (a|highBits)-b&^highBits
	isLess := (differs&b | ^(differs | lowsAtLeast)) & highBits
	return a ^ differs&(isLess<<1-isLess>>(registerBits-1))
}

// histogram has the number of registers with each value.
type histogram [1 << registerBits]int32

// add adds d to the counts of eight registers, given one in each byte.
func (h *histogram) add(eight uint64, d int32) {
	h[eight&registerMask] += d
	h[eight>>8&registerMask] += d
	h[eight>>16&registerMask] += d
	h[eight>>24&registerMask] += d
	h[eight>>32&registerMask] += d
	h[eight>>40&registerMask] += d
	h[eight>>48&registerMask] += d
	h[eight>>56&registerMask] += d
}

// addDense adds d to the counts of whole groups of dense registers.
func (h *histogram) addDense(packed []byte, d int32) {
	for ; len(packed) >= groupSize; packed = packed[groupSize:] {
		h.add(unpack(packed), d)
	}
}

// isStale reports whether the cached estimate of the sketch b is stale.
func isStale(b []byte) bool { return b[headerSize-1]&staleFlag != 0 }

// Count returns the estimated cardinality of the sketch b. It uses the cached estimate unless that is stale, and does not update
// it.
func Count(b []byte) (uint64, error) {
	if !isStale(b) {
		return binary.LittleEndian.Uint64(b[headerSize-8:]), nil
	}
	var h histogram
	if IsDense(b) {
		h.addDense(b[headerSize:denseSize], 1)
	} else if err := eachRun(b, func(_ int, run run) { h[run.value] += int32(run.length) }); err != nil {
		return 0, err
	}
	return h.estimate(), nil
}

// Count returns the estimated cardinality.
func (r *Registers) Count() uint64 {
	var h histogram
	for i := 0; i < registers; i += 8 {
		if eight := binary.LittleEndian.Uint64(r[i:]); eight == 0 {
			h[0] += 8
		} else {
			h.add(eight, 1)
		}
	}
	return h.estimate()
}

// estimate returns the estimated cardinality. Like Redis, it uses the estimator of Otmar Ertl's "New cardinality estimation
// algorithms for HyperLogLog sketches", 2017.
func (h *histogram) estimate() uint64 {
	const alpha = 0.721347520444481703680 // 1 / (2 ln 2)
	const m = float64(registers)
	z := m * tau(float64((m-float64(h[runBits+1]))/m))
	for k := runBits; k > 0; k-- {
		z = (z + float64(h[k])) * 0.5
	}
	z += float64(m * sigma(float64(h[0])/m))
	if estimate := math.Round(alpha * m * m / z); estimate < 1<<64 {
		return uint64(estimate)
	}
	return 1 << 63 // the result of the conversion would depend on the CPU
}

// tau is the estimator's correction for saturated registers. x is the fraction of registers that are not saturated.
func tau(x float64) float64 {
	if x == 0 || x == 1 {
		return 0
	}
	for y, z := 1.0, 1-x; ; {
		x = math.Sqrt(x)
		last := z
		y *= 0.5
		if z -= float64((1 - x) * (1 - x) * y); z == last {
			return z / 3
		}
	}
}

// sigma is the estimator's correction for registers that are zero. x is their fraction of all registers.
func sigma(x float64) float64 {
	if x == 1 {
		return math.Inf(1)
	}
	for y, z := 1.0, x; ; {
		x *= x
		last := z
		if z += float64(x * y); z == last {
			return z
		}
		y += y
	}
}
