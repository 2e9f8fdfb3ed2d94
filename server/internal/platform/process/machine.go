package process

import (
	"crypto/sha256"
	"encoding/hex"
	"sync"

	"github.com/larder-db/larder/internal/sys/fsutil"
)

// Machine identifies the running kernel, which all containers of a machine share. It returns "" except on Linux.
var Machine = sync.OnceValue(func() string {
	id := fsutil.BootID()
	if id == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(id + "\n")) // nodes compare the hash of the kernel's whole line
	return hex.EncodeToString(sum[:8])
})
