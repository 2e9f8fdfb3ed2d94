package work

import (
	"errors"
	"os"
	"runtime"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// A yield of the CPU that takes slowYield has probably given a whole time slice to another process.
	slowYield = 2 * time.Millisecond
	// slowYieldBackoff is the time without such yields after a slow one, as a multiple of its duration.
	slowYieldBackoff = 8
)

// YieldCPU lets other threads use the caller's CPU. The kernel may queue an event loop or the end of a sync behind the caller's
// thread, whose time slice lasts for milliseconds. Tasks call it in their steps, and so does long work that must not sleep.
func (s *Scheduler) YieldCPU() {
	yield, now := s.machine.Load().yieldThread, s.node.Uptime()
	if yield == nil || int64(now) < s.keepCPUUntil.Load() {
		return
	}
	yield()
	if took := s.node.Uptime() - now; took >= slowYield {
		s.keepCPUUntil.Store(int64(now + took + slowYieldBackoff*min(took, maxCPUSleep)))
	}
}

// netYielder lets background work yield to clients without sleeping. runtime.Gosched is not enough: the goroutine stays
// runnable, and a Go scheduler with runnable goroutines polls the sockets only every 10 ms. A sleep lasts at least a
// millisecond on an idle server. So the goroutine instead waits for a pipe that it has just made readable. The scheduler
// then runs all other goroutines, polls, and finds the pipe ready along with the sockets.
//
// A nil netYielder calls runtime.Gosched.
type netYielder struct {
	reader, writer *os.File
	raw            syscall.RawConn               // of reader
	polling        atomic.Pointer[chan struct{}] // closed when the poll in progress ends; nil if there is none
}

// newNetYielder returns nil if there can be no pipe.
func newNetYielder() *netYielder {
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil
	}
	y := &netYielder{reader: reader, writer: writer}
	if y.raw, err = reader.SyscallConn(); err != nil {
		_ = y.close() // nothing has been written
		return nil
	}
	return y
}

// yield returns after the scheduler has polled the sockets. Concurrent callers share one poll: the pipe's lock is not
// fair, so one task could starve another.
func (y *netYielder) yield() {
	if y == nil {
		runtime.Gosched()
		return
	}
	polled := make(chan struct{})
	for !y.polling.CompareAndSwap(nil, &polled) {
		if other := y.polling.Load(); other != nil {
			<-*other
			return
		}
	}
	defer close(polled)
	defer y.polling.Store(nil)
	var b [1]byte
	written := false
	if y.raw.Read(func(fd uintptr) (done bool) {
		if written {
			_, _ = syscall.Read(int(fd), b[:]) // the byte is there, and the descriptor does not block
			return true
		}
		n, _ := y.writer.Write(b[:])
		written = n > 0
		return !written
	}) != nil {
		runtime.Gosched()
	}
}

func (y *netYielder) close() error {
	if y == nil {
		return nil
	}
	return errors.Join(y.reader.Close(), y.writer.Close())
}
