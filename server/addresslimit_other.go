//go:build !linux

package server

import "math"

// addressSpaceLimit reports no limit on systems other than Linux.
func addressSpaceLimit() uint64 { return math.MaxUint64 }
