package transport

import (
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A ring is an io_uring instance, which performs many socket operations in one system call. The operations are
// non-blocking, and all are complete when submit returns. A ring belongs to a loop's goroutine, on whichever thread
// that runs.
//
// Three memory regions are shared with the kernel: the submission entries (calls), the array that orders them, and the
// completion entries (results). Each side advances its own index of each queue.
type ring struct {
	fd       int
	mapped   [][]byte // calls, order, results
	calls    []ringCall
	results  []ringResult
	taken    *uint32 // submission head, advanced by the kernel
	given    *uint32 // submission tail
	read     *uint32 // completion head
	written  *uint32 // completion tail, advanced by the kernel
	callMask uint32
	lastMask uint32
	next     uint32 // index of the next call
	waiting  int    // calls since the last submit
	trial    [8]byte
}

// ringCall is io_uring_sqe.
type ringCall struct {
	opcode  uint8
	_       uint8
	_       uint16
	fd      int32
	_       uint64
	address uint64
	length  uint32
	flags   uint32
	who     uint64
	_       [3]uint64
}

// ringResult is io_uring_cqe.
type ringResult struct {
	who    uint64
	result int32
	_      uint32
}

// ringParams is io_uring_params.
type ringParams struct {
	calls, results, flags uint32
	_                     [7]uint32
	call                  struct{ head, tail, mask, _, _, _, order, _, _, _ uint32 }
	result                struct{ head, tail, mask, _, _, entries, _, _, _, _ uint32 }
}

const (
	ringCalls = 128 // maximum operations per submit

	ringSend = 26
	ringRecv = 27

	ringOrderAt   = 0 // mmap offsets of the shared regions
	ringResultsAt = 0x8000000
	ringCallsAt   = 0x10000000

	ringCoopTaskrun = 1 << 8 // do not interrupt threads; all operations complete within the system call
	ringGetEvents   = 1
	ringTries       = 100 // attempts without progress before submit fails
)

var errRing = errors.New("transport: io_uring failed the self-test of its socket operations")

// newRing fails where the kernel has no io_uring, or forbids it, as containers often do.
func newRing() (_ *ring, err error) {
	p := ringParams{flags: ringCoopTaskrun}
	fd, _, errno := unix.Syscall(unix.SYS_IO_URING_SETUP, ringCalls, uintptr(unsafe.Pointer(&p)), 0)
	if errno == unix.EINVAL { // before Linux 5.19
		p = ringParams{}
		fd, _, errno = unix.Syscall(unix.SYS_IO_URING_SETUP, ringCalls, uintptr(unsafe.Pointer(&p)), 0)
	}
	if errno != 0 {
		return nil, fmt.Errorf("transport: io_uring_setup: %w", errno)
	}
	r := &ring{fd: int(fd)}
	defer func() {
		if err != nil {
			r.close()
		}
	}()
	order, err := r.share(ringOrderAt, int(p.call.order+4*p.calls))
	if err != nil {
		return nil, err
	}
	results, err := r.share(ringResultsAt, int(p.result.entries)+int(p.results)*int(unsafe.Sizeof(ringResult{})))
	if err != nil {
		return nil, err
	}
	calls, err := r.share(ringCallsAt, int(p.calls)*int(unsafe.Sizeof(ringCall{})))
	if err != nil {
		return nil, err
	}
	number := func(b []byte, at uint32) *uint32 { return (*uint32)(unsafe.Pointer(&b[at])) }
	r.taken, r.given, r.callMask = number(order, p.call.head), number(order, p.call.tail), *number(order, p.call.mask)
	r.read, r.written, r.lastMask = number(results, p.result.head), number(results, p.result.tail), *number(results, p.result.mask)
	r.calls = unsafe.Slice((*ringCall)(unsafe.Pointer(&calls[0])), p.calls)
	r.results = unsafe.Slice((*ringResult)(unsafe.Pointer(&results[p.result.entries])), p.results)
	for i := range p.calls { // entries are always submitted in index order
		*number(order, p.call.order+4*i) = i
	}
	r.next = atomic.LoadUint32(r.given)
	return r, r.try()
}

func (r *ring) share(at int64, size int) ([]byte, error) {
	b, err := unix.Mmap(r.fd, at, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED|unix.MAP_POPULATE)
	if err != nil {
		return nil, fmt.Errorf("transport: mapping the memory of io_uring: %w", err)
	}
	r.mapped = append(r.mapped, b)
	return b, nil
}

// try tests the ring on a socket pair: a send, a receive, and a receive that must fail with EAGAIN.
func (r *ring) try() error {
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return fmt.Errorf("transport: socketpair: %w", err)
	}
	defer unix.Close(ends[0])
	defer unix.Close(ends[1])
	out, in := r.trial[:4], r.trial[4:]
	copy(out, "ring")
	for _, c := range []struct {
		opcode uint8
		b      []byte
		want   int32
	}{{ringSend, out, 4}, {ringRecv, in, 4}, {ringRecv, in, -int32(unix.EAGAIN)}} {
		r.add(c.opcode, ends[c.opcode-ringSend], c.b, 0)
		got := int32(0)
		if err := r.submit(func(_ int, result int32) { got = result }); err != nil {
			return err
		}
		if got != c.want {
			return errRing
		}
	}
	if string(in) != "ring" {
		return errRing
	}
	return nil
}

// full reports whether submit must be called before the next add.
func (r *ring) full() bool { return r.waiting == len(r.calls) }

// add queues an operation. b must be on the heap, so that it cannot move, and the caller must keep it alive until
// submit returns.
func (r *ring) add(opcode uint8, fd int, b []byte, who int) {
	r.calls[r.next&r.callMask] = ringCall{
		opcode: opcode, fd: int32(fd), address: uint64(uintptr(unsafe.Pointer(unsafe.SliceData(b)))), length: uint32(len(b)),
		flags: unix.MSG_DONTWAIT | unix.MSG_NOSIGNAL, who: uint64(who),
	}
	r.next++
	r.waiting++
}

// submit performs the queued operations, and calls done with each result: a length or a negated errno. After an error
// the ring is unusable, and operations without a result were not performed.
func (r *ring) submit(done func(who int, result int32)) error {
	left := r.waiting
	r.waiting = 0
	atomic.StoreUint32(r.given, r.next)
	for tries := 0; left > 0; {
		// The call never blocks, so it bypasses the scheduler (see syscall_linux.go).
		_, _, errno := unix.RawSyscall6(unix.SYS_IO_URING_ENTER, uintptr(r.fd), uintptr(r.next-atomic.LoadUint32(r.taken)), uintptr(left), ringGetEvents, 0, 0)
		before := left
		at := *r.read
		for end := atomic.LoadUint32(r.written); at != end; at++ {
			c := &r.results[at&r.lastMask]
			left--
			done(int(c.who), c.result)
		}
		atomic.StoreUint32(r.read, at)
		if left < before {
			tries = 0
			continue
		}
		if tries++; tries == ringTries || errno != 0 && errno != unix.EINTR && errno != unix.EAGAIN && errno != unix.EBUSY {
			return fmt.Errorf("transport: io_uring_enter: %w", errno)
		}
		runtime.Gosched()
	}
	return nil
}

func (r *ring) close() {
	for _, b := range r.mapped {
		_ = unix.Munmap(b) // cannot fail for a valid mapping
	}
	unix.Close(r.fd)
}
