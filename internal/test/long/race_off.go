//go:build !race

package long

// RaceEnabled reports whether the race detector is enabled.
const RaceEnabled = false

// RaceFactor is the divisor for the iteration counts of randomized tests.
const RaceFactor = 1
