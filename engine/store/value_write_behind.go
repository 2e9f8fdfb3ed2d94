package store

import (
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	writeBehindBuffers    = 4
	writeBehindBufferSize = 256 << 10
)

// writeBehind writes, syncs and closes the value files of a replacement on other goroutines, while its caller encodes more
// records. At most one file is being written, and one more is being synced. It is not safe for concurrent use.
type writeBehind struct {
	free    chan []byte
	filling []byte       // nil unless it holds data
	queue   chan []byte  // of the open file; nil if there is none
	results []chan error // of the files that have not been waited for, the oldest first
	err     error        // of the files that have been waited for
}

func newWriteBehind() *writeBehind {
	w := &writeBehind{free: make(chan []byte, writeBehindBuffers)}
	for range writeBehindBuffers {
		w.free <- make([]byte, 0, writeBehindBufferSize)
	}
	return w
}

// begin takes ownership of a file. Another goroutine calls done with the first error of the file, or with nil once it is
// durable; wait returns the result of done.
func (w *writeBehind) begin(file vfs.File, done func(error) error) {
	queue, result := make(chan []byte, writeBehindBuffers), make(chan error, 1)
	w.queue, w.results = queue, append(w.results, result)
	go func() {
		var err error
		for b := range queue {
			if err == nil {
				_, err = file.Write(b)
			}
			w.free <- b[:0]
		}
		if err == nil {
			err = file.Sync()
		}
		result <- done(errors.Join(err, file.Close()))
	}()
}

// write appends a copy of p, which must fit into a buffer, to the open file.
func (w *writeBehind) write(p []byte) {
	if len(w.filling)+len(p) > cap(w.filling) {
		w.flush()
		w.filling = <-w.free
	}
	w.filling = append(w.filling, p...)
}

func (w *writeBehind) flush() {
	if w.filling != nil {
		w.queue <- w.filling
		w.filling = nil
	}
}

// wait ends the open file, if there is one, and waits for all files but the last keep. It does nothing if w is nil.
func (w *writeBehind) wait(keep int) error {
	if w == nil {
		return nil
	}
	if w.queue != nil {
		w.flush()
		close(w.queue)
		w.queue = nil
	}
	for ; len(w.results) > keep; w.results = w.results[1:] {
		w.err = errors.Join(w.err, <-w.results[0])
	}
	return w.err
}
