package process

import (
	"crypto/sha256"
	"encoding/hex"
	"os"
	"sync"
)

// Machine identifies the running kernel, which all containers of a machine share. It returns "" except on Linux.
var Machine = sync.OnceValue(func() string {
	id, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	sum := sha256.Sum256(id)
	return hex.EncodeToString(sum[:8])
})
