//go:build race

package race

// Enabled reports whether the race detector is enabled.
const Enabled = true

// Factor is the divisor for the iteration counts of randomized tests. Under the race detector, code runs about ten
// times slower, and sync.Pool drops items at random.
const Factor = 10
