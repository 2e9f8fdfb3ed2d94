// Package pagecache measures how much of a file is in the operating system's page cache.
package pagecache

import (
	"errors"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Resident returns the bytes of the files that are in the page cache, and their total size, both in whole pages. It skips
// files that do not exist.
func Resident(paths ...string) (resident, total int64, err error) {
	for _, path := range paths {
		pages, err := pageStates(path)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return 0, 0, err
		}
		for _, state := range pages {
			resident += int64(state & 1)
		}
		total += int64(len(pages))
	}
	return resident * int64(os.Getpagesize()), total * int64(os.Getpagesize()), nil
}

// pageStates returns the result of mincore(2) for a whole file.
func pageStates(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || info.Size() == 0 {
		return nil, err
	}
	mapped, err := unix.Mmap(int(f.Fd()), 0, int(info.Size()), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return nil, err
	}
	pages := make([]byte, (len(mapped)-1)/os.Getpagesize()+1)
	return pages, errors.Join(mincore(unsafe.Pointer(&mapped[0]), len(mapped), pages), unix.Munmap(mapped))
}
