//go:build !purego

package kernel

// Every arm64 CPU has NEON.
const accelerated = true
