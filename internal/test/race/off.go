//go:build !race

// Package race lets tests reduce their work when the race detector is enabled.
package race

// Enabled reports whether the race detector is enabled.
const Enabled = false

// Factor is the divisor for the iteration counts of randomized tests.
const Factor = 1
