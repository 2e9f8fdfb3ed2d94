package nodes

import (
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

// readFilter makes reads of chosen files fail with EIO, as bad sectors do. It needs no privileges and no change to the server:
// a node's processes inherit a seccomp filter from the thread that starts them, and the kernel then asks this program
// about each pread and io_submit. Sockets, and the MANIFEST at startup, are read with other system calls and are not affected.
// An io_submit covers several files, so it fails while any file is unreadable. The server repeats those reads with pread.
type readFilter struct {
	namespace     *namespace // the thread that has the filter
	ownsNamespace bool
	listener      int
	unreadable    atomic.Pointer[[]os.FileInfo]
	closing       atomic.Bool
	serving       sync.WaitGroup
}

// seccompRequest and seccompResponse are the kernel's struct seccomp_notif and struct seccomp_notif_resp.
type (
	seccompRequest struct {
		id     uint64
		thread uint32
		_      uint32 // flags
		call   int32
		_      uint32 // architecture
		_      uint64 // instruction pointer
		args   [6]uint64
	}
	seccompResponse struct {
		id    uint64
		_     int64 // result
		errno int32 // negated
		flags uint32
	}
)

// newReadFilter filters the processes that are started in p, or on a new thread if p is nil.
func newReadFilter(p *namespace) (f *readFilter, err error) {
	f = &readFilter{namespace: p, ownsNamespace: p == nil, listener: -1}
	if f.ownsNamespace {
		f.namespace, err = startNamespace(0)
	}
	if err == nil {
		err = f.namespace.run(f.install)
	}
	if err != nil {
		f.close()
		return nil, fmt.Errorf("no seccomp filter can be installed: %w", err)
	}
	f.serving.Go(f.serve)
	return f, nil
}

// install installs the filter on the calling thread.
func (f *readFilter) install() error {
	program := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the system call
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_IO_SUBMIT, Jt: 3},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_PREAD64, Jt: 2},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_PREADV2, Jt: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_NEW_LISTENER,
		uintptr(unsafe.Pointer(&unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]})))
	if errno != 0 {
		return errno
	}
	f.listener = int(fd)
	return nil
}

// closePollMillis is how often serve checks whether the filter is being closed.
const closePollMillis = 100

// serve answers the kernel's requests. A request fails if a signal has interrupted its system call, which is then repeated.
func (f *readFilter) serve() {
	for !f.closing.Load() {
		poll := []unix.PollFd{{Fd: int32(f.listener), Events: unix.POLLIN}}
		if _, err := unix.Poll(poll, closePollMillis); err != nil || poll[0].Revents&unix.POLLIN == 0 {
			continue
		}
		var q seccompRequest
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(f.listener), unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&q))); errno != 0 {
			continue
		}
		a := seccompResponse{id: q.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
		if f.shouldFail(&q) {
			a = seccompResponse{id: q.id, errno: -int32(unix.EIO)}
		}
		_, _, _ = unix.Syscall(unix.SYS_IOCTL, uintptr(f.listener), unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&a)))
	}
}

func (f *readFilter) shouldFail(q *seccompRequest) bool {
	files := f.unreadable.Load()
	if files == nil || len(*files) == 0 {
		return false
	}
	if q.call == unix.SYS_IO_SUBMIT {
		return true
	}
	info, err := os.Stat(fmt.Sprintf("/proc/%d/fd/%d", q.thread, q.args[0]))
	return err == nil && slices.ContainsFunc(*files, func(file os.FileInfo) bool { return os.SameFile(file, info) })
}

// set replaces the set of unreadable files. It ignores those that no longer exist.
func (f *readFilter) set(paths []string) {
	var files []os.FileInfo
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil {
			files = append(files, info)
		}
	}
	f.unreadable.Store(&files)
}

// close must be called after the processes have ended.
func (f *readFilter) close() {
	f.closing.Store(true)
	f.serving.Wait()
	if f.listener >= 0 {
		_ = unix.Close(f.listener)
	}
	if f.ownsNamespace {
		f.namespace.close()
	}
}
