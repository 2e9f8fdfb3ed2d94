package transport

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// A listener that cannot accept for want of file descriptors neither spins nor stops for good.
func TestNoDescriptorsLeft(t *testing.T) {
	for _, kind := range []string{"epoll", "portable"} {
		t.Run(kind, func(t *testing.T) {
			var refused, ticks atomic.Int64
			var limited atomic.Bool
			h := newHouse(t, kind, func(_ *house, o *Options) {
				o.Loops = 1
				o.TickInterval = 5 * time.Millisecond
				o.OnTick = func(*Loop) { ticks.Add(1) }
				// An accept reserves a descriptor before it looks for a connection, so none may be under way when the limit is set.
				o.Full = func() bool { return !limited.Load() }
				o.OnAcceptError = func(err error) {
					if !errors.Is(err, unix.EMFILE) {
						t.Error(err)
					}
					refused.Add(1)
				}
			})
			c := h.client() // waits in the system's queue
			restore := leaveNoDescriptor(t)
			limited.Store(true)
			waitFor(t, "several refusals", func() bool { return refused.Load() > 3 })
			if got, most := refused.Load(), ticks.Load()+2; kind == "epoll" && got > most {
				t.Errorf("%d attempts in %d ticks", got, most)
			}
			restore()
			c.send("PING\r\n")
			c.expect("*1\r\n$4\r\nPING\r\n")
		})
	}
}

// leaveNoDescriptor keeps the process from opening file descriptors, also if it closes some.
func leaveNoDescriptor(t *testing.T) (restore func()) {
	t.Helper()
	var old unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &old); err != nil {
		t.Fatal(err)
	}
	if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 0, Max: old.Max}); err != nil {
		t.Fatal(err)
	}
	restore = func() {
		if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &old); err != nil {
			t.Error(err)
		}
	}
	t.Cleanup(restore)
	return restore
}
