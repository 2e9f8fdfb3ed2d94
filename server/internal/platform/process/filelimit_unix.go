//go:build linux || darwin

package process

import "golang.org/x/sys/unix"

// RaiseFileLimit raises the limit on open files to wanted, or as far as permitted, and returns the resulting limit, or
// 0 if it is unknown. The error explains why the limit is lower than wanted.
func RaiseFileLimit(wanted uint64) (uint64, error) {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return 0, err
	}
	if limit.Cur >= wanted {
		return limit.Cur, nil
	}
	raised := unix.Rlimit{Cur: wanted, Max: max(limit.Max, wanted)} // only root may raise the hard limit
	err := unix.Setrlimit(unix.RLIMIT_NOFILE, &raised)
	if err == nil {
		return raised.Cur, nil
	}
	raised = unix.Rlimit{Cur: min(wanted, limit.Max), Max: limit.Max}
	if unix.Setrlimit(unix.RLIMIT_NOFILE, &raised) == nil {
		return raised.Cur, err
	}
	return limit.Cur, err
}
