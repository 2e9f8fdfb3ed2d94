package aio

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// NewFile switches an open file to direct I/O. The caller still owns the descriptor, which is then unsuitable for
// ordinary reads.
func NewFile(fd uintptr) (File, error) {
	var fs unix.Statfs_t
	if unix.Fstatfs(int(fd), &fs) == nil && fs.Type == unix.TMPFS_MAGIC { // newer kernels accept O_DIRECT there, and ignore it
		return File{}, fmt.Errorf("aio: direct I/O on tmpfs: %w", errors.ErrUnsupported)
	}
	f := File{fd: fd, alignment: maxAlignment} // kernels before 6.1 do not report the alignment
	var st unix.Statx_t
	if unix.Statx(int(fd), "", unix.AT_EMPTY_PATH, unix.STATX_DIOALIGN, &st) == nil && st.Mask&unix.STATX_DIOALIGN != 0 {
		if f.alignment = int(max(st.Dio_offset_align, st.Dio_mem_align)); f.alignment == 0 || f.alignment > maxAlignment {
			return File{}, fmt.Errorf("aio: direct I/O with an alignment of %d: %w", f.alignment, errors.ErrUnsupported)
		}
	}
	if _, err := unix.FcntlInt(fd, unix.F_SETFL, unix.O_DIRECT); err != nil {
		return File{}, fmt.Errorf("aio: set O_DIRECT: %w: %w", errors.ErrUnsupported, err)
	}
	return f, nil
}

// request and completion are the kernel's struct iocb and struct io_event.
type (
	request struct {
		index   uint64
		_       [2]uint32 // key and RWF flags
		opcode  uint16    // 0 for a read
		_       uint16    // priority
		fd      uint32
		buffer  uint64
		size    uint64
		offset  int64
		_       uint64
		flags   uint32
		eventFd uint32
	}
	completion struct {
		index  uint64
		_      uint64
		result int64 // bytes, or a negated errno
		_      int64
	}
)

const (
	signalEventFd = 1 // IOCB_FLAG_RESFD
	opSyncData    = 3 // IOCB_CMD_FDSYNC
)

// kernelQueue is an AIO context. Its completions signal an eventfd that the Go runtime polls, so a waiting goroutine holds
// no thread. The runtime's polling is edge-triggered, so the eventfd is never read.
type kernelQueue struct {
	context     uintptr
	eventFd     int
	signals     syscall.RawConn    // of eventFd
	collect     func(uintptr) bool // Queue.collect, allocated once
	inFlight    int
	failure     error // completions cannot be collected, so the kernel may still write to the buffer
	requests    [Depth]request
	pointers    [Depth]*request
	completions [Depth]completion
}

func (q *Queue) open() (err error) {
	k := &q.kernel
	// Pollable files must be non-blocking.
	if k.eventFd, err = unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK); err != nil {
		return fmt.Errorf("aio: eventfd: %w", err)
	}
	file := os.NewFile(uintptr(k.eventFd), "aio")
	if k.signals, err = file.SyscallConn(); err == nil {
		q.buffer, err = unix.Mmap(-1, 0, bufferSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("aio: create a queue: %w", err), file.Close())
	}
	if _, _, errno := unix.Syscall(unix.SYS_IO_SETUP, Depth, uintptr(unsafe.Pointer(&k.context)), 0); errno != 0 {
		return errors.Join(fmt.Errorf("aio: io_setup: %w", errno), unix.Munmap(q.buffer), file.Close())
	}
	k.collect = func(uintptr) bool { return q.collect() }
	return nil
}

// Submit starts the reads of the round. Their files may then be closed. Result returns the error of a read that could not
// be started.
func (q *Queue) Submit() {
	k := &q.kernel
	for i := range q.reads {
		r := &q.reads[i]
		k.requests[i] = request{index: uint64(i), fd: uint32(r.fd), buffer: uint64(uintptr(unsafe.Pointer(unsafe.SliceData(r.buffer)))),
			size: uint64(len(r.buffer)), offset: r.offset, flags: signalEventFd, eventFd: uint32(k.eventFd)}
		k.pointers[i] = &k.requests[i]
	}
	for i := 0; i < len(q.reads) && k.failure == nil; {
		// The call stops before a request that it rejects, and fails only if that request is the first.
		n, _, errno := unix.Syscall(unix.SYS_IO_SUBMIT, k.context, uintptr(len(q.reads)-i), uintptr(unsafe.Pointer(&k.pointers[i])))
		if errno != 0 || n == 0 {
			q.reads[i].err = cmp.Or(errno, unix.EAGAIN)
			i++
			continue
		}
		i, k.inFlight = i+int(n), k.inFlight+int(n)
	}
}

// SyncData is fdatasync, except that the goroutine waits without its thread. After any error but ErrNotStarted, the caller must
// not repeat the sync: the kernel reports a failed write only once.
func SyncData(fd uintptr) error {
	q, err := Acquire()
	if err != nil {
		return ErrNotStarted
	}
	defer q.Release()
	k := &q.kernel
	if k.failure != nil {
		return ErrNotStarted
	}
	k.requests[0] = request{opcode: opSyncData, fd: uint32(fd), flags: signalEventFd, eventFd: uint32(k.eventFd)}
	k.pointers[0] = &k.requests[0]
	// The call never blocks, because it only queues the sync for a kernel thread.
	if n, _, _ := unix.RawSyscall(unix.SYS_IO_SUBMIT, k.context, 1, uintptr(unsafe.Pointer(&k.pointers[0]))); n != 1 {
		return ErrNotStarted
	}
	q.reads, k.inFlight = append(q.reads, read{}), 1
	q.Wait()
	return q.reads[0].err
}

// Wait waits for the submitted reads. Like pread, it is bounded by the kernel's timeout for the disk.
func (q *Queue) Wait() {
	k := &q.kernel
	if k.inFlight > 0 && k.failure == nil {
		if err := k.signals.Read(k.collect); err != nil {
			k.failure = err
		}
	}
	if k.failure != nil {
		for i := range q.reads {
			q.reads[i].err = fmt.Errorf("%w: %w", errors.ErrUnsupported, k.failure)
		}
	}
}

// collect records the completed reads without blocking, and reports whether the wait is over.
func (q *Queue) collect() bool {
	k := &q.kernel
	for {
		var noWait unix.Timespec
		n, _, errno := unix.RawSyscall6(unix.SYS_IO_GETEVENTS, k.context, 0, Depth, uintptr(unsafe.Pointer(&k.completions)), uintptr(unsafe.Pointer(&noWait)), 0)
		if errno == unix.EINTR {
			continue
		}
		if errno != 0 {
			k.failure = fmt.Errorf("aio: io_getevents: %w", errno)
			return true
		}
		for _, c := range k.completions[:n] {
			if r := &q.reads[c.index]; c.result < 0 {
				r.err = unix.Errno(-c.result)
			} else {
				r.n = int(c.result)
			}
		}
		k.inFlight -= int(n)
		return k.inFlight == 0
	}
}
