//go:build unix && !linux

package front

// populate does nothing on this platform; pages are faulted in on first use.
func populate([]byte) {}
