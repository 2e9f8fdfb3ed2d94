//go:build race

package keyspace

// The race detector is about ten times slower, so long random runs are shortened by this factor.
const raceFactor = 10
