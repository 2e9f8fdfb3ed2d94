package transport

import (
	"fmt"
	"io"

	"golang.org/x/sys/unix"

	"github.com/larder-db/larder/internal/sys/nonblock"
)

const (
	// maxRead bounds what is read from one connection in one turn.
	maxRead = 64 << 10
	// eagerRead is the buffer size requested after a read that filled its buffer.
	eagerRead = 32 << 10
	// maxFlush bounds what is written to one connection in one turn.
	maxFlush = 1 << 20
	// maxVector is the number of chunks that one writev takes.
	maxVector = 64
)

// socket is the link of a connection whose socket is registered with its loop's epoll instance.
type socket struct {
	c            *Conn
	poll         *epoll
	sysfd        int
	events       uint32 // registered events; an input event is unregistered when it fires during a pause
	minReadSize  int    // minimum buffer size for the next read
	lastReadSize int    // buffer size of the last read

	received, sent batchResult // results of batched io_uring operations
}

// attach registers the socket.
func (s *socket) attach() error {
	s.minReadSize = 1
	s.events = unix.EPOLLIN | unix.EPOLLRDHUP
	return s.poll.add(s.sysfd, s.events, s)
}

// inputEvents is the set of events that signal readable data or EOF.
const inputEvents = unix.EPOLLIN | unix.EPOLLRDHUP

// closeReported replaces the input events of a socket whose peer has closed it. epoll reports that regardless of the
// registration, but only once if it is edge-triggered.
const closeReported = unix.EPOLLET

// ready implements eventHandler.
func (s *socket) ready(events uint32) {
	if s.handleEvents(events, s.c.wantsData()) {
		s.read()
	}
}

// handleEvents handles all events except wanted input, and reports whether the socket must be read.
func (s *socket) handleEvents(events uint32, wantsInput bool) (read bool) {
	const errorEvents = unix.EPOLLHUP | unix.EPOLLERR
	c := s.c
	if events&unix.EPOLLOUT != 0 {
		c.markDirty()
	}
	switch {
	case s.received.pending || wantsInput && events&(inputEvents|errorEvents) != 0:
		return true
	case events&errorEvents != 0:
		s.handlePeerClose(events)
	case events&inputEvents != 0: // unregister lazily: most pauses end before input arrives
		c.notePausedInput()
		if err := s.register(s.events &^ (events & inputEvents)); err != nil {
			c.fail(err)
		}
		if events&unix.EPOLLRDHUP != 0 {
			c.handleHangUp()
		}
	}
	return false
}

// handlePeerClose handles the close or reset of a socket that is not being read. Its input remains in the kernel.
func (s *socket) handlePeerClose(events uint32) {
	c := s.c
	if c.Closing() || !c.closedInOrder(events) {
		c.fail(s.lastError())
		return
	}
	if err := s.register(closeReported); err != nil {
		c.fail(err)
	}
	if c.OutputBuffered() > 0 {
		c.markDirty() // the write fails
	}
	c.handleHangUp()
}

// register changes what the socket is registered for.
func (s *socket) register(events uint32) error {
	if events == s.events {
		return nil
	}
	if err := s.poll.modify(s.sysfd, events); err != nil {
		return err
	}
	s.events = events
	return nil
}

func (s *socket) lastError() error {
	if code, err := unix.GetsockoptInt(s.sysfd, unix.SOL_SOCKET, unix.SO_ERROR); err == nil && code != 0 {
		return fmt.Errorf("transport: connection: %w", unix.Errno(code))
	}
	return io.EOF
}

// readBuffer returns the buffer for the next read.
func (s *socket) readBuffer() []byte {
	buf := s.c.Parser.Buffer(s.minReadSize)
	buf = buf[:min(len(buf), maxRead)]
	s.lastReadSize = len(buf)
	return buf
}

// read reads once, or takes the result of a batched read, and passes the input, EOF or error to the connection.
func (s *socket) read() {
	c := s.c
	n, errno, batched := s.received.take()
	if !batched {
		if n, errno = nonblock.Read(s.sysfd, s.readBuffer()); n > 0 {
			c.Parser.Wrote(n)
		}
	}
	switch {
	case !c.wantsData(): // another connection's handler has paused or ended this one after the read
		if n > 0 {
			c.recordRead(n)
		}
	case errno == unix.EAGAIN || errno == unix.EINTR:
		c.Parser.Release()
	case errno != 0 && !c.isHarmlessReset(errno):
		c.fail(fmt.Errorf("transport: read: %w", errno))
	case n <= 0:
		c.handleEOF()
	default:
		s.minReadSize = 1
		if n == s.lastReadSize {
			s.minReadSize = eagerRead
		}
		c.handleInput(n)
	}
}

