// Package uncached reads files from the disk itself, for verification. Where the system supports direct I/O, the reads
// neither use the page cache nor change it.
package uncached

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"math/bits"
	"sync"
	"syscall"
	"unsafe"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/sys/fsutil"
)

const (
	alignment  = 4096      // of the offsets, lengths and buffers of direct I/O
	windowSize = 256 << 10 // the largest read
)

// Pace is called after each read from the disk, with its size in bytes. It may sleep. An error ends the reading.
type Pace func(bytes int) error

// File is a file that is open for reading. It reads further ahead the longer it is read in order. It is not safe for
// concurrent use.
type File struct {
	file   vfs.File
	size   int64
	pace   Pace
	direct bool
	shared bool // Close leaves file open
	buffer []byte
	window []byte // the part of buffer that holds the file's bytes from start on
	start  int64
	err    error
}

// Open opens a file for reading.
func Open(fs vfs.FS, path string, pace Pace) (*File, error) {
	f, err := OpenCached(fs, path, pace)
	if err == nil {
		f.direct = setDirect(f.file, true)
	}
	return f, err
}

// OpenCached is like Open, but the file is read through the page cache.
func OpenCached(fs vfs.FS, path string, pace Pace) (*File, error) {
	file, err := fs.Open(path)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return &File{file: file, size: info.Size(), pace: pace}, nil
}

// Borrow returns a File that reads through an open descriptor, and so through the page cache. Close leaves the descriptor
// open.
func Borrow(file vfs.File, pace Pace) (*File, error) {
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	return &File{file: file, size: info.Size(), pace: pace, shared: true}, nil
}

// Compare returns damage unless a file on the disk begins with content.
func Compare(on vfs.FS, path string, content []byte, pace Pace) (damage, err error) {
	return CompareAt(on, path, content, 0, pace)
}

// CompareAt returns damage unless a file on the disk has content at offset.
func CompareAt(on vfs.FS, path string, content []byte, offset int64, pace Pace) (damage, err error) {
	f, err := Open(on, path, pace)
	if errors.Is(err, fs.ErrNotExist) {
		return errors.New("the file is missing"), nil
	} else if err != nil {
		return nil, err
	}
	found := make([]byte, len(content))
	if _, damage = f.ReadAt(found, offset); errors.Is(damage, io.EOF) {
		damage = errors.New("the file is truncated")
	} else if damage == nil && !bytes.Equal(found, content) {
		damage = errors.New("the file differs from the data that was written")
	}
	if err := errors.Join(f.Err(), f.Close()); err != nil {
		return nil, err
	}
	return damage, nil
}

// Size returns the size that the file had when it was opened.
func (f *File) Size() int64 { return f.size }

// Err returns the error that has ended the reading for a reason other than damage, or nil. That is an error of Pace, or
// one of the system that does not indicate a failing device.
func (f *File) Err() error { return f.err }

// ReadAt implements io.ReaderAt.
func (f *File) ReadAt(p []byte, offset int64) (n int, err error) {
	for n < len(p) {
		at := offset + int64(n)
		if at < 0 || at >= f.size {
			return n, io.EOF
		}
		if at < f.start || at >= f.start+int64(len(f.window)) {
			if err := f.fill(at&^(alignment-1), offset+int64(len(p))); err != nil {
				return n, err
			}
		}
		n += copy(p[n:], f.window[at-f.start:])
	}
	return n, nil
}

// MaxRange is the largest size for ReadRange.
const MaxRange = windowSize - alignment

// ReadRange returns size bytes at an offset, from one read that does not reach ahead. They are valid until the next call on f.
func (f *File) ReadRange(offset int64, size int) ([]byte, error) {
	end := offset + int64(size)
	if offset < 0 || end > f.size {
		return nil, io.EOF
	}
	f.window = nil
	if err := f.fill(offset&^(alignment-1), end); err != nil {
		return nil, err
	}
	return f.window[offset-f.start : end-f.start], nil
}

// fill moves the window to an aligned offset. It reaches to end, unless that is too far.
func (f *File) fill(start, end int64) error {
	size := end - start
	if ahead := 2 * int64(len(f.window)); start >= f.start && start <= f.start+ahead {
		size = max(size, ahead)
	}
	size = min((size+alignment-1)&^(alignment-1), windowSize)
	if int64(len(f.buffer)) < size {
		f.recycleBuffer()
		f.buffer = newBuffer(int(size))
	}
	f.window = nil
	want := int(min(size, f.size-start))
	n, err := f.file.ReadAt(f.buffer[:size], start)
	if n < want && f.direct && errors.Is(err, syscall.EINVAL) { // the device needs a larger alignment
		f.direct = !setDirect(f.file, false)
		n, err = f.file.ReadAt(f.buffer[:size], start)
	}
	if n < want && fsutil.IsMediaError(err) && start+size-alignment >= end { // the damage may be in the part that was read ahead
		return f.fill(start, end)
	}
	if n < want {
		if !errors.Is(err, io.EOF) && !fsutil.IsMediaError(err) {
			f.err = err
		}
		return err
	}
	f.start, f.window = start, f.buffer[:want]
	if err := f.pace(want); err != nil {
		f.err = err
		return err
	}
	return nil
}

// Close closes the file.
func (f *File) Close() error {
	if f.recycleBuffer(); f.shared {
		return nil
	}
	return f.file.Close()
}

// buffers has a pool for each power of two from alignment to windowSize. A comparison of digests may open a file for each
// record, and the garbage collector's CPU time would escape its pacing.
var buffers [7]sync.Pool

// bufferClass returns the index of the first pool whose buffers have at least size bytes.
func bufferClass(size int) int { return bits.Len(uint(size-1) / alignment) }

// newBuffer returns an aligned buffer of at least size bytes.
func newBuffer(size int) []byte {
	class := bufferClass(size)
	if b, ok := buffers[class].Get().(*[]byte); ok {
		return *b
	}
	b := make([]byte, alignment<<class+alignment)
	skip := int(-uintptr(unsafe.Pointer(&b[0])) & (alignment - 1))
	return b[skip : skip+alignment<<class]
}

func (f *File) recycleBuffer() {
	if b := f.buffer; b != nil {
		buffers[bufferClass(len(b))].Put(&b)
	}
	f.buffer, f.window = nil, nil
}
