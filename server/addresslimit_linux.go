package server

import (
	"math"

	"golang.org/x/sys/unix"
)

// addressSpaceLimit returns the process's address space limit in bytes.
func addressSpaceLimit() uint64 {
	var limit unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_AS, &limit) != nil {
		return math.MaxUint64
	}
	return limit.Cur
}
