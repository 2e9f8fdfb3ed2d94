package psync

import (
	"context"
	"errors"
	"io"
	"syscall"
	"time"
)

// errFull is returned when a spool has been full for too long.
var errFull = errors.New("what waits to be applied takes up all the room that it may, and for long nothing of it was applied")

// segmentBytes is the file size at which a link's spool starts a new file.
const segmentBytes = 32 << 20

// spool is a byte queue on disk, whose files are deleted once they have been read. It has one writer and one reader.
type spool struct {
	dir     string
	segment int64      // file size at which a new file is started
	files   chan *File // its capacity enforces the size limit
	last    *File
	size    int64 // of last

	reading *File
	from    io.Reader
	err     error // returned after the last byte; set before files is closed
}

func newSpool(dir string, room, segment int64) *spool {
	return &spool{dir: dir, segment: segment, files: make(chan *File, max(room/segment, 2)-1)}
}

// write appends b. If the spool or the disk is full, it waits for up to patience.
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
		select { // the reader may free some space
		case <-time.After(time.Second):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// queue passes a new file to the reader. If the queue stays full for longer than patience, it returns errFull.
func (s *spool) queue(ctx context.Context, next *File, patience time.Duration) error {
	select {
	case s.files <- next: // try first: after a process pause, the timeout could fire although there is room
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

// end closes the spool for writing. The reader gets err after the last byte.
func (s *spool) end(err error) {
	if s.last != nil {
		s.last.end(nil)
	}
	s.err = err
	close(s.files)
}

// Read implements io.Reader. It blocks until data is available or the spool ends.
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

// close frees the spool's disk space. It must be called after end, and after the last read.
func (s *spool) close() {
	if s.reading != nil {
		_ = s.reading.Close()
	}
	for f := range s.files {
		_ = f.Close()
	}
}
