//go:build !linux

package startup

// isOpenForWriting returns false, because the writers of a file are unknown on this platform.
func isOpenForWriting(string) bool { return false }
