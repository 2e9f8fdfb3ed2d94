//go:build !linux

package aof

// systemBootID returns "" on this platform. Every unclean shutdown is then treated as a power loss, which is safe.
func systemBootID() string { return "" }
