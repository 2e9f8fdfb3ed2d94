//go:build !linux

package peer

func unacknowledged(uintptr) int { return 0 }
