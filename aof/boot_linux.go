package aof

import (
	"os"
	"strings"
)

// systemBootID returns the random ID that Linux generates at each boot, or "" if it is unavailable.
func systemBootID() string {
	id, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil || len(id) > maxBootIDLength {
		return ""
	}
	return strings.TrimSpace(string(id))
}
