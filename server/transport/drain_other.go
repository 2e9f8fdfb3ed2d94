//go:build !linux

package transport

import "time"

func unreadInKernel(int) int { return 0 }

func unacknowledgedInKernel(int) (bytes uint64, ok bool) { return 0, true }

func untransmittedInKernel(int) (bytes uint64, ok bool) { return 0, false }

func kernelHidesAcks() bool { return false }

func isUnresponsive(int, time.Duration) bool { return false }

func lastInputAge(int) (age time.Duration, ok bool) { return 0, false }

func hasFailed(int) bool { return false }

func holdLastSegment(*Conn) {}

func finishSending(*Conn) bool { return true }
