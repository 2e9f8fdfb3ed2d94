package psync

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/lock"
)

// Options specifies the source and the timeouts of a Link.
type Options struct {
	// Dial connects to the source. It must respect the context.
	Dial     func(ctx context.Context) (net.Conn, error)
	User     string // if empty, only the password is sent
	Password string // if empty, AUTH is skipped
	Command  string // the source's name for PSYNC; default PSYNC

	// From is the position to resume from. Nil requests a full resynchronization.
	From *Position

	Dir  string // directory for received data that has not been read yet
	Room int64  // maximum bytes of spooled commands; beyond that the source is blocked, and soon disconnects

	Silence  time.Duration // I/O timeout; the source pings every ten seconds
	Patience time.Duration // how long to retry a lost connection
	Pause    time.Duration // between acknowledgements, and between attempts to connect
}

// EnsureDefaults sets unset options to their defaults.
func (o *Options) EnsureDefaults() {
	if o.Command == "" {
		o.Command = "PSYNC"
	}
	if o.Dir == "" {
		o.Dir = ScratchFolder()
	}
	if o.Room == 0 {
		o.Room = 16 << 30
	}
	if o.Silence == 0 {
		o.Silence = time.Minute
	}
	if o.Patience == 0 {
		o.Patience = 10 * time.Minute
	}
	if o.Pause == 0 {
		o.Pause = time.Second
	}
}

// ErrGone is wrapped by errors for sources whose backlog no longer has the commands missed during a disconnection.
var ErrGone = errors.New("the source no longer has the commands that it executed while disconnected")

// Link replicates from a source. The caller reads File first, if there is one, and then Stream.
type Link struct {
	opts    Options
	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup
	failed  context.Context // cancelled when the link fails, but not when it is stopped
	fail    context.CancelCauseFunc

	file     *File // nil after a partial resynchronization
	size     int64
	start    uint64
	spool    *spool
	arrivals arrivals

	position Position      // replication ID; the current offset is in offset
	offset   atomic.Uint64 // offset of the last byte received
	applied  atomic.Uint64 // offset up to which commands have been applied
	ackNow   chan struct{} // requests an immediate acknowledgement

	mu struct {
		lock.Leaf
		connErr       error
		replicationID string
	}
}

// Follow connects to a source and waits until it starts sending. When ctx is done, the link stops receiving, and the
// stream ends after the bytes already received.
func Follow(ctx context.Context, o Options) (*Link, error) {
	o.EnsureDefaults()
	l := &Link{opts: o, ackNow: make(chan struct{}, 1)}
	l.ctx, l.cancel = context.WithCancel(ctx)
	l.failed, l.fail = context.WithCancelCause(context.Background())
	w, err := o.connect(l.ctx)
	if err != nil {
		l.cancel()
		return nil, withAdvice(err)
	}
	deadline := time.Now().Add(maxSaveWait)
	var full bool
	var mark []byte
	l.position, full, err = w.psync(o.From, deadline)
	switch {
	case err != nil:
	case o.From != nil && full:
		err = backlogGoneError(o.From.Offset)
	case o.From != nil:
	case full:
		if l.size, mark, err = FileHeader(w.lineReader(deadline)); err == nil {
			l.file, err = newFile(o.Dir)
		}
	default:
		err = errUnexpectedReply
	}
	if err != nil {
		w.close()
		l.cancel()
		return nil, withAdvice(err)
	}
	l.spool = newSpool(o.Dir, o.Room, segmentBytes)
	l.start, l.mu.replicationID = l.position.Offset, l.position.History
	l.offset.Store(l.start)
	l.applied.Store(l.start)
	l.running.Go(func() { l.run(w, mark) })
	return l, nil
}

// backlogGoneError returns the error for a source that cannot resume after offset.
func backlogGoneError(offset uint64) error {
	return fmt.Errorf("%w: it has restarted, or the writes since offset %d exceed its repl-backlog-size", ErrGone, offset)
}

// File returns the RDB file, or nil if the source sends none. The file can be read while it is received. Closing it
// frees its disk space before the link is closed.
func (l *Link) File() *File { return l.file }

// FileSize returns the final size of the RDB file, or 0 if the source did not announce it.
func (l *Link) FileSize() int64 { return l.size }

// Stream returns the command stream that follows the file. It ends with io.EOF once the context is done, possibly in
// the middle of a command.
func (l *Link) Stream() io.Reader { return l.spool }

// Start returns the offset after which the stream begins.
func (l *Link) Start() uint64 { return l.start }

// History returns the source's replication ID. It may change with each connection, and the latest ID is valid for all
// received data.
func (l *Link) History() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.replicationID
}

// Received returns the offset of the last byte received.
func (l *Link) Received() uint64 { return l.offset.Load() }

// Arrived returns the arrival time of the byte at offset, if it has arrived. Later calls for earlier offsets return the
// same time.
func (l *Link) Arrived(offset uint64) (at time.Time, known bool) { return l.arrivals.timeOf(offset) }

// Failed returns a context that is cancelled when replication fails permanently, with the error as its cause. The
// stream ends with the same error, but only after all received data.
func (l *Link) Failed() context.Context { return l.failed }

