package psync

import (
	"io"
	"os"
	"sync"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/sys/fsutil"
)

// File is a temporary file that can be read while it is written. It is unlinked, so it disappears when the process
// exits.
type File struct {
	file    *os.File
	changed *sync.Cond // mu
	mu      struct {
		lock.Leaf
		size  int64
		ended bool
		err   error // why the file is incomplete
	}
}

// ScratchFolder returns the temporary directory, or the working directory if the former is unusable, as in a container
// image that holds only the program.
func ScratchFolder() string {
	dir := os.TempDir()
	if file, err := fsutil.CreateUnlinked(dir, "larder-import-*"); err == nil {
		_ = file.Close() // it was empty
		return dir
	}
	return "."
}

func newFile(dir string) (*File, error) {
	file, err := fsutil.CreateUnlinked(dir, "larder-import-*")
	if err != nil {
		return nil, err
	}
	f := &File{file: file}
	f.changed = sync.NewCond(&f.mu)
	return f, nil
}

// Write appends to the file. Only one goroutine may call it.
func (f *File) Write(b []byte) (int, error) {
	n, err := f.file.Write(b)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.size += int64(n)
	f.changed.Broadcast()
	return n, err
}

// finish marks the end of the file. If err is not nil, readers get it instead of io.EOF.
func (f *File) finish(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.mu.ended {
		f.mu.ended, f.mu.err = true, err
	}
	f.changed.Broadcast()
}

// Size returns the number of bytes written so far.
func (f *File) Size() int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.size
}

// Close frees the file's disk space. The file must not be read afterwards.
func (f *File) Close() error { return f.file.Close() }

// Reader returns a reader that starts at the beginning of the file, and blocks until more data is written or the file
// ends.
func (f *File) Reader() io.Reader { return &fileReader{file: f} }

type fileReader struct {
	file   *File
	offset int64
}

func (r *fileReader) Read(b []byte) (int, error) {
	f := r.file
	f.mu.Lock()
	for f.mu.size == r.offset && !f.mu.ended {
		f.changed.Wait()
	}
	available, err := f.mu.size-r.offset, f.mu.err
	f.mu.Unlock()
	if available == 0 {
		if err == nil {
			err = io.EOF
		}
		return 0, err
	}
	n, err := f.file.ReadAt(b[:min(int64(len(b)), available)], r.offset)
	r.offset += int64(n)
	if n > 0 {
		err = nil
	}
	return n, err
}
