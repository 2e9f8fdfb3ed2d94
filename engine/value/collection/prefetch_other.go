//go:build !(amd64 || arm64) || purego

package collection

// prefetch does nothing on this platform.
func prefetch([]byte) {}
