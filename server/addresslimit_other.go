//go:build !linux

package server

import "math"

// addressLimit reports no limit on systems other than Linux.
func addressLimit() uint64 { return math.MaxUint64 }
