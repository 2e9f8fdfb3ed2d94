package value

import (
	"bytes"
	"encoding/binary"
	"math/bits"
)

// Bits are numbered as in Redis: bit 0 is the most significant bit of byte 0.

// Bit returns bit n of b. Bits beyond the end of b read as zero.
func Bit(b []byte, n uint64) int {
	if n>>3 >= uint64(len(b)) {
		return 0
	}
	return int(b[n>>3]>>(7-n&7)) & 1
}

// PutBit sets or clears bit n of b, and returns its previous value. b must be long enough to hold the bit.
func PutBit(b []byte, n uint64, on bool) (old int) {
	old = Bit(b, n)
	mask := byte(0x80) >> (n & 7)
	if on {
		b[n>>3] |= mask
	} else {
		b[n>>3] &^= mask
	}
	return old
}

// edgeMasks returns the masks that select the bits of the inclusive range [first, last] in its first and last byte.
func edgeMasks(first, last uint64) (head, tail byte) {
	return 0xff >> (first & 7), 0xff << (7 - last&7)
}

// CountBits returns the number of set bits in the inclusive range [first, last], which must lie within b.
func CountBits(b []byte, first, last uint64) int64 {
	head, tail := edgeMasks(first, last)
	from, to := first>>3, last>>3
	if from == to {
		return int64(bits.OnesCount8(b[from] & head & tail))
	}
	n := bits.OnesCount8(b[from]&head) + bits.OnesCount8(b[to]&tail)
	return int64(n) + countOnes(b[from+1:to])
}

func countOnes(b []byte) int64 {
	i, even, odd := 0, 0, 0 // with two sums, the CPU overlaps more additions
	for ; i < len(b)-63; i += 64 {
		w := (*[64]byte)(b[i : i+64])
		even += onesInWord(w[0:])
		odd += onesInWord(w[8:])
		even += onesInWord(w[16:])
		odd += onesInWord(w[24:])
		even += onesInWord(w[32:])
		odd += onesInWord(w[40:])
		even += onesInWord(w[48:])
		odd += onesInWord(w[56:])
	}
	for _, c := range b[i:] {
		even += bits.OnesCount8(c)
	}
	return int64(even + odd)
}

func onesInWord(b []byte) int { return bits.OnesCount64(binary.LittleEndian.Uint64(b)) }

// FindBit returns the number of the first set bit (or clear bit, if on is false) in the inclusive range [first, last], or -1 if
// there is none. The range must lie within b.
func FindBit(b []byte, on bool, first, last uint64) int64 {
	// To find a clear bit, search the complement for a set bit.
	var flip byte
	if !on {
		flip = 0xff
	}
	head, tail := edgeMasks(first, last)
	from, to := first>>3, last>>3
	if from == to {
		tail &= head
		head = tail
	}
	if c := (b[from] ^ flip) & head; c != 0 {
		return bitNumber(from, c)
	}
	if from == to {
		return -1
	}
	if i := indexNotByte(b[from+1:to], flip); i >= 0 {
		at := from + 1 + uint64(i)
		return bitNumber(at, b[at]^flip)
	}
	if c := (b[to] ^ flip) & tail; c != 0 {
		return bitNumber(to, c)
	}
	return -1
}

// bitNumber returns the number of the most significant set bit of c, given that c is the byte at offset at.
func bitNumber(at uint64, c byte) int64 {
	return int64(at<<3) + int64(bits.LeadingZeros8(c))
}

// filledRun is the number of bytes that indexNotByte skips at a time.
const filledRun = 512

// indexNotByte returns the index of the first byte that differs from fill, or -1 if there is none.
func indexNotByte(b []byte, fill byte) int {
	words := uint64(fill) * 0x0101010101010101
	i := 0
	if len(b) > filledRun && binary.LittleEndian.Uint64(b) == words {
		// A run of equal words equals itself at a shift of one word, which bytes.Equal checks with vector instructions.
		for len(b)-i >= 8+filledRun && bytes.Equal(b[i:i+filledRun], b[i+8:i+8+filledRun]) {
			i += filledRun
		}
	}
	for ; len(b)-i >= 8; i += 8 {
		if d := binary.LittleEndian.Uint64(b[i:]) ^ words; d != 0 {
			return i + bits.TrailingZeros64(d)>>3
		}
	}
	for ; i < len(b); i++ {
		if b[i] != fill {
			return i
		}
	}
	return -1
}
