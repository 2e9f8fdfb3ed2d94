package link

import (
	"errors"
	"net"
	"os"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/tick"
)

const (
	// HeartbeatInterval is how often a wire sends a heartbeat if it has sent nothing else.
	HeartbeatInterval = 500 * time.Millisecond
	// A wire fails after MaxMissedChecks consecutive periods of WireOptions.CheckInterval without input. Periods are counted,
	// rather than time measured, so that a pause of this process is no evidence against the peer.
	MinCheckInterval = time.Second
	MaxMissedChecks  = 4
	// ShutdownTimeout limits how long a closing wire sends its remaining bytes, and then how long it waits for the peer to close.
	ShutdownTimeout = time.Second

	readSize = 32 << 10
	// maxIdleBuffer is the capacity beyond which a buffer is not reused.
	maxIdleBuffer = 1 << 20
)

var (
	// ErrUnresponsive is the error of a connection on which not even heartbeats arrive.
	ErrUnresponsive = errors.New("the node has stopped sending heartbeats")
	// ErrClosed is the error of a connection that this node has closed.
	ErrClosed = errors.New("the link between the nodes was closed")
)

// WireOptions connects a wire to its owner.
type WireOptions struct {
	// Receive consumes a prefix of the input, which it must not retain. The rest is offered again with the next bytes. It is
	// called on the reader, and its error fails the wire.
	Receive func(input []byte) (consumed int, err error)
	// Failed is called once, on any goroutine, when the wire has failed or has been shut down. It must not block.
	Failed func(error)
	// Written is called on the writer; see NotifyWhenWritten.
	Written func()
	// Heartbeat is a frame that the peer ignores.
	Heartbeat []byte
	// CheckInterval is raised to MinCheckInterval.
	CheckInterval time.Duration
	// Go starts a goroutine that the owner waits for.
	Go func(func())
}

// Wire moves bytes between a connection and its owner. Any goroutine may call its methods.
type Wire struct {
	conn net.Conn
	opts WireOptions

	unwritten  atomic.Int64
	isClosing  atomic.Bool   // input is discarded, and the writer ends after the present output
	yields     atomic.Bool   // see Gather
	wakeWriter chan struct{} // capacity 1
	failed     chan struct{} // closed when mu.hasFailed is set

	mu struct {
		lock.Leaf
		output        []byte
		hasOutput     bool // since the last tick of heartbeat
		heartbeat     *time.Timer
		notifyWritten bool
		hasFailed     bool
	}
}

// NewWire returns a wire that queues its output until Start.
func NewWire(conn net.Conn, opts WireOptions) *Wire {
	return &Wire{conn: conn, opts: opts, wakeWriter: make(chan struct{}, 1), failed: make(chan struct{})}
}

// Start serves the connection, and closes it when the wire ends.
func (w *Wire) Start() {
	w.mu.Lock()
	w.mu.heartbeat = time.AfterFunc(tick.Delay(HeartbeatInterval), w.sendHeartbeat)
	w.mu.Unlock()
	w.opts.Go(func() { w.Abort(w.readLoop()) })
	w.opts.Go(w.writeLoop)
}

// Append queues the bytes that encode appends to its argument, which must be whole frames. encode runs under a leaf lock.
func (w *Wire) Append(encode func([]byte) []byte) {
	w.mu.Lock()
	if before := len(w.mu.output); !w.mu.hasFailed {
		w.mu.output, w.mu.hasOutput = encode(w.mu.output), true
		w.unwritten.Add(int64(len(w.mu.output) - before))
	}
	w.mu.Unlock()
	w.wake()
}

// Gather makes the next write wait for the goroutines that are ready to run, which may append more.
func (w *Wire) Gather() { w.yields.Store(true) }

// Unwritten returns the number of bytes that the connection has not taken yet.
func (w *Wire) Unwritten() int { return int(w.unwritten.Load()) }

// NotifyWhenWritten makes the writer call WireOptions.Written once it has written the bytes that are queued now.
func (w *Wire) NotifyWhenWritten() {
	w.mu.Lock()
	w.mu.notifyWritten = true
	w.mu.Unlock()
	w.wake()
}

