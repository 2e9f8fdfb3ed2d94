package process

import (
	"fmt"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/larder-db/larder/internal/sys/fsutil"
)

// LeaseClock returns a reader of CLOCK_BOOTTIME. Unlike Go's monotonic clock, it keeps running while the machine
// is suspended.
func LeaseClock() (func() time.Duration, error) {
	if err := readClock(unix.CLOCK_BOOTTIME, new(unix.Timespec)); err != nil {
		return nil, fmt.Errorf("read CLOCK_BOOTTIME: %w", err)
	}
	return func() time.Duration {
		var t unix.Timespec
		if err := readClock(unix.CLOCK_BOOTTIME, &t); err != nil {
			panic(fmt.Errorf("read CLOCK_BOOTTIME: %w", err)) // no value is safe for both leases and promises
		}
		return time.Duration(t.Nano())
	}, nil
}

// Boot returns the ID of the machine's current boot, and the time since then. The ID is "" if either is unknown.
func Boot() (id string, uptime time.Duration) {
	id = fsutil.BootID()
	clock, err := LeaseClock()
	if id == "" || err != nil {
		return "", 0
	}
	return id, clock()
}

// unsynchronizedError is the maximum error, in microseconds, of a clock that no time service sets.
const unsynchronizedError = 16_000_000

// IsClockSynchronized reports whether a time service has set the machine's clock.
func IsClockSynchronized() bool {
	var state unix.Timex // without modes, the call only reads
	_, err := unix.Adjtimex(&state)
	return err == nil && isSynchronized(&state)
}

// isSynchronized interprets the kernel's state. Like systemd, it ignores STA_UNSYNC alone, which some services leave set to keep the
// kernel from writing the hardware clock. ntpd and NTPsec set it together with STA_PLL until they are synchronized, and report a tiny
// maximum error during that time.
func isSynchronized(state *unix.Timex) bool {
	const ntpdIsStarting = unix.STA_UNSYNC | unix.STA_PLL
	return state.Maxerror < unsynchronizedError && state.Status&ntpdIsStarting != ntpdIsStarting
}

// Suspended returns the total time for which the machine has been suspended since its boot, or 0 if that is unknown.
func Suspended() time.Duration {
	var boot, monotonic unix.Timespec
	// In this order, a delay between the calls does not look like a suspension.
	if readClock(unix.CLOCK_BOOTTIME, &boot) != nil || readClock(unix.CLOCK_MONOTONIC, &monotonic) != nil {
		return 0
	}
	return time.Duration(boot.Nano() - monotonic.Nano())
}

// readClock is unix.ClockGettime without a notification of Go's scheduler, which would wake the runtime's monitor for each
// read under a lease.
func readClock(id uintptr, t *unix.Timespec) error {
	if _, _, errno := unix.RawSyscall(unix.SYS_CLOCK_GETTIME, id, uintptr(unsafe.Pointer(t)), 0); errno != 0 {
		return errno
	}
	return nil
}
