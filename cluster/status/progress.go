package status

import (
	"fmt"
	"time"
)

// Estimate is the progress of a backup, a copy or a repair. It counts keys, so it ignores the contents of large
// collections, which follow the last key.
type Estimate struct {
	Percent   int   `json:"percent" doc:"Share of the keys that have been transferred; at most 99"`
	Remaining int64 `json:"remaining,omitempty" doc:"Estimated seconds until the end; absent if unknown"`
}

// NewEstimate extrapolates from the fraction of the work that was done in the elapsed time.
func NewEstimate(done float64, elapsed time.Duration) *Estimate {
	e := &Estimate{Percent: int(min(100*done, 99))}
	if done > 0 && done < 1 && elapsed >= time.Second {
		e.Remaining = max(int64(elapsed.Seconds()*(1-done)/done), 1)
	}
	return e
}

// String returns a text such as "42%, about 1m30s left".
func (e *Estimate) String() string {
	if e.Remaining == 0 {
		return fmt.Sprintf("%d%%", e.Percent)
	}
	const maxSeconds = 1e9 // far below the range of a Duration
	return fmt.Sprintf("%d%%, about %v left", e.Percent, time.Duration(min(e.Remaining, maxSeconds))*time.Second)
}
