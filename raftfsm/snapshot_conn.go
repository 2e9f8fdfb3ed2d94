package raftfsm

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"
)

// Snapshots, repairs and the fetching of log entries share the snapshot service. This file has what their connections have in common.

// stallWatch is the context of a transfer. It ends when no progress is reported within a timeout.
type stallWatch struct {
	context.Context
	cancel  context.CancelCauseFunc
	timer   *time.Timer
	timeout time.Duration
}

func newStallWatch(ctx context.Context, timeout time.Duration) *stallWatch {
	w := &stallWatch{timeout: timeout}
	w.Context, w.cancel = context.WithCancelCause(ctx)
	w.timer = time.AfterFunc(timeout, func() { w.cancel(fmt.Errorf("no progress for %v", timeout)) })
	return w
}

func (w *stallWatch) noteProgress() { w.timer.Reset(w.timeout) }

// pause stops the timeout until the next progress.
func (w *stallWatch) pause() { w.timer.Stop() }

// end ends the context, and so closes the connections.
func (w *stallWatch) end() {
	w.pause()
	w.cancel(nil)
}

// attach closes a connection when the context ends. The reads and writes of the result count as progress.
func (w *stallWatch) attach(conn io.ReadWriteCloser) watchedConn {
	context.AfterFunc(w, func() { _ = conn.Close() })
	return watchedConn{conn, w}
}

// explain adds the reason for which the context has ended to an error, which may be nil.
func (w *stallWatch) explain(err error) error {
	if err == nil {
		return nil
	}
	return errors.Join(context.Cause(w), err)
}

type watchedConn struct {
	io.ReadWriteCloser
	watch *stallWatch
}

func (c watchedConn) Read(b []byte) (int, error) {
	defer c.watch.noteProgress()
	return c.ReadWriteCloser.Read(b)
}

func (c watchedConn) Write(b []byte) (int, error) {
	defer c.watch.noteProgress()
	return c.ReadWriteCloser.Write(b)
}

// checkedWriter fails once check does, which it calls before each write.
type checkedWriter struct {
	to    io.Writer
	check func() error
}

func (w checkedWriter) Write(b []byte) (int, error) {
	if err := w.check(); err != nil {
		return 0, err
	}
	return w.to.Write(b)
}

// encodeFields returns numbers of fixed sizes, and byte slices, in the encoding of the service's messages.
func encodeFields(fields ...any) (b []byte) {
	for _, field := range fields {
		b, _ = binary.Append(b, binary.LittleEndian, field) // it fails only for other types
	}
	return b
}

// readFields reads size bytes, and decodes the first ones into the numbers that fields points to.
func readFields(r io.Reader, size int, fields ...any) error {
	b := make([]byte, size)
	_, err := io.ReadFull(r, b)
	for i, n := 0, 0; err == nil && i < len(fields); i++ {
		n, err = binary.Decode(b, binary.LittleEndian, fields[i])
		b = b[n:]
	}
	return err
}
