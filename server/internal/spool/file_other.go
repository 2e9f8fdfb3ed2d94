//go:build !linux

package spool

import "os"

// createUnlinked creates a file in dir that has no name.
func createUnlinked(dir string) (*os.File, error) { return createAndUnlink(dir) }

// punchHole does nothing: the space is freed when the file is closed.
func punchHole(*os.File, int64, int64) {}
