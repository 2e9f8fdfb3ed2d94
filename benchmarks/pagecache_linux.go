package main

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// dropPageCache removes the files below dir from the page cache. Dirty pages stay, unless sync is set. It needs no privileges, and
// does not affect other files.
func dropPageCache(dir string, sync bool) (err error) {
	eachFile(dir, func(path string, _ int64) {
		f, openErr := os.Open(path)
		if openErr != nil { // the server has removed the file
			return
		}
		if sync {
			err = errors.Join(err, syncData(f))
		}
		err = errors.Join(err, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close())
	})
	return err
}
