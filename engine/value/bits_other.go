//go:build !amd64 || purego

package value

// countVectors counts the set bits in as much of b as vector instructions can, and returns the rest.
func countVectors(b []byte) (n int64, rest []byte) { return 0, b }
