package store

import (
	"errors"
	"io"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Pebble writes a table, and reads the input of a compaction, one block at a time. The system calls for that cost a
// quarter of a compaction's CPU time, so the files are accessed in larger units.

const fileBufferSize = 32 << 10

var fileBuffers = sync.Pool{New: func() any { return new([fileBufferSize]byte) }}

// bufferedFile collects small writes. An error may be reported by a later call than the one whose bytes it concerns.
type bufferedFile struct {
	vfs.File
	buffer *[fileBufferSize]byte // nil until the first write
	filled int
	err    error // the first error of a write; the contents of the file are then unknown
}

func (f *bufferedFile) Write(p []byte) (n int, err error) {
	if f.buffer == nil {
		f.buffer = fileBuffers.Get().(*[fileBufferSize]byte)
	}
	for n < len(p) && f.err == nil {
		copied := copy(f.buffer[f.filled:], p[n:])
		if n, f.filled = n+copied, f.filled+copied; f.filled == fileBufferSize {
			f.err = f.flush()
		}
	}
	return n, f.err
}

func (f *bufferedFile) flush() error {
	if f.filled > 0 && f.err == nil {
		_, f.err = f.File.Write(f.buffer[:f.filled])
		f.filled = 0
	}
	return f.err
}

func (f *bufferedFile) Sync() error {
	if err := f.flush(); err != nil {
		return err
	}
	return f.File.Sync()
}

func (f *bufferedFile) SyncData() error {
	if err := f.flush(); err != nil {
		return err
	}
	return f.File.SyncData()
}

func (f *bufferedFile) SyncTo(length int64) (fullSync bool, err error) {
	if err := f.flush(); err != nil {
		return false, err
	}
	return f.File.SyncTo(length)
}

func (f *bufferedFile) Close() error {
	err := errors.Join(f.flush(), f.File.Close())
	if f.buffer != nil {
		fileBuffers.Put(f.buffer)
		f.buffer = nil
	}
	return err
}

// readAheadFile serves ascending small reads from a buffer. It is not safe for concurrent use.
type readAheadFile struct {
	vfs.File
	buffer *[fileBufferSize]byte // nil until the first read
	offset int64                 // of the buffer's contents in the file
	filled int
}

func (f *readAheadFile) ReadAt(p []byte, offset int64) (int, error) {
	if len(p) > fileBufferSize/2 || offset < f.offset {
		return f.File.ReadAt(p, offset)
	}
	if f.buffer == nil {
		f.buffer = fileBuffers.Get().(*[fileBufferSize]byte)
	}
	if offset+int64(len(p)) > f.offset+int64(f.filled) {
		n, err := f.File.ReadAt(f.buffer[:], offset)
		if f.offset, f.filled = offset, n; err != nil && !errors.Is(err, io.EOF) || n < len(p) {
			f.filled = 0
			return f.File.ReadAt(p, offset) // the error may concern only bytes that were not asked for
		}
	}
	return copy(p, f.buffer[offset-f.offset:f.filled]), nil
}

func (f *readAheadFile) Close() error {
	if f.buffer != nil {
		fileBuffers.Put(f.buffer)
		f.buffer, f.filled = nil, 0
	}
	return f.File.Close()
}
