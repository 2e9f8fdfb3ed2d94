package transport

import (
	"fmt"
	"io"
)

// A peer may close with an alert, and keep its socket open until that is answered, as Python's asyncio does. To the kernel, the
// alert is ordinary input. A paused connection therefore continues to decrypt, and keeps the plaintext until it resumes.

// maxReadAhead bounds that plaintext. Behind more input, only the closing of the socket is detected.
const maxReadAhead = 64 << 10

// readsAhead reports whether the connection is paused, and can still find a closing alert.
func (s *tlsSocket) readsAhead() bool {
	c := s.c
	return c.paused && !c.sawEOF && !c.Closing() && s.readErr == nil && len(s.ahead) < maxReadAhead
}

// readAhead decrypts the available input of a paused connection. It returns nil if s.tls may hold more.
func (s *tlsSocket) readAhead() error {
	s.c.records.Store(recordsDecrypting)
	buf := s.scratch.plaintext[:maxReadAhead-len(s.ahead)]
	n, err := s.decrypt(buf)
	if n > 0 {
		s.c.notePausedInput()
	}
	s.setAhead(append(s.ahead, buf[:n]...))
	return err
}

// holdsInput reports whether plaintext has been read ahead.
func (s *tlsSocket) holdsInput() bool { return len(s.ahead) > 0 }

// nextInput is like decrypt, but begins with the plaintext that was read ahead.
func (s *tlsSocket) nextInput(buf []byte) (int, error) {
	if len(s.ahead) == 0 {
		return s.decrypt(buf)
	}
	n := copy(buf, s.ahead)
	s.setAhead(s.ahead[n:])
	return n, nil
}

// setAhead replaces s.ahead, and updates the state that other goroutines read.
func (s *tlsSocket) setAhead(ahead []byte) {
	if len(ahead) == 0 {
		ahead = nil
	}
	if growth := cap(ahead) - cap(s.ahead); growth != 0 {
		s.c.setLinkMemory(int(s.c.linkMemory) + growth)
	}
	if s.ahead = ahead; len(ahead) < maxReadAhead {
		s.c.records.Store(recordsWatched)
	} else {
		s.c.records.Store(recordsUnwatched)
	}
}

// reportEnd notifies the connection of the end of its input, or of a hang-up if some of that is undelivered.
func (s *tlsSocket) reportEnd() {
	switch {
	case s.readErr == nil:
	case s.readErr != io.EOF:
		s.c.fail(fmt.Errorf("transport: read: %w", s.readErr))
	case len(s.ahead) == 0:
		s.c.handleEOF()
	default:
		s.c.handleHangUp()
	}
}
