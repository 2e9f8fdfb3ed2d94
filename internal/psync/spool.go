package psync

import (
	"context"
	"errors"
	"io"
	"syscall"
	"time"
)

// errSpoolFull is returned when a spool has been full for too long.
var errSpoolFull = errors.New("the buffer has reached its size limit, and the target has stopped applying commands: check that the target accepts writes")

// segmentBytes is the file size at which a link's spool starts a new file.
const segmentBytes = 32 << 20

// spool is a byte queue on disk, whose files are deleted once they have been read. It has one writer and one reader.
type spool struct {
	dir         string
	segmentSize int64      // file size at which a new file is started
	files       chan *File // its capacity enforces the size limit
	writing     *File
	size        int64 // of writing

	reading *File
	reader  io.Reader
	err     error // returned after the last byte; set before files is closed
}

func newSpool(dir string, maxBytes, segmentSize int64) *spool {
	return &spool{dir: dir, segmentSize: segmentSize, files: make(chan *File, max(maxBytes/segmentSize, 2)-1)}
}

// write appends b. If the spool or the disk is full, it waits for up to timeout.
func (s *spool) write(ctx context.Context, b []byte, timeout time.Duration) error {
	if s.writing == nil || s.size >= s.segmentSize {
		next, err := newFile(s.dir)
		if err != nil {
			return err
		}
		if s.writing != nil {
			s.writing.finish(nil)
		}
		s.writing, s.size = next, 0
		if err := s.enqueue(ctx, next, timeout); err != nil {
			s.writing = nil
			return errors.Join(err, next.Close())
		}
	}
	for deadline := time.Now().Add(timeout); ; {
		n, err := s.writing.Write(b)
		b, s.size = b[n:], s.size+int64(n)
		if !errors.Is(err, syscall.ENOSPC) && !errors.Is(err, syscall.EDQUOT) || time.Now().After(deadline) {
			return err
		}
		select { // the reader may free some space
		case <-time.After(time.Second):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// enqueue passes a new file to the reader. If the queue stays full for longer than timeout, it returns errSpoolFull.
func (s *spool) enqueue(ctx context.Context, next *File, timeout time.Duration) error {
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
	case <-time.After(timeout):
		return errSpoolFull
	}
}

// finish closes the spool for writing. The reader gets err after the last byte.
func (s *spool) finish(err error) {
	if s.writing != nil {
		s.writing.finish(nil)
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
			s.reading, s.reader = next, next.Reader()
		}
		n, err := s.reader.Read(b)
		if n > 0 || !errors.Is(err, io.EOF) {
			return n, err
		}
		if err := s.reading.Close(); err != nil {
			return 0, err
		}
		s.reading = nil
	}
}

// close frees the spool's disk space. It must be called after finish, and after the last read.
func (s *spool) close() {
	if s.reading != nil {
		_ = s.reading.Close()
	}
	for f := range s.files {
		_ = f.Close()
	}
}
