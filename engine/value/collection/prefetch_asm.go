//go:build (amd64 || arm64) && !purego

package collection

// prefetch starts loading b into the CPU cache, and returns without waiting. It never faults.
//
//go:noescape
func prefetch(b []byte)
