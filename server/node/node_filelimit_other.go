//go:build !linux && !darwin

package node

import "math"

// raiseFileLimit reports no limit on this platform.
func raiseFileLimit(uint64) (uint64, error) { return math.MaxUint64, nil }
