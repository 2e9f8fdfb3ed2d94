package fsutil

import (
	"os"
	"strings"
)

// BootID returns the random ID that Linux generates at each boot, or "" if it is unavailable. While it stays the same, so do the
// contents of files that were not synced.
func BootID() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(id))
}
