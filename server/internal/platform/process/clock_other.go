//go:build !linux

package process

import (
	"errors"
	"time"
)

// LeaseClock fails, because a clock that keeps running during a suspension is implemented only for Linux.
func LeaseClock() (func() time.Duration, error) {
	return nil, errors.New("it is supported only on Linux")
}

// Boot returns "", because the ID of the machine's current boot is unknown.
func Boot() (id string, uptime time.Duration) { return "", 0 }

// IsClockSynchronized returns false, because the state of the machine's clock is unknown.
func IsClockSynchronized() bool { return false }

// Suspended returns 0, because the time for which the machine has been suspended is unknown.
func Suspended() time.Duration { return 0 }
