//go:build race

package long

// RaceEnabled reports whether the race detector is enabled.
const RaceEnabled = true

// RaceFactor is the divisor for the iteration counts of randomized tests. Under the race detector, code runs about ten
// times slower, and sync.Pool drops items at random.
const RaceFactor = 10
