//go:build !linux

package uncached

import "github.com/cockroachdb/pebble/v2/vfs"

func setDirect(vfs.File, bool) bool { return false }

// Drop does nothing on this system.
func Drop(vfs.File, int64, int64) {}
