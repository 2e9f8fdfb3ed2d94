//go:build !linux

package transport

func unreadInKernel(int) int { return 0 }

func unacknowledgedInKernel(int) uint64 { return 0 }

func holdLastSegment(*Conn) {}

func finishSending(*Conn) bool { return true }
