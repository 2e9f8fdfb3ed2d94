//go:build !linux

package fsutil

import "syscall"

// MediaErrors lists the errors with which a read reports damage.
var MediaErrors = []error{syscall.EIO, syscall.EBADMSG}
