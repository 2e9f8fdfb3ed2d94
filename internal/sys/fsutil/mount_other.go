//go:build !linux

package fsutil

// MountID returns 0, because this platform cannot identify a mount.
func MountID(fd uintptr) uint64 { return 0 }
