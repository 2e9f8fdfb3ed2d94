//go:build !linux && !darwin

package process

import "math"

// RaiseFileLimit reports no limit on this platform.
func RaiseFileLimit(uint64) (uint64, error) { return math.MaxUint64, nil }
