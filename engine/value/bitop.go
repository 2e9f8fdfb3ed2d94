package value

import (
	"crypto/subtle"
	"encoding/binary"
)

// BitOp is a bitwise operation on whole strings. Shorter strings are padded with zeros.
type BitOp uint8

// The operations of BITOP. BitNot takes one string.
const (
	BitAnd BitOp = iota
	BitOr
	BitXor
	BitNot
	BitDiff  // bits set in the first string and in no other
	BitDiff1 // bits set in another string but not in the first
	BitAndOr // bits set in the first string and in at least one other
	BitOne   // bits set in exactly one string
)

// BitFold computes a BitOp incrementally, one operand at a time. It supports all operations.
type BitFold struct {
	Op BitOp

	started bool
	buf     []byte // reusable memory for acc
	acc     []byte // the first operand for BitDiff, BitDiff1 and BitAndOr; otherwise the result so far
	others  []byte // the OR of all operands but the first; for BitOne, the bits set in more than one operand
}

// Add folds in the next operand. It neither modifies nor retains s.
func (f *BitFold) Add(s []byte) {
	switch {
	case !f.started:
		f.started, f.acc = true, append(f.buf, s...)
		if f.acc == nil {
			f.acc = []byte{}
		}
		if f.Op == BitNot {
			invert(f.acc)
		}
	case f.Op < BitDiff:
		f.acc = f.Op.Fold(f.acc, s)
	case f.Op == BitOne:
		both := append([]byte{}, s...)
		both = BitAnd.Fold(both, f.acc)
		f.others = BitOr.Fold(f.others, both)
		f.acc = BitXor.Fold(f.acc, s)
	default:
		f.others = BitOr.Fold(f.others, s)
	}
}

// Reset prepares f for a new set of operands, and Op may be changed afterwards. It reuses the memory of the previous result.
func (f *BitFold) Reset() { *f = BitFold{Op: f.Op, buf: f.acc[:0]} }

// Result returns the result, which is as long as the longest operand. Add must not be called afterwards without a Reset.
func (f *BitFold) Result() []byte {
	if f.Op < BitDiff || f.others == nil {
		return f.acc
	}
	first, other := f.acc, f.others
	if n := max(len(first), len(other)); n > len(first) {
		first = append(first, make([]byte, n-len(first))...)
	} else {
		other = append(other, make([]byte, n-len(other))...)
	}
	switch f.Op {
	case BitDiff1:
		invert(first)
		and(first, other)
	case BitAndOr:
		and(first, other)
	default:
		invert(other)
		and(first, other)
	}
	return first
}

// Fold combines acc with the next operand s, and returns the result, which may alias acc and is never shorter. acc is nil for the
// first operand. s is not modified. Fold supports BitAnd, BitOr, BitXor and BitNot; the other operations need a BitFold.
func (op BitOp) Fold(acc, s []byte) []byte {
	if acc == nil {
		acc = append([]byte{}, s...)
		if op == BitNot {
			invert(acc)
		}
		return acc
	}
	if len(acc) < len(s) {
		acc = append(acc, make([]byte, len(s)-len(acc))...)
	}
	switch op {
	case BitAnd:
		and(acc, s)
		clear(acc[len(s):])
	case BitOr:
		or(acc, s)
	case BitXor:
		xor(acc, s)
	}
	return acc
}

// The functions below modify out in place, 64 bits at a time and then byte by byte. out must be at least as long as s.

func and(out, s []byte) {
	for ; len(s) >= 32; out, s = out[32:], s[32:] {
		a, b := (*[32]byte)(out), (*[32]byte)(s)
		binary.LittleEndian.PutUint64(a[0:], binary.LittleEndian.Uint64(a[0:])&binary.LittleEndian.Uint64(b[0:]))
		binary.LittleEndian.PutUint64(a[8:], binary.LittleEndian.Uint64(a[8:])&binary.LittleEndian.Uint64(b[8:]))
		binary.LittleEndian.PutUint64(a[16:], binary.LittleEndian.Uint64(a[16:])&binary.LittleEndian.Uint64(b[16:]))
		binary.LittleEndian.PutUint64(a[24:], binary.LittleEndian.Uint64(a[24:])&binary.LittleEndian.Uint64(b[24:]))
	}
	for i, c := range s {
		out[i] &= c
	}
}

func or(out, s []byte) {
	for ; len(s) >= 32; out, s = out[32:], s[32:] {
		a, b := (*[32]byte)(out), (*[32]byte)(s)
		binary.LittleEndian.PutUint64(a[0:], binary.LittleEndian.Uint64(a[0:])|binary.LittleEndian.Uint64(b[0:]))
		binary.LittleEndian.PutUint64(a[8:], binary.LittleEndian.Uint64(a[8:])|binary.LittleEndian.Uint64(b[8:]))
		binary.LittleEndian.PutUint64(a[16:], binary.LittleEndian.Uint64(a[16:])|binary.LittleEndian.Uint64(b[16:]))
		binary.LittleEndian.PutUint64(a[24:], binary.LittleEndian.Uint64(a[24:])|binary.LittleEndian.Uint64(b[24:]))
	}
	for i, c := range s {
		out[i] |= c
	}
}

func xor(out, s []byte) { subtle.XORBytes(out, out[:len(s)], s) }

func invert(out []byte) {
	i := 0
	for ; len(out)-i >= 8; i += 8 {
		binary.LittleEndian.PutUint64(out[i:], ^binary.LittleEndian.Uint64(out[i:]))
	}
	for ; i < len(out); i++ {
		out[i] = ^out[i]
	}
}
