//go:build !linux

package fsutil

// BirthTime returns 0, because the time at which a file was created is unknown on this platform.
func BirthTime(path string) int64 { return 0 }
