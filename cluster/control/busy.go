package control

import (
	"errors"
	"fmt"
)

// ErrBusy means that a shard cannot accept slots or records at the moment. Nothing was applied, and the migration waits
// if it can.
var ErrBusy = errors.New("the shard cannot accept slots now")

// busyError is an ErrBusy with a reason.
type busyError struct{ reason string }

func (b busyError) Error() string        { return b.reason }
func (b busyError) Is(target error) bool { return target == ErrBusy }

// Busy returns an error with a formatted message that matches ErrBusy.
func Busy(format string, args ...any) error { return busyError{fmt.Sprintf(format, args...)} }
