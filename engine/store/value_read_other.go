//go:build !linux

package store

import "github.com/cockroachdb/pebble/v2/vfs"

// readNoWait is supported only on Linux.
func readNoWait(vfs.File, []byte, int64) (complete, supported bool) { return false, false }
