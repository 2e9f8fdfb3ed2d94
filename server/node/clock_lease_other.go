//go:build !linux

package node

import (
	"errors"
	"time"
)

// systemLeaseClock fails, because a clock that keeps running during a suspension is implemented only for Linux.
func systemLeaseClock() (func() time.Duration, error) {
	return nil, errors.New("it is supported only on Linux")
}