// flush implements link.
func (s *socket) flush(c *Conn) (drained bool, err error) {
	if err := s.writeOutput(&c.out); err != nil {
		return false, err
	}
	drained = c.out.size() == 0
	return drained, s.updateEvents(drained, c.wantsData())
}

// updateEvents registers the socket for the events that its connection needs after a flush.
func (s *socket) updateEvents(drained, wantsInput bool) error {
	want := s.events & inputEvents
	if wantsInput {
		want |= unix.EPOLLIN
	}
	if !drained {
		want |= unix.EPOLLOUT
	}
	if want == 0 {
		want = s.events & closeReported
	}
	return s.register(want)
}

// writeOutput writes until the output is empty, the socket is full, or maxFlush bytes have been written.
func (s *socket) writeOutput(out *output) error {
	n, errno, written := s.sent.take()
	if !written && len(out.chunks) == 0 && len(out.tail) > 0 { // the common case: one short buffer
		n, errno = s.sendOutput(out.tail)
		written = true
	}
	if written {
		if errno == 0 && n == len(out.tail) && len(out.chunks) == 0 { // handlers may have appended since a batched send
			out.recycleTail()
			s.c.recordWrite(n)
			return nil
		}
		out.seal()
		if errno == 0 {
			out.consume(n)
			s.c.recordWrite(n)
		} else if errno != unix.EINTR {
			return writeError(errno)
		}
	}
	out.seal()
	for written := 0; out.bytes > 0 && written < maxFlush; {
		var n int
		var errno unix.Errno
		if first := out.chunks[0].spooled; first == nil {
			n, errno = s.writeChunks(out.chunks)
		} else if err := first.Peek(func(data []byte) { n, errno = s.sendOutput(data) }); err != nil {
			return fmt.Errorf("transport: %w", err)
		}
		if errno != 0 && errno != unix.EINTR {
			return writeError(errno)
		}
		out.consume(n)
		s.c.recordWrite(n)
		written += n
	}
	return nil
}

// writeError converts a write's errno to an error, or to nil if the socket is merely full.
func writeError(errno unix.Errno) error {
	if errno == unix.EAGAIN {
		return nil
	}
	return fmt.Errorf("transport: write: %w", errno)
}

// writeChunks writes the chunks before the first spooled one.
func (s *socket) writeChunks(chunks []chunk) (n int, errno unix.Errno) {
	if len(chunks) == 1 || len(s.c.watched) > 0 {
		b := chunks[0].b[chunks[0].off:]
		return s.sendOutput(b[:min(len(b), maxFlush)])
	}
	var array [maxVector][]byte
	vector := array[:0]
	for size := 0; len(vector) < min(len(chunks), maxVector) && size < maxFlush; {
		k := &chunks[len(vector)]
		if k.spooled != nil {
			break
		}
		vector = append(vector, k.b[k.off:])
		size += len(k.b) - k.off
	}
	n, err := unix.Writev(s.sysfd, vector)
	if err != nil {
		return 0, err.(unix.Errno) // Writev returns no other error type
	}
	return n, 0
}

// sendOutput writes b, with which the output begins.
func (s *socket) sendOutput(b []byte) (int, unix.Errno) { return s.send(b, s.c.sent, &s.c.watched) }

// tryWrite implements link.
func (s *socket) tryWrite(p []byte) int {
	n, _ := nonblock.Write(s.sysfd, p[:min(len(p), maxFlush)])
	if n > 0 {
		s.c.recordWrite(n)
	}
	return n
}

// unsent implements link.
func (s *socket) unsent() int { return 0 }

// fd implements link.
func (s *socket) fd() int { return s.sysfd }

// close implements link.
func (s *socket) close() {
	if s.sysfd >= 0 {
		s.poll.remove(s.sysfd)
		unix.Close(s.sysfd)
		s.sysfd = -1
	}
}
