package process

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// LeaseClock returns a reader of CLOCK_BOOTTIME. Unlike Go's monotonic clock, it keeps running while the machine
// is suspended.
func LeaseClock() (func() time.Duration, error) {
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, new(unix.Timespec)); err != nil {
		return nil, fmt.Errorf("read CLOCK_BOOTTIME: %w", err)
	}
	return func() time.Duration {
		var t unix.Timespec
		if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
			panic(fmt.Errorf("read CLOCK_BOOTTIME: %w", err)) // no value is safe for both leases and promises
		}
		return time.Duration(t.Nano())
	}, nil
}
