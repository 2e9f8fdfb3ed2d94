package mux

import (
	"errors"
	"net"
	"os"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/tick"
)

const (
	// heartbeatInterval is how often a link sends a ping if it has sent nothing else.
	heartbeatInterval = 500 * time.Millisecond
	// A link fails after maxMissedChecks consecutive periods of Options.CheckInterval without input. Periods are counted,
	// rather than time measured, so that a pause of this process is no evidence against the peer.
	minCheckInterval = time.Second
	maxMissedChecks  = 4
	// shutdownTimeout limits how long a closing link sends its remaining frames and waits for the peer to close.
	shutdownTimeout = time.Second

	readSize = 32 << 10
	// maxUnprocessed is the number of received bytes beyond which the reader waits for the loop.
	maxUnprocessed = 512 << 10
)

// ErrUnresponsive is the error of a link on which not even heartbeats arrive.
var ErrUnresponsive = errors.New("the node has stopped sending heartbeats")

// wire moves bytes between a connection and an event loop. It has one goroutine that reads, and one that writes.
type wire struct {
	conn      net.Conn
	onInput   func() // the loop must call takeInput
	onWritten func() // see notifyWhenWritten

	unwritten  atomic.Int64
	wakeWriter chan struct{} // capacity 1
	inputTaken chan struct{} // capacity 1
	failed     chan struct{} // closed when mu.err is set

	mu struct {
		lock.Leaf
		input         []byte
		inputPending  bool // onInput was called, and takeInput was not
		output        []byte
		notifyWritten bool
		shuttingDown  bool
		err           error
	}
}

func newWire(conn net.Conn, onInput, onWritten func()) *wire {
	return &wire{conn: conn, onInput: onInput, onWritten: onWritten,
		wakeWriter: make(chan struct{}, 1), inputTaken: make(chan struct{}, 1), failed: make(chan struct{})}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default: // a signal is already pending
	}
}

// takeInput exchanges the received bytes for an empty buffer. If err is not nil, no more will follow.
func (w *wire) takeInput(empty []byte) (input []byte, err error) {
	w.mu.Lock()
	input, err = w.mu.input, w.mu.err
	w.mu.input, w.mu.inputPending = empty, false
	w.mu.Unlock()
	if len(input) > maxUnprocessed {
		signal(w.inputTaken)
	}
	return input, err
}

// write queues frames, of which it takes ownership, and returns an empty buffer for the next ones.
func (w *wire) write(frames []byte) (empty []byte) {
	w.unwritten.Add(int64(len(frames)))
	w.mu.Lock()
	if len(w.mu.output) == 0 {
		empty, w.mu.output = w.mu.output, frames
	} else {
		empty, w.mu.output = reusable(frames), append(w.mu.output, frames...)
	}
	w.mu.Unlock()
	signal(w.wakeWriter)
	return empty
}

// notifyWhenWritten makes the writer call onWritten once it has written the bytes that it holds or is about to take.
func (w *wire) notifyWhenWritten() {
	w.mu.Lock()
	w.mu.notifyWritten = true
	w.mu.Unlock()
	signal(w.wakeWriter)
}

// shutDown makes the writer end the output after the queued frames. The peer then closes the connection, which ends the
// reader. Closing it here could reset it while frames are in flight.
func (w *wire) shutDown() {
	w.mu.Lock()
	w.mu.shuttingDown = true
	w.mu.Unlock()
	_ = w.conn.SetWriteDeadline(time.Now().Add(shutdownTimeout)) // fails only if the connection is closed
	signal(w.wakeWriter)
}

// abort records the first error, passes it to the loop, and interrupts a blocked write. The writer then closes the
// connection. Any goroutine may call it.
func (w *wire) abort(err error) {
	w.mu.Lock()
	first := w.mu.err == nil
	if first {
		w.mu.err = err
	}
	w.mu.Unlock()
	if first {
		_ = w.conn.SetWriteDeadline(time.Unix(1, 0)) // fails only if the connection is closed
		close(w.failed)
		w.onInput()
	}
}

func (w *wire) readLoop(checkInterval time.Duration) {
	buf := make([]byte, readSize)
	for missed := 0; missed < maxMissedChecks; missed++ {
		_ = w.conn.SetReadDeadline(time.Now().Add(checkInterval)) // if the connection is closed, Read fails too
		for {
			n, err := w.conn.Read(buf)
			if n > 0 {
				missed = -1
				w.addInput(buf[:n])
			}
			if errors.Is(err, os.ErrDeadlineExceeded) {
				break
			}
			if err != nil {
				w.abort(err)
				return
			}
		}
	}
	w.abort(ErrUnresponsive)
}

// addInput passes bytes to the loop, and waits while that is far behind.
func (w *wire) addInput(p []byte) {
	w.mu.Lock()
	if w.mu.shuttingDown || w.mu.err != nil {
		w.mu.Unlock()
		return
	}
	w.mu.input = append(w.mu.input, p...)
	wake, full := !w.mu.inputPending, len(w.mu.input) > maxUnprocessed
	w.mu.inputPending = true
	w.mu.Unlock()
	if wake {
		w.onInput()
	}
	if full {
		select {
		case <-w.inputTaken:
		case <-w.failed:
		}
	}
}

func (w *wire) writeLoop() {
	defer func() { _ = w.conn.Close() }() // ends the reader; there is no use for an error
	heartbeat := time.NewTimer(tick.Delay(heartbeatInterval))
	defer heartbeat.Stop()
	var frames []byte
	for wrote := false; ; {
		ping := false
		select {
		case <-w.wakeWriter:
		case <-heartbeat.C:
			heartbeat.Reset(tick.Delay(heartbeatInterval))
			ping, wrote = !wrote, false
		case <-w.failed:
			return
		}
		w.mu.Lock()
		frames, w.mu.output = w.mu.output, reusable(frames)
		notify, last := w.mu.notifyWritten, w.mu.shuttingDown
		w.mu.notifyWritten = false
		w.mu.Unlock()
		queued := len(frames)
		if wrote = wrote || queued > 0; ping {
			frames = appendHeader(frames, header{kind: framePing})
		}
		if len(frames) > 0 {
			if _, err := w.conn.Write(frames); err != nil {
				w.abortAfterInput(err)
				return
			}
		}
		if w.unwritten.Add(-int64(queued)); notify {
			w.onWritten()
		}
		if last {
			closeWrite(w.conn)
			w.abortAfterInput(ErrClosed)
			return
		}
	}
}

// abortAfterInput is abort once the reader has seen the end of the connection, or after shutdownTimeout. Replies that
// have already arrived thus still reach the loop.
func (w *wire) abortAfterInput(err error) {
	timeout := time.NewTimer(shutdownTimeout)
	defer timeout.Stop()
	select {
	case <-w.failed:
	case <-timeout.C:
		w.abort(err)
	}
}

// closeWrite half-closes conn, or the first connection beneath it that supports that. Otherwise it closes conn.
func closeWrite(conn net.Conn) {
	switch c := conn.(type) {
	case interface{ CloseWrite() error }:
		_ = c.CloseWrite() // fails only if the peer is gone
	case interface{ NetConn() net.Conn }:
		closeWrite(c.NetConn())
	default:
		_ = conn.Close()
	}
}
