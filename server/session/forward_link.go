package session

import (
	"context"
	"io"
	"net"
	"sync"
	"time"

	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/transport"
)

// uplink is one session's connection to the leader. It has three goroutines: one dials and then reads, one writes, and
// one closes the connection. They reach the session only by posting to its loop. After each read, the reader waits
// until the loop has consumed the data.
type uplink struct {
	resume chan struct{} // lets the reader continue; capacity 1
	closed chan struct{} // closed by close
	stop   context.CancelFunc

	mu struct {
		lock.Leaf
		wake   sync.Cond // signals the writer when out, ended or closed changes
		out    []byte
		ended  bool // half-close the connection after out
		closed bool
	}
}

// uplinkEvents are the callbacks that an uplink posts to the session's loop.
type uplinkEvents struct {
	connected func()
	// arrived receives reply bytes and the offsets at which replies end. Both are valid until resumeReading is called.
	arrived func(b []byte, ends []int)
	lost    func(err error)
}

const (
	maxUplinkBuffer   = 16 << 10
	uplinkDialTimeout = time.Second
)

// openUplink starts dialing node in the background. post runs a function on the session's loop, and returns false if
// the loop has stopped.
func (f *Forwarding) openUplink(node string, post func(func()) bool, events uplinkEvents) *uplink {
	ctx, cancel := context.WithCancel(f.ctx)
	k := &uplink{resume: make(chan struct{}, 1), closed: make(chan struct{}), stop: cancel}
	k.mu.wake.L = &k.mu
	f.goroutines.Go(func() { k.run(ctx, f, node, post, events) })
	return k
}

// run dials node, starts the writing and closing goroutines, and then reads until the link ends.
func (k *uplink) run(ctx context.Context, f *Forwarding, node string, post func(func()) bool, events uplinkEvents) {
	dialling, cancel := context.WithTimeout(ctx, uplinkDialTimeout)
	conn, err := f.dialNode(dialling, node)
	cancel()
	if err != nil {
		post(func() { events.lost(err) })
		return
	}
	f.goroutines.Go(func() {
		select {
		case <-k.closed:
		case <-ctx.Done():
		}
		_ = conn.Close() // there is no use for an error here
	})
	f.goroutines.Go(func() { k.writeLoop(conn, post, events) })
	if post(events.connected) {
		k.readLoop(ctx, conn, post, events)
	}
}

// readLoop posts incoming data to the loop until the link is closed or fails.
func (k *uplink) readLoop(ctx context.Context, conn net.Conn, post func(func()) bool, events uplinkEvents) {
	var scanner resp.ReplyScanner
	var ends []int
	buf := make([]byte, initialUplinkBuffer)
	for {
		n, err := conn.Read(buf)
		if n > 0 {
			var bad error
			if ends, bad = scanner.Feed(buf[:n], ends[:0]); bad != nil {
				post(func() { events.lost(bad) })
				return
			}
			if !post(func() { events.arrived(buf[:n], ends) }) {
				return
			}
			select {
			case <-k.resume:
			case <-k.closed:
				return
			case <-ctx.Done():
				return
			}
			if n == len(buf) && n < maxUplinkBuffer {
				buf = make([]byte, maxUplinkBuffer)
			}
		}
		if err != nil {
			post(func() { events.lost(err) })
			return
		}
	}
}

// initialUplinkBuffer is the size of the read buffer until a read fills it.
const initialUplinkBuffer = 1 << 10

// resumeReading signals that the posted data was consumed, so that the reader can continue.
func (k *uplink) resumeReading() {
	select {
	case k.resume <- struct{}{}:
	default: // already signaled
	}
}

// writeLoop writes the queued bytes to conn until the link is closed, is half-closed or fails.
func (k *uplink) writeLoop(conn net.Conn, post func(func()) bool, events uplinkEvents) {
	var b []byte
	for {
		k.mu.Lock()
		for len(k.mu.out) == 0 && !k.mu.closed && !k.mu.ended {
			k.mu.wake.Wait()
		}
		if k.mu.closed || len(k.mu.out) == 0 {
			closed := k.mu.closed
			k.mu.Unlock()
			if !closed && !transport.EndWriting(conn) {
				post(func() { events.lost(io.EOF) })
			}
			return
		}
		if cap(b) > maxRetainedBuffer {
			b = nil
		}
		b, k.mu.out = k.mu.out, b[:0]
		k.mu.Unlock()
		if _, err := conn.Write(b); err != nil {
			post(func() { events.lost(err) })
			return
		}
	}
}

// send queues a copy of b for writing.
func (k *uplink) send(b []byte) {
	if len(b) == 0 {
		return
	}
	k.mu.Lock()
	k.mu.out = append(k.mu.out, b...)
	k.mu.wake.Signal()
	k.mu.Unlock()
}

// closeWrite half-closes the connection after all queued bytes are written.
func (k *uplink) closeWrite() {
	k.mu.Lock()
	k.mu.ended = true
	k.mu.wake.Signal()
	k.mu.Unlock()
}

// close closes the link. It may still post events, which the upstream ignores.
func (k *uplink) close() {
	k.mu.Lock()
	if k.mu.closed {
		k.mu.Unlock()
		return
	}
	k.mu.closed = true
	k.mu.wake.Signal()
	k.mu.Unlock()
	close(k.closed)
	k.stop()
}