// ShutDown ends the output after the queued bytes. The peer then closes the connection, which ends the reader. Closing it here
// could reset it while bytes are in flight.
func (w *Wire) ShutDown() {
	if !w.isClosing.Swap(true) {
		_ = w.conn.SetWriteDeadline(time.Now().Add(ShutdownTimeout)) // fails only if the connection is closed
		w.wake()
	}
}

// Abort fails the wire, unless it has failed before, and interrupts a blocked write. The writer then closes the connection.
func (w *Wire) Abort(err error) {
	w.mu.Lock()
	isFirst := !w.mu.hasFailed
	w.mu.hasFailed, w.mu.output = true, nil
	w.mu.Unlock()
	if isFirst {
		w.isClosing.Store(true)
		_ = w.conn.SetWriteDeadline(time.Unix(1, 0)) // fails only if the connection is closed
		close(w.failed)
		w.wake()
		w.opts.Failed(err)
	}
}

// Done returns a channel that is closed when the wire has failed or has been shut down.
func (w *Wire) Done() <-chan struct{} { return w.failed }

func (w *Wire) wake() {
	select {
	case w.wakeWriter <- struct{}{}:
	default: // a signal is already pending
	}
}

func (w *Wire) sendHeartbeat() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mu.hasFailed {
		return
	}
	if !w.mu.hasOutput && w.unwritten.Load() == 0 {
		w.mu.output = append(w.mu.output, w.opts.Heartbeat...)
		w.unwritten.Add(int64(len(w.opts.Heartbeat)))
		w.wake()
	}
	w.mu.hasOutput = false
	w.mu.heartbeat.Reset(tick.Delay(HeartbeatInterval))
}

// readLoop returns the error that has ended the input.
func (w *Wire) readLoop() error {
	var input []byte
	for missed := 0; missed < MaxMissedChecks; missed++ {
		_ = w.conn.SetReadDeadline(time.Now().Add(max(w.opts.CheckInterval, MinCheckInterval))) // if the connection is closed, Read fails too
		for {
			input = slices.Grow(input, readSize)
			n, err := w.conn.Read(input[len(input):cap(input)])
			if n > 0 {
				missed = -1
				var violation error
				if input, violation = w.deliver(input[:len(input)+n]); violation != nil {
					return violation
				}
			}
			if errors.Is(err, os.ErrDeadlineExceeded) {
				break
			}
			if err != nil {
				return err
			}
		}
	}
	return ErrUnresponsive
}

// deliver offers the input to the owner, and returns the rest.
func (w *Wire) deliver(input []byte) (rest []byte, err error) {
	consumed := len(input)
	if !w.isClosing.Load() {
		consumed, err = w.opts.Receive(input)
	}
	if consumed == 0 {
		return input, err
	}
	return append(Reusable(input), input[consumed:]...), err
}

func (w *Wire) writeLoop() {
	defer func() {
		w.mu.heartbeat.Stop()
		_ = w.conn.Close() // ends the reader; there is no use for an error
	}()
	var output []byte
	for {
		if <-w.wakeWriter; w.yields.Load() {
			runtime.Gosched()
			w.yields.Store(false)
		}
		isLast := w.isClosing.Load()
		w.mu.Lock()
		output, w.mu.output = w.mu.output, Reusable(output)
		notify := w.mu.notifyWritten
		w.mu.notifyWritten = false
		w.mu.Unlock()
		if len(output) > 0 {
			if _, err := w.conn.Write(output); err != nil {
				w.abortAfterInput(err)
				return
			}
		}
		if w.unwritten.Add(-int64(len(output))); notify {
			w.opts.Written()
		}
		if isLast {
			closeWrite(w.conn)
			w.abortAfterInput(ErrClosed)
			return
		}
	}
}

// abortAfterInput is Abort once the reader has seen the end of the connection, or after ShutdownTimeout. Replies that
// have already arrived thus still reach the owner.
func (w *Wire) abortAfterInput(err error) {
	timeout := time.NewTimer(ShutdownTimeout)
	defer timeout.Stop()
	select {
	case <-w.failed:
	case <-timeout.C:
		w.Abort(err)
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

// Reusable returns b emptied, or nil if it is too large to keep.
func Reusable(b []byte) []byte {
	if cap(b) > maxIdleBuffer {
		return nil
	}
	return b[:0]
}
