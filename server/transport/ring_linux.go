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
// Three memory regions are shared with the kernel: the submission entries (SQEs), the submission queue that orders
// them, and the completion queue with its entries (CQEs). Each side advances its own index of each queue.
type ring struct {
	fd          int
	mapped      [][]byte // the shared regions
	sqes        []ringSQE
	cqes        []ringCQE
	sqHead      *uint32 // submission head, advanced by the kernel
	sqTail      *uint32 // submission tail
	cqHead      *uint32 // completion head
	cqTail      *uint32 // completion tail, advanced by the kernel
	sqMask      uint32
	cqMask      uint32
	nextSQE     uint32 // index of the next submission entry
	queued      int    // operations added since the last submit
	selfTestBuf [8]byte
}

// ringSQE is io_uring_sqe.
type ringSQE struct {
	opcode   uint8
	_        uint8
	_        uint16
	fd       int32
	_        uint64
	address  uint64
	length   uint32
	flags    uint32
	userData uint64
	_        [3]uint64
}

// ringCQE is io_uring_cqe.
type ringCQE struct {
	userData uint64
	result   int32
	_        uint32
}

// ringParams is io_uring_params.
type ringParams struct {
	sqEntries, cqEntries, flags uint32
	_                           [7]uint32
	sqOff                       struct{ head, tail, mask, _, _, _, array, _, _, _ uint32 }
	cqOff                       struct{ head, tail, mask, _, _, cqes, _, _, _, _ uint32 }
}

const (
	ringEntries = 128 // maximum operations per submit

	ringSend = 26
	ringRecv = 27

	ringSQOffset   = 0 // mmap offsets of the shared regions
	ringCQOffset   = 0x8000000
	ringSQEsOffset = 0x10000000

	ringCoopTaskrun = 1 << 8 // do not interrupt threads; all operations complete within the system call
	ringGetEvents   = 1
	maxRingAttempts = 100 // attempts without progress before submit fails
)

var errRingSelfTest = errors.New("transport: io_uring failed the self-test of its socket operations")

// newRing creates and tests a ring. It fails if the kernel has no io_uring or forbids it, as containers often do.
func newRing() (_ *ring, err error) {
	p := ringParams{flags: ringCoopTaskrun}
	fd, _, errno := unix.Syscall(unix.SYS_IO_URING_SETUP, ringEntries, uintptr(unsafe.Pointer(&p)), 0)
	if errno == unix.EINVAL { // before Linux 5.19
		p = ringParams{}
		fd, _, errno = unix.Syscall(unix.SYS_IO_URING_SETUP, ringEntries, uintptr(unsafe.Pointer(&p)), 0)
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
	sq, err := r.mapRegion(ringSQOffset, int(p.sqOff.array+4*p.sqEntries))
	if err != nil {
		return nil, err
	}
	cq, err := r.mapRegion(ringCQOffset, int(p.cqOff.cqes)+int(p.cqEntries)*int(unsafe.Sizeof(ringCQE{})))
	if err != nil {
		return nil, err
	}
	sqes, err := r.mapRegion(ringSQEsOffset, int(p.sqEntries)*int(unsafe.Sizeof(ringSQE{})))
	if err != nil {
		return nil, err
	}
	uint32At := func(b []byte, offset uint32) *uint32 { return (*uint32)(unsafe.Pointer(&b[offset])) }
	r.sqHead, r.sqTail, r.sqMask = uint32At(sq, p.sqOff.head), uint32At(sq, p.sqOff.tail), *uint32At(sq, p.sqOff.mask)
	r.cqHead, r.cqTail, r.cqMask = uint32At(cq, p.cqOff.head), uint32At(cq, p.cqOff.tail), *uint32At(cq, p.cqOff.mask)
	r.sqes = unsafe.Slice((*ringSQE)(unsafe.Pointer(&sqes[0])), p.sqEntries)
	r.cqes = unsafe.Slice((*ringCQE)(unsafe.Pointer(&cq[p.cqOff.cqes])), p.cqEntries)
	for i := range p.sqEntries { // entries are always submitted in index order
		*uint32At(sq, p.sqOff.array+4*i) = i
	}
	r.nextSQE = atomic.LoadUint32(r.sqTail)
	return r, r.selfTest()
}

// mapRegion maps one of the regions that are shared with the kernel.
func (r *ring) mapRegion(offset int64, size int) ([]byte, error) {
	b, err := unix.Mmap(r.fd, offset, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED|unix.MAP_POPULATE)
	if err != nil {
		return nil, fmt.Errorf("transport: mapping the memory of io_uring: %w", err)
	}
	r.mapped = append(r.mapped, b)
	return b, nil
}

// selfTest tests the ring on a socket pair: a send, a receive, and a receive that must fail with EAGAIN.
func (r *ring) selfTest() error {
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return fmt.Errorf("transport: socketpair: %w", err)
	}
	defer unix.Close(ends[0])
	defer unix.Close(ends[1])
	out, in := r.selfTestBuf[:4], r.selfTestBuf[4:]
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
			return errRingSelfTest
		}
	}
	if string(in) != "ring" {
		return errRingSelfTest
	}
	return nil
}

// full reports whether submit must be called before the next add.
func (r *ring) full() bool { return r.queued == len(r.sqes) }

// add queues an operation. b must be on the heap, so that it cannot move, and the caller must keep it alive until
// submit returns.
func (r *ring) add(opcode uint8, fd int, b []byte, userData int) {
	r.sqes[r.nextSQE&r.sqMask] = ringSQE{
		opcode: opcode, fd: int32(fd), address: uint64(uintptr(unsafe.Pointer(unsafe.SliceData(b)))), length: uint32(len(b)),
		flags: unix.MSG_DONTWAIT | unix.MSG_NOSIGNAL, userData: uint64(userData),
	}
	r.nextSQE++
	r.queued++
}

// submit performs the queued operations, and calls done with each result: a length or a negated errno. After an error
// the ring is unusable, and operations without a result were not performed.
func (r *ring) submit(done func(userData int, result int32)) error {
	remaining := r.queued
	r.queued = 0
	atomic.StoreUint32(r.sqTail, r.nextSQE)
	for tries := 0; remaining > 0; {
		// The call never blocks, so it bypasses the scheduler (see syscall_linux.go).
		_, _, errno := unix.RawSyscall6(unix.SYS_IO_URING_ENTER, uintptr(r.fd), uintptr(r.nextSQE-atomic.LoadUint32(r.sqHead)), uintptr(remaining), ringGetEvents, 0, 0)
		before := remaining
		head := *r.cqHead
		for end := atomic.LoadUint32(r.cqTail); head != end; head++ {
			c := &r.cqes[head&r.cqMask]
			remaining--
			done(int(c.userData), c.result)
		}
		atomic.StoreUint32(r.cqHead, head)
		if remaining < before {
			tries = 0
			continue
		}
		if tries++; tries == maxRingAttempts || errno != 0 && errno != unix.EINTR && errno != unix.EAGAIN && errno != unix.EBUSY {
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
