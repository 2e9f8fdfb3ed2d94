package fsutil

import (
	"os"

	"golang.org/x/sys/unix"
)

// createUnnamed creates a file that never has a name, so that a crash cannot leave it behind. Not all file systems support it.
func createUnnamed(dir string) (*os.File, error) {
	return os.OpenFile(dir, os.O_RDWR|unix.O_TMPFILE, 0o600)
}
