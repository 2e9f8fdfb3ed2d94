//go:build unix

package front

import (
	"fmt"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// reserve maps n bytes of inaccessible address space. The mapping does not count against limits on writable memory
// (vm.overcommit_memory=2, ulimit -d).
func reserve(n int64) ([]byte, error) {
	b, err := unix.Mmap(-1, 0, int(n), unix.PROT_NONE, unix.MAP_PRIVATE|unix.MAP_ANON|unix.MAP_NORESERVE)
	if err != nil {
		return nil, fmt.Errorf("front: reserve %d bytes of address space: %w", n, err)
	}
	return b, nil
}

// makeAccessible makes b, a part of a reservation, readable and writable. Only touched pages use memory.
func makeAccessible(b []byte) error { return unix.Mprotect(b, unix.PROT_READ|unix.PROT_WRITE) }

// unreserve unmaps a whole reservation.
func unreserve(b []byte) error { return unix.Munmap(b) }

// discard returns the pages of b, which must be page-aligned, to the operating system. They read as zero afterwards,
// unless they are backed by a file.
func discard(b []byte) error { return unix.Madvise(b, unix.MADV_DONTNEED) }

// mapFile makes b, a part of a reservation, a shared or private mapping of a file from an offset on. Readahead is off: with it, one access can map
// megabytes.
func mapFile(b []byte, f *os.File, offset int64, private bool) error {
	at, flags := unsafe.Pointer(unsafe.SliceData(b)), unix.MAP_SHARED
	if private {
		flags = unix.MAP_PRIVATE | unix.MAP_NORESERVE
	}
	if _, err := unix.MmapPtr(int(f.Fd()), offset, at, uintptr(len(b)), unix.PROT_READ|unix.PROT_WRITE, flags|unix.MAP_FIXED); err != nil {
		return fmt.Errorf("front: map the file of spilled data: %w", err)
	}
	return unix.Madvise(b, unix.MADV_RANDOM)
}

// unmapFile makes b reserved address space again.
func unmapFile(b []byte) error {
	if len(b) == 0 {
		return nil
	}
	const flags = unix.MAP_PRIVATE | unix.MAP_ANON | unix.MAP_NORESERVE | unix.MAP_FIXED
	_, err := unix.MmapPtr(-1, 0, unsafe.Pointer(unsafe.SliceData(b)), uintptr(len(b)), unix.PROT_NONE, flags)
	return err
}

// writeZeros allocates a range of a file on file systems that have no call for that.
func writeZeros(f *os.File, offset, n int64) error {
	zeros := make([]byte, slabUnit)
	for end := offset + n; offset < end; offset += slabUnit {
		if _, err := f.WriteAt(zeros, offset); err != nil {
			return err
		}
	}
	return nil
}
