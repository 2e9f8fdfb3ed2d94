package value

import "encoding/binary"

// BitOp is a bitwise operation on whole strings, the shorter ones extended with zeros.
type BitOp uint8

// The operations. BitNot takes one string.
const (
	BitAnd BitOp = iota
	BitOr
	BitXor
	BitNot
	BitDiff  // bits of the first string that no other has
	BitDiff1 // bits of the others that the first one lacks
	BitAndOr // bits of the first string that another has, too
	BitOne   // bits that exactly one string has
)

// BitFold combines strings, one after another, by any operation.
type BitFold struct {
	Op BitOp

	begun bool
	spare []byte // memory for acc
	acc   []byte // of the first string for the operations that treat it unlike the others, else the result so far
	other []byte // the others' bits; of BitOne: those that several strings have
}

// Add takes the next string, which is only read.
func (f *BitFold) Add(s []byte) {
	switch {
	case !f.begun:
		f.begun, f.acc = true, append(f.spare, s...)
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
		f.other = BitOr.Fold(f.other, both)
		f.acc = BitXor.Fold(f.acc, s)
	default:
		f.other = BitOr.Fold(f.other, s)
	}
}

// Reset prepares for other strings, and keeps the memory of the result.
func (f *BitFold) Reset() { *f = BitFold{Op: f.Op, spare: f.acc[:0]} }

// Result is what the strings give. It is as long as the longest of them. Add must not follow.
func (f *BitFold) Result() []byte {
	if f.Op < BitDiff || f.other == nil {
		return f.acc
	}
	first, other := f.acc, f.other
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

// Fold combines acc with the next string and returns the result, which may have acc's memory and is never shorter.
// acc is nil before the first string. s is only read.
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

// The loops below work on 64 bits at a time, then on the bytes that are left; out is at least as long as s.

func and(out, s []byte) {
	i := 0
	for ; len(s)-i >= 8; i += 8 {
		binary.LittleEndian.PutUint64(out[i:], binary.LittleEndian.Uint64(out[i:])&binary.LittleEndian.Uint64(s[i:]))
	}
	for ; i < len(s); i++ {
		out[i] &= s[i]
	}
}

func or(out, s []byte) {
	i := 0
	for ; len(s)-i >= 8; i += 8 {
		binary.LittleEndian.PutUint64(out[i:], binary.LittleEndian.Uint64(out[i:])|binary.LittleEndian.Uint64(s[i:]))
	}
	for ; i < len(s); i++ {
		out[i] |= s[i]
	}
}

func xor(out, s []byte) {
	i := 0
	for ; len(s)-i >= 8; i += 8 {
		binary.LittleEndian.PutUint64(out[i:], binary.LittleEndian.Uint64(out[i:])^binary.LittleEndian.Uint64(s[i:]))
	}
	for ; i < len(s); i++ {
		out[i] ^= s[i]
	}
}

func invert(out []byte) {
	i := 0
	for ; len(out)-i >= 8; i += 8 {
		binary.LittleEndian.PutUint64(out[i:], ^binary.LittleEndian.Uint64(out[i:]))
	}
	for ; i < len(out); i++ {
		out[i] = ^out[i]
	}
}
