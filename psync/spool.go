package psync

import (
	"context"
	"errors"
	"io"
	"syscall"
	"time"
)

// errFull is the error of a spool that has had no room for too long.
var errFull = errors.New("what waits to be applied takes up all the room that it may, and for long nothing of it was applied")

// segmentBytes is the size from which on a file of a link's spool is full.
const segmentBytes = 32 << 20

// spool is a queue of bytes on disk, in files that are gone once they are read. One goroutine writes, and another reads.
type spool struct {
	dir     string
	segment int64      // the size from which on a file is full
	files   chan *File // as many as there is room for
	last    *File
	size    int64 // of last

	reading *File
	from    io.Reader
	err     error // what comes after the last byte; set before files is closed
}

func newSpool(dir string, room, segment int64) *spool {
	return &spool{dir: dir, segment: segment, files: make(chan *File, max(room/segment, 2)-1)}
}

// write appends. It waits while there is no room, and for so long at most if it is the disk that is full.
func (s *spool) write(ctx context.Context, b []byte, patience time.Duration) error {
	if s.last == nil || s.size >= s.segment {
		next, err := newFile(s.dir)
		if err != nil {
			return err
		}
		if s.last != nil {
			s.last.end(nil)
		}
		s.last, s.size = next, 0
		if err := s.queue(ctx, next, patience); err != nil {
			s.last = nil
			return errors.Join(err, next.Close())
		}
	}
	for until := time.Now().Add(patience); ; {
		n, err := s.last.Write(b)
		b, s.size = b[n:], s.size+int64(n)
		if !errors.Is(err, syscall.ENOSPC) && !errors.Is(err, syscall.EDQUOT) || time.Now().After(until) {
			return err
		}
		select { // the reader may give some room back
		case <-time.After(time.Second):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// queue passes a new file to the reader. If the queue stays full for longer than patience, it returns errFull.
func (s *spool) queue(ctx context.Context, next *File, patience time.Duration) error {
	select {
	case s.files <- next: // first: after a pause of the process the time may be over though there is room
		return nil
	default:
	}
	select {
	case s.files <- next:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(patience):
		return errFull
	}
}

// end says what the reader gets after the last byte.
func (s *spool) end(err error) {
	if s.last != nil {
		s.last.end(nil)
	}
	s.err = err
	close(s.files)
}

// Read implements io.Reader. It waits until there is something.
func (s *spool) Read(b []byte) (int, error) {
	for {
		if s.reading == nil {
			next, more := <-s.files
			if !more {
				return 0, s.err
			}
			s.reading, s.from = next, next.Reader()
		}
		n, err := s.from.Read(b)
		if n > 0 || !errors.Is(err, io.EOF) {
			return n, err
		}
		if err := s.reading.Close(); err != nil {
			return 0, err
		}
		s.reading = nil
	}
}

// close gives back the room on the disk. Nobody may write or read any more, and end was called.
func (s *spool) close() {
	if s.reading != nil {
		_ = s.reading.Close()
	}
	for f := range s.files {
		_ = f.Close()
	}
}