// Lost returns the error that currently keeps the link from receiving, or nil. After the link ends, the result no
// longer changes.
func (l *Link) Lost() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.connErr
}

// Applied records the offset up to which commands are applied. The next periodic acknowledgement reports it.
func (l *Link) Applied(offset uint64) { l.applied.Store(offset) }

// Acknowledge triggers an immediate acknowledgement of the applied offset.
func (l *Link) Acknowledge() {
	select {
	case l.ackNow <- struct{}{}:
	default:
	}
}

// Stop stops receiving, as cancelling the context does.
func (l *Link) Stop() { l.cancel() }

// Close stops the link and frees its files. File and Stream must not be read afterwards.
func (l *Link) Close() {
	l.cancel()
	l.running.Wait()
	if l.file != nil {
		_ = l.file.Close()
	}
	l.spool.close()
}

// run receives the RDB file, if any, and then the command stream.
func (l *Link) run(w *sourceConn, mark []byte) {
	var err error
	if l.file != nil {
		err = l.copyFile(w, mark)
		l.file.finish(err)
	}
	if err != nil {
		w.close()
	} else {
		err = l.receiveLoop(w)
	}
	if l.ctx.Err() != nil {
		err = io.EOF
	} else {
		l.fail(err)
	}
	l.spool.finish(err)
}

// copyFile receives the RDB file, which ends at mark or, if mark is nil, after the announced size.
func (l *Link) copyFile(w *sourceConn, mark []byte) (err error) {
	if mark != nil {
		err = copyToMark(l.file, w.in, mark)
	} else {
		_, err = io.CopyN(l.file, w.in, l.size)
	}
	switch {
	case err == nil:
		return nil
	case l.ctx.Err() != nil:
		return l.ctx.Err()
	case errors.Is(err, io.EOF):
		return errors.New("the source closed the connection before it had sent the whole RDB file; if its log reports a full output buffer, raise its client-output-buffer-limit for replicas")
	}
	return fmt.Errorf("cannot receive the source's RDB file: %w", err)
}

// receiveLoop receives commands, and reconnects whenever the connection is lost.
func (l *Link) receiveLoop(w *sourceConn) error {
	for {
		lost, err := l.receive(w)
		if err != nil {
			l.setConnErr(err)
			return err
		}
		if l.ctx.Err() != nil { // the cancellation closed the connection
			return l.ctx.Err()
		}
		l.setConnErr(lost)
		if w, err = l.resume(); err != nil {
			return err
		}
		l.setConnErr(nil)
	}
}

func (l *Link) setConnErr(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.connErr = err
}

// receive spools the stream until the connection fails, and returns that failure as lost. A non-nil err ends the link.
func (l *Link) receive(w *sourceConn) (lost, err error) {
	done := make(chan struct{})
	var acks sync.WaitGroup
	acks.Go(func() { l.ackLoop(w, done) })
	defer acks.Wait()
	defer w.close()
	defer close(done)
	for {
		if _, lost := w.in.Peek(1); lost != nil {
			return lost, nil
		}
		b, _ := w.in.Peek(w.in.Buffered())
		to := l.offset.Add(uint64(len(b)))
		l.arrivals.add(to, time.Now())
		if err := l.spool.write(l.ctx, b, l.opts.Patience); err != nil {
			return nil, fmt.Errorf("cannot buffer the source's commands on disk: %w", err)
		}
		if _, err := w.in.Discard(len(b)); err != nil {
			return nil, err
		}
	}
}

// ackLoop sends the applied offset periodically and on request, until done is closed or a write fails.
func (l *Link) ackLoop(w *sourceConn, done <-chan struct{}) {
	tick := time.NewTicker(l.opts.Pause)
	defer tick.Stop()
	for {
		if err := w.send("REPLCONF", "ACK", strconv.FormatUint(l.applied.Load(), 10)); err != nil {
			// Close only after a timeout. A source that has exited may have sent data that cannot be fetched again, so
			// receive must read to the end.
			if errors.Is(err, os.ErrDeadlineExceeded) {
				_ = w.Close()
			}
			return
		}
		select {
		case <-done:
			return
		case <-tick.C:
		case <-l.ackNow:
		}
	}
}

// resume reconnects and continues after the last byte received. It retries transient errors for Options.Patience.
func (l *Link) resume() (*sourceConn, error) {
	for deadline := time.Now().Add(l.opts.Patience); ; {
		w, err := l.opts.connect(l.ctx)
		if err == nil {
			var full bool
			l.position.Offset = l.offset.Load()
			var at Position
			if at, full, err = w.psync(&l.position, deadline); err == nil && !full {
				l.position = at
				l.mu.Lock()
				l.mu.replicationID = at.History
				l.mu.Unlock()
				return w, nil
			}
			w.close()
		}
		switch {
		case l.ctx.Err() != nil:
			return nil, l.ctx.Err()
		case err == nil:
			return nil, backlogGoneError(l.position.Offset)
		case !isTransient(err):
			return nil, withAdvice(err)
		case time.Now().After(deadline):
			return nil, fmt.Errorf("lost the connection to the source, and could not reconnect within %s: %w", l.opts.Patience, err)
		}
		select {
		case <-time.After(l.opts.Pause):
		case <-l.ctx.Done():
		}
	}
}
