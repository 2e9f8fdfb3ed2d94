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
		for i := 0; i < registers; i += 4 { // four registers fill three bytes
			packed := b[headerSize+i/4*3:][:3]
			v := uint32(packed[0]) | uint32(packed[1])<<8 | uint32(packed[2])<<16
			four := r[i:][:4]
			four[0] = max(four[0], uint8(v)&registerMask)
			four[1] = max(four[1], uint8(v>>registerBits)&registerMask)
			four[2] = max(four[2], uint8(v>>(2*registerBits))&registerMask)
			four[3] = max(four[3], uint8(v>>(3*registerBits)))
		}
		return nil
	}
	at := 0
	for runs := b[headerSize:]; len(runs) > 0; {
		run, size, ok := readRun(runs)
		if !ok || at+run.length > registers {
			return ErrDamaged
		}
		if run.value > 0 {
			for i := range r[at : at+run.length] {
				r[at+i] = max(r[at+i], run.value)
			}
		}
		at, runs = at+run.length, runs[size:]
	}
	if at != registers {
		return ErrDamaged
	}
	return nil
}

// Count returns the estimated cardinality of the sketch b. It uses the cached estimate unless that is stale, and does not update
// it.
func Count(b []byte) (uint64, error) {
	if b[headerSize-1]&staleFlag == 0 {
		return binary.LittleEndian.Uint64(b[headerSize-8:]), nil
	}
	var r Registers
	if err := r.Merge(b); err != nil {
		return 0, err
	}
	return r.Count(), nil
}

// Count returns the estimated cardinality. Like Redis, it uses the estimator of Otmar Ertl's "New cardinality estimation algorithms
// for HyperLogLog sketches", 2017.
func (r *Registers) Count() uint64 {
	const alpha = 0.721347520444481703680 // 1 / (2 ln 2)
	var histogram [1 << registerBits]int
	for _, v := range r {
		histogram[v]++
	}
	const m = float64(registers)
	z := m * tau(float64((m-float64(histogram[runBits+1]))/m))
	for k := runBits; k > 0; k-- {
		z = (z + float64(histogram[k])) * 0.5
	}
	z += float64(m * sigma(float64(histogram[0])/m))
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
