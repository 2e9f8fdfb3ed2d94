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

	"github.com/larder-db/larder/lock"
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
var ErrGone = errors.New("the source no longer has the commands that came while the connection was lost")

// Link replicates from a source. The caller reads File first, if there is one, and then Stream.
type Link struct {
	o       Options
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

	at      Position      // replication ID; the current offset is in offset
	offset  atomic.Uint64 // offset of the last byte received
	applied atomic.Uint64 // offset up to which commands have been applied
	asked   chan struct{} // requests an immediate acknowledgement

	mu struct {
		lock.Leaf
		lost    error
		history string
	}
}

// Follow connects to a source and waits until it starts sending. When ctx is done, the link stops receiving, and the
// stream ends after the bytes already received.
func Follow(ctx context.Context, o Options) (*Link, error) {
	o.EnsureDefaults()
	l := &Link{o: o, asked: make(chan struct{}, 1)}
	l.ctx, l.cancel = context.WithCancel(ctx)
	l.failed, l.fail = context.WithCancelCause(context.Background())
	w, err := o.connect(l.ctx)
	if err != nil {
		l.cancel()
		return nil, explain(err)
	}
	until := time.Now().Add(longestSave)
	var whole bool
	var mark []byte
	l.at, whole, err = w.psync(o.From, until)
	switch {
	case err != nil:
	case o.From != nil && whole:
		err = goneBehind(o.From.Offset)
	case o.From != nil:
	case whole:
		if l.size, mark, err = FileHeader(w.lines(until)); err == nil {
			l.file, err = newFile(o.Dir)
		}
	default:
		err = errReply
	}
	if err != nil {
		w.end()
		l.cancel()
		return nil, explain(err)
	}
	l.spool = newSpool(o.Dir, o.Room, segmentBytes)
	l.start, l.mu.history = l.at.Offset, l.at.History
	l.offset.Store(l.start)
	l.applied.Store(l.start)
	l.running.Go(func() { l.run(w, mark) })
	return l, nil
}

// goneBehind returns the error for a source that cannot resume after offset.
func goneBehind(offset uint64) error {
	return fmt.Errorf("%w: it was started anew, or more than its repl-backlog-size has come since offset %d", ErrGone, offset)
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
	return l.mu.history
}

// Received returns the offset of the last byte received.
func (l *Link) Received() uint64 { return l.offset.Load() }

// Arrived returns the arrival time of the byte at offset, if it has arrived. Later calls for earlier offsets return the
// same time.
func (l *Link) Arrived(offset uint64) (at time.Time, known bool) { return l.arrivals.of(offset) }

// Failed returns a context that is cancelled when replication fails permanently, with the error as its cause. The
// stream ends with the same error, but only after all received data.
func (l *Link) Failed() context.Context { return l.failed }

// Lost returns the error that currently keeps the link from receiving, or nil. After the link ends, the result no
// longer changes.
func (l *Link) Lost() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.lost
}

// Applied records the offset up to which commands are applied. The next periodic acknowledgement reports it.
func (l *Link) Applied(offset uint64) { l.applied.Store(offset) }

// Acknowledge triggers an immediate acknowledgement of the applied offset.
func (l *Link) Acknowledge() {
	select {
	case l.asked <- struct{}{}:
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
func (l *Link) run(w *wire, mark []byte) {
	var err error
	if l.file != nil {
		err = l.copyFile(w, mark)
		l.file.end(err)
	}
	if err != nil {
		w.end()
	} else {
		err = l.follow(w)
	}
	if l.ctx.Err() != nil {
		err = io.EOF
	} else {
		l.fail(err)
	}
	l.spool.end(err)
}

func (l *Link) copyFile(w *wire, mark []byte) (err error) {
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
		return errors.New("the source has ended the connection before its file was there; if its log says that the output buffer was full, raise its client-output-buffer-limit for replicas")
	}
	return fmt.Errorf("the source's file is not complete: %w", err)
}

// follow receives commands, and reconnects whenever the connection is lost.
func (l *Link) follow(w *wire) error {
	for {
		lost, err := l.receive(w)
		if err != nil {
			l.setLost(err)
			return err
		}
		if l.ctx.Err() != nil { // the cancellation closed the connection
			return l.ctx.Err()
		}
		l.setLost(lost)
		if w, err = l.resume(); err != nil {
			return err
		}
		l.setLost(nil)
	}
}

func (l *Link) setLost(why error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.lost = why
}

// receive spools the stream until the connection fails, and returns that failure as lost. A non-nil err ends the link.
func (l *Link) receive(w *wire) (lost, err error) {
	done := make(chan struct{})
	var acks sync.WaitGroup
	acks.Go(func() { l.acknowledge(w, done) })
	defer acks.Wait()
	defer w.end()
	defer close(done)
	for {
		if _, lost := w.in.Peek(1); lost != nil {
			return lost, nil
		}
		b, _ := w.in.Peek(w.in.Buffered())
		to := l.offset.Add(uint64(len(b)))
		l.arrivals.add(to, time.Now())
		if err := l.spool.write(l.ctx, b, l.o.Patience); err != nil {
			return nil, fmt.Errorf("what the source sends cannot be kept: %w", err)
		}
		if _, err := w.in.Discard(len(b)); err != nil {
			return nil, err
		}
	}
}

// acknowledge sends the applied offset periodically and on request, until done is closed or a write fails.
func (l *Link) acknowledge(w *wire, done <-chan struct{}) {
	tick := time.NewTicker(l.o.Pause)
	defer tick.Stop()
	for {
		if err := w.say("REPLCONF", "ACK", strconv.FormatUint(l.applied.Load(), 10)); err != nil {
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
		case <-l.asked:
		}
	}
}

// resume reconnects and continues after the last byte received. It retries transient errors for Options.Patience.
func (l *Link) resume() (*wire, error) {
	for until := time.Now().Add(l.o.Patience); ; {
		w, err := l.o.connect(l.ctx)
		if err == nil {
			var whole bool
			l.at.Offset = l.offset.Load()
			var at Position
			if at, whole, err = w.psync(&l.at, until); err == nil && !whole {
				l.at = at
				l.mu.Lock()
				l.mu.history = at.History
				l.mu.Unlock()
				return w, nil
			}
			w.end()
		}
		switch {
		case l.ctx.Err() != nil:
			return nil, l.ctx.Err()
		case err == nil:
			return nil, goneBehind(l.at.Offset)
		case !passes(err):
			return nil, explain(err)
		case time.Now().After(until):
			return nil, fmt.Errorf("the connection to the source was lost, and there was none for %s: %w", l.o.Patience, err)
		}
		select {
		case <-time.After(l.o.Pause):
		case <-l.ctx.Done():
		}
	}
}
