package front

import (
	"bytes"
	"errors"
	"os"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"
)

// allocateFile reserves disk space for a range of a file.
func allocateFile(f *os.File, offset, n int64) error {
	for {
		switch err := unix.Fallocate(int(f.Fd()), 0, offset, n); {
		case errors.Is(err, unix.EOPNOTSUPP):
			return writeZeros(f, offset, n)
		case !errors.Is(err, unix.EINTR):
			return err
		}
	}
}

// statm is a descriptor of /proc/self/statm, or -1. It stays open.
var statm = sync.OnceValue(func() int {
	fd, _ := unix.Open("/proc/self/statm", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	return fd
})

// mappedFileBytes returns the size of the process's resident pages that belong to files; 0 if that is unknown.
func mappedFileBytes() int64 {
	var buf [128]byte
	n, err := unix.Pread(statm(), buf[:], 0)
	if err != nil {
		return 0
	}
	_, text, _ := bytes.Cut(buf[:n], []byte(" ")) // total size
	_, text, _ = bytes.Cut(text, []byte(" "))     // resident size
	text, _, _ = bytes.Cut(text, []byte(" "))
	pages, _ := strconv.ParseInt(string(text), 10, 64)
	return pages * int64(os.Getpagesize())
}
