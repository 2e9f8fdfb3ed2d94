package value

import "math"

// ShiftInstant adds by milliseconds to a point in time, and keeps the result positive and in range. Values that mean "none" or
// "never" are unchanged: zero, negative numbers and math.MaxInt64.
func ShiftInstant(at, by int64) int64 {
	switch {
	case at <= 0:
		return at
	case at >= math.MaxInt64-max(by, 0):
		return math.MaxInt64
	}
	return max(at+by, 1)
}
