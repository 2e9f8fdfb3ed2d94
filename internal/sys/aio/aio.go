// Package aio reads many ranges of files concurrently from one goroutine, bypassing the page cache. It also syncs files
// without blocking a thread. It uses Linux AIO, because the default seccomp profiles of container runtimes block io_uring.
//
// A caller acquires a Queue, and then works in rounds: Add for each range, Submit, Wait, Result for each range, and Reset.
// Any step may be unavailable, so every caller needs a fallback to ordinary reads.
//
// Destroying a kernel context takes tens of milliseconds, so queues are pooled for the life of the process.
package aio

import (
	"errors"
	"io"
	"io/fs"

	"github.com/larder-db/larder/internal/lock"
)

const (
	// Depth is the maximum number of reads in a round.
	Depth = 64
	// MaxQueues is the maximum number of queues in a process. Each has one file descriptor and one buffer.
	MaxQueues = 32
	// MaxReadSize is the size up to which a read always fits into an empty queue, in bytes.
	MaxReadSize = 128 << 10

	bufferSize   = 2 * Depth * pageSize
	pageSize     = 4 << 10
	maxAlignment = pageSize
)

// ErrBusy is returned by Acquire if all queues are in use.
var ErrBusy = errors.New("aio: all queues are in use")

// ErrNotStarted is returned by SyncData if the caller has to sync the file in another way.
var ErrNotStarted = errors.New("aio: the sync was not started")

// File is a descriptor that has been switched to direct I/O.
type File struct {
	fd        uintptr
	alignment int // of offsets, sizes and buffers; a power of two
}

// Queue runs rounds of reads. It is not safe for concurrent use.
type Queue struct {
	kernel kernelQueue
	buffer []byte // outside the Go heap, and aligned to a page
	used   int
	reads  []read
}

// read is a range of a file, widened to the file's alignment.
type read struct {
	fd       uintptr
	offset   int64
	buffer   []byte
	from, to int // the requested part of buffer

	n   int
	err error
}

// pool has the idle queues of the process.
var pool struct {
	lock.Leaf
	idle    []*Queue
	created int
	failure error // why the system provides no queue at all
}

// Acquire returns an empty queue, which the caller must release. It does not wait. An error other than ErrBusy means that
// the system provides no queue at all.
func Acquire() (*Queue, error) {
	pool.Lock()
	defer pool.Unlock()
	if n := len(pool.idle); n > 0 {
		q := pool.idle[n-1]
		pool.idle = pool.idle[:n-1]
		return q, nil
	}
	if pool.failure != nil {
		return nil, pool.failure
	}
	if pool.created == MaxQueues {
		return nil, ErrBusy
	}
	q := &Queue{reads: make([]read, 0, Depth)}
	if err := q.open(); err != nil {
		if pool.created > 0 {
			return nil, ErrBusy
		}
		if errors.Is(err, errors.ErrUnsupported) || errors.Is(err, fs.ErrPermission) {
			pool.failure = err // each attempt would cost several system calls
		}
		return nil, err
	}
	pool.created++
	return q, nil
}

// Release waits for the reads in flight, and returns the queue to the pool.
func (q *Queue) Release() {
	q.Wait()
	q.Reset()
	pool.Lock()
	defer pool.Unlock()
	pool.idle = append(pool.idle, q)
}

// Add adds a read to the round, and returns its index. ok is false if the round is full. f must stay open until Submit returns.
func (q *Queue) Add(f File, offset int64, size int) (index int, ok bool) {
	mask := f.alignment - 1
	skip := int(offset & int64(mask))
	start, length := (q.used+mask)&^mask, (skip+size+mask)&^mask
	if start%pageSize+(length-1)%pageSize >= pageSize { // each page that a buffer touches is a separate segment for the device
		start += pageSize - start%pageSize
	}
	if len(q.reads) == Depth || start+length > len(q.buffer) {
		return 0, false
	}
	q.used = start + length
	q.reads = append(q.reads, read{fd: f.fd, offset: offset - int64(skip), buffer: q.buffer[start:q.used], from: skip, to: skip + size})
	return len(q.reads) - 1, true
}

// Result returns the bytes of a read after Wait. They are valid until Reset or Release. A short read fails with
// io.ErrUnexpectedEOF.
func (q *Queue) Result(index int) ([]byte, error) {
	r := &q.reads[index]
	switch {
	case r.err != nil:
		return nil, r.err
	case r.n < r.to:
		return nil, io.ErrUnexpectedEOF
	}
	return r.buffer[r.from:r.to:r.to], nil
}

// Reset begins the next round. No read may be in flight.
func (q *Queue) Reset() { q.reads, q.used = q.reads[:0], 0 }
