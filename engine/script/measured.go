package script

import "math"

// The first releases counted too few steps for many library functions: a pattern match could take ten seconds of CPU
// time within the budget. Scripts in their logs must still stop at the same point on replay, so the missing steps are
// counted separately, and only with Limits.Measured. BenchmarkBudget reports how long a budget lasts.
//
// A step corresponds to roughly ten nanoseconds.

// spendExtra spends n steps that the first releases did not count. It does nothing without Limits.Measured.
func (s *State) spendExtra(n int) {
	if s.measured {
		s.spendSteps(n)
	}
}

// Costs that the first releases did not count, in steps or in units per step.
const (
	extraIndex       = 4   // a table access outside the fast path
	extraEvent       = 2   // a call of a metamethod, or a callback from a native function
	extraValue       = 4   // a value that is packed, unpacked, or replaces a match
	extraElement     = 3   // an element of a reply to redis.call
	extraReply       = 10  // an array, a map or an error in such a reply
	extraArgument    = 4   // an argument of redis.call
	extraHash        = 10  // a SHA-1 digest, in addition to its input bytes
	extraSeries      = 40  // a math function that evaluates a series
	extraReduction   = 500 // reducing an angle of largeAngle or more, which needs big.Float
	extraNumber      = 6   // formatting a number with a fraction
	largeAngle       = 1 << 20
	searchedPerExtra = 8 // bytes searched for a plain string, or parsed as JSON
	parsedPerExtra   = 4 // bytes parsed as a number
	skippedPerExtra  = 8 // empty table slots skipped
	movedPerExtra    = 4 // table slots read or moved
	escapesPerExtra  = 4 // characters escaped for JSON
)

// spendNumberFormat spends the extra steps for formatting f, if it has a fraction.
func (s *State) spendNumberFormat(f float64) {
	if s.measured && f != math.Trunc(f) {
		s.spendSteps(extraNumber)
	}
}

// trigFunc is like seriesFunc, but also spends the extra steps for reducing a large angle.
func trigFunc(f func(x float64) float64) native {
	return func(c call) int {
		if x := c.numberArg(0); math.Abs(x) >= largeAngle {
			c.state.spendExtra(extraReduction)
		}
		return seriesFunc(f)(c)
	}
}
