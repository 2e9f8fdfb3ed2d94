//go:build !linux

package spool

import "os"

// punchHole does nothing: the space is freed when the file is closed.
func punchHole(*os.File, int64, int64) {}
