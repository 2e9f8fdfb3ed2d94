//go:build !linux

package main

import (
	"errors"
	"time"
)

func processCPUTime(int) (time.Duration, error) {
	return 0, errors.New("measuring the CPU time of a server needs Linux")
}
