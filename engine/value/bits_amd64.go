//go:build !purego

package value

import "golang.org/x/sys/cpu"

// countVectors counts the set bits in as much of b as vector instructions can, and returns the rest.
func countVectors(b []byte) (n int64, rest []byte) {
	const step, maxCall = 64, 1 << 20 // assembly cannot be preempted
	for cpu.X86.HasAVX2 && len(b) >= step {
		size := min(len(b), maxCall) &^ (step - 1)
		n, b = n+countOnesAVX2(&b[0], size), b[size:]
	}
	return n, b
}

// countOnesAVX2 counts the set bits in size bytes, which is a positive multiple of 64.
//
//go:noescape
func countOnesAVX2(b *byte, size int) int64
