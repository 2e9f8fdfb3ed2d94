//go:build !linux

package lardertest

// reservePort does nothing. macOS lets connections to a bound port time out instead of refusing them, and assigns ports
// in sequence, so it rarely reuses one soon.
func reservePort(int) (release func()) { return nil }
