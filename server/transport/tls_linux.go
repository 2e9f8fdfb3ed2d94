package transport

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"

	"golang.org/x/sys/unix"

	"github.com/larder-db/larder/internal/sys/nonblock"
)

const (
	// maxSealed bounds the plaintext that is encrypted for one write, and thereby the ciphertext that waits for a full socket.
	maxSealed = 64 << 10
	// maxSealedRecords ends a write's ciphertext earlier if that has many short records.
	maxSealedRecords = 2 * maxSealed
	// maxUnwritten bounds that ciphertext together with the replies to key updates, which a peer can request without reading.
	maxUnwritten = 4 * maxSealed
)

var (
	// errNoInput interrupts tls.Conn.Read, which can be called again after a temporary error.
	errNoInput       error = unix.EAGAIN
	errUnreadRecords       = errors.New("the peer does not read its TLS records")
)

// tlsScratch holds the buffers that the TLS connections of a loop share.
type tlsScratch struct {
	received  []byte
	plaintext []byte // see readAhead
	sealed    []byte // records that the current connection has produced
}

// tlsScratch returns the loop's buffers, and allocates them if necessary.
func (p *epoll) tlsScratch() *tlsScratch {
	if p.tls == nil {
		p.tls = &tlsScratch{received: make([]byte, 0, maxRead), plaintext: make([]byte, maxReadAhead)}
	}
	return p.tls
}

// tlsSocket is the link of a TLS connection whose socket is registered with its loop's epoll instance. The loop encrypts
// and decrypts, so an idle connection has neither a goroutine nor a buffer.
//
// Each read decrypts all complete records, or maxReadAhead bytes during a pause. Further input is then in the kernel, where epoll sees it.
type tlsSocket struct {
	socket
	tls     *tls.Conn
	buffers tlsBuffers
	scratch *tlsScratch

	mayRead   bool   // the current read has not made its system call yet
	leftovers bool   // s.tls may hold input, from its handshake or from beyond maxReadAhead
	ahead     []byte // plaintext that has arrived during a pause
	readErr   error  // the error or EOF that has ended the input
	unwritten []byte // records that the socket has not taken
	plainSize int    // of the output in unwritten

	written       uint64         // bytes that the socket has taken from writeSealed
	sealedReplies watchedReplies // those that end in unwritten or scratch.sealed, by their offsets in the ciphertext

	leftoversPosted bool // a call of readLeftovers is pending
}

// attachTLSSocket moves a connection whose handshake is complete from the runtime's poller to its loop. It returns false
// and changes nothing if that is not possible.
func attachTLSSocket(c *Conn, conn *tls.Conn, w *wire) bool {
	poll, ok := c.loop.poll.(*epoll)
	if !ok || c.loop.server.opts.Portable {
		return false
	}
	fd, err := -1, error(unix.EBADF)
	withDescriptor(w.Conn, func(accepted int) { fd, err = unix.FcntlInt(uintptr(accepted), unix.F_DUPFD_CLOEXEC, 0) })
	if err != nil {
		return false
	}
	s := &tlsSocket{socket: socket{c: c, poll: poll, sysfd: fd, events: inputEvents}, tls: conn, scratch: poll.tlsScratch(), leftovers: true}
	if poll.add(fd, s.events, s) != nil {
		unix.Close(fd)
		return false
	}
	_ = w.Conn.Close() // the socket stays open through fd
	if s.buffers, ok = usableBuffers(conn, goRelease); !ok {
		c.setLinkMemory(int(c.linkMemory) + tlsRecordBytes)
	}
	c.records.Store(recordsWatched)
	w.via, c.link, c.sysfd = s, s, fd
	return true
}

// ready implements eventHandler.
func (s *tlsSocket) ready(events uint32) {
	if s.handleEvents(events, s.c.wantsData() || s.readsAhead()) {
		s.read()
	}
}

// read reads once, and passes the plaintext and any EOF or error to the connection.
func (s *tlsSocket) read() {
	c := s.c
	s.mayRead = true
	own := s.buffers.borrow(s.scratch.received)
	var err error
	for err == nil && c.wantsData() {
		// The handler must see a full buffer before the next one is requested, or the parser would move a complete argument.
		var n int
		if n, err = s.nextInput(c.Parser.Buffer(1)); n > 0 {
			c.Parser.Wrote(n)
			c.handleInput(n)
		} else {
			c.Parser.Release()
		}
	}
	if err == nil && s.readsAhead() {
		err = s.readAhead()
	}
	s.leftovers = err == nil
	s.buffers.giveBack(own)
	if len(s.scratch.sealed) > 0 { // an alert, or the reply to a key update
		_ = s.writeSealed() // flush meets the error again
		c.markDirty()
	}
	s.reportEnd()
}

// decrypt fills buf with plaintext, or returns the reason why it could not.
func (s *tlsSocket) decrypt(buf []byte) (total int, err error) {
	for err = s.readErr; total < len(buf) && err == nil; {
		var n int
		n, err = s.tls.Read(buf[total:])
		total += n
	}
	if err != nil && err != errNoInput {
		s.readErr = err
		s.c.peerHungUp.Store(true)
	}
	return total, err
}

// Read implements io.Reader for s.tls. It makes one system call per read, so that other connections get their turn.
func (s *tlsSocket) Read(p []byte) (int, error) {
	if !s.mayRead {
		return 0, errNoInput
	}
	s.mayRead = false
	switch n, errno := nonblock.Read(s.sysfd, p); {
	case errno == unix.EAGAIN || errno == unix.EINTR:
		return 0, errNoInput
	case errno != 0 && !s.c.isHarmlessReset(errno):
		return 0, errno
	case n <= 0:
		return 0, io.EOF
	default:
		return n, nil
	}
}

// Write implements io.Writer for s.tls, which passes one record and cannot resume a partial write. The caller of s.tls calls writeSealed afterwards.
func (s *tlsSocket) Write(p []byte) (int, error) {
	if len(s.unwritten) > maxUnwritten {
		return 0, errUnreadRecords
	}
	if a := s.c.acks; a.isWaiting() && !a.inferred {
		a.records.add(len(p))
	}
	s.scratch.sealed = append(s.scratch.sealed, p...)
	return len(p), nil
}

// writeSealed writes the waiting records, followed by the new ones, and keeps the part that the socket does not take.
func (s *tlsSocket) writeSealed() error {
	records := s.scratch.sealed
	s.scratch.sealed = records[:0]
	memory := &s.c.out.memory.heap
	shared := s.unwritten == nil
	if !shared {
		memory.Add(-int64(len(s.unwritten)))
		records = append(s.unwritten, records...)
	}
	n, errno := s.send(records, s.written, &s.sealedReplies)
	s.written += uint64(n)
	switch rest := records[n:]; {
	case len(rest) == 0:
		s.unwritten, s.plainSize = nil, 0
		return nil
	case shared:
		s.unwritten = append([]byte(nil), rest...)
	default:
		s.unwritten = rest
	}
	memory.Add(int64(len(s.unwritten)))
	if errno == 0 || errno == unix.EINTR {
		return nil
	}
	return writeError(errno)
}

// flush implements link.
func (s *tlsSocket) flush(c *Conn) (drained bool, err error) {
	if s.unwritten != nil {
		err = s.writeSealed()
	}
	for written := 0; err == nil && s.unwritten == nil && c.out.size() > 0 && written < maxFlush; {
		if s.plainSize, err = s.seal(&c.out); err != nil {
			s.scratch.sealed, s.sealedReplies = s.scratch.sealed[:0], nil
			return false, fmt.Errorf("transport: write: %w", err)
		}
		written += s.plainSize
		c.recordWrite(s.plainSize)
		err = s.writeSealed()
	}
	if err != nil {
		return false, err
	}
	if s.hasLeftovers() && !s.leftoversPosted {
		s.leftoversPosted = true
		c.loop.Post(s.readLeftovers) // posted, because Data must be called before OnTurnEnd
	}
	drained = c.out.size() == 0 && s.unwritten == nil
	return drained, s.updateEvents(drained, c.wantsData() || s.readsAhead())
}

// hasLeftovers reports whether the connection wants input that epoll cannot report.
func (s *tlsSocket) hasLeftovers() bool {
	return s.c.wantsData() && (s.leftovers || len(s.ahead) > 0) || s.leftovers && s.readsAhead()
}

// readLeftovers reads that input.
func (s *tlsSocket) readLeftovers() {
	if s.leftoversPosted = false; s.hasLeftovers() {
		s.read()
	}
}

// seal encrypts and removes up to maxSealed bytes of output, and returns their number. No records may be unwritten.
func (s *tlsSocket) seal(out *output) (total int, err error) {
	if len(out.chunks) == 0 && len(out.tail) <= maxSealed && len(s.c.watched) <= 1 { // the common case: one short buffer
		total, err = s.encrypt(out.tail, s.c.sent)
		out.recycleTail()
		return total, err
	}
	out.seal()
	for err == nil && out.bytes > 0 && total < maxSealed && len(s.scratch.sealed) < maxSealedRecords {
		var n int
		encrypt := func(data []byte) { n, err = s.encrypt(data[:min(len(data), maxSealed-total)], s.c.sent+uint64(total)) }
		if readErr := out.chunks[0].peek(encrypt); readErr != nil {
			return total, readErr
		}
		out.consume(n)
		total += n
	}
	return total, err
}

// encrypt seals data, which begins at an offset in the output, until the records reach maxSealedRecords. A watched reply ends its
// record, because the peer can read it only once that is complete, and the size of a record does not tell that of its plaintext.
func (s *tlsSocket) encrypt(data []byte, offset uint64) (total int, err error) {
	c := s.c
	for total < len(data) && len(s.scratch.sealed) < maxSealedRecords {
		end := len(data)
		endsReply := len(c.watched) > 0 && c.watched[0].end <= offset+uint64(end)
		if endsReply {
			end = int(c.watched[0].end - offset)
		}
		n, err := s.tls.Write(data[total:end])
		total += n
		if err != nil {
			return total, err
		}
		if c.acks != nil {
			c.acks.records.endGroup(n)
		}
		if endsReply {
			s.sealedReplies = append(s.sealedReplies, watchedReply{c.watched[0].id, s.written + uint64(len(s.scratch.sealed))})
			c.watched.drop(1)
		}
	}
	return total, nil
}

// tryWrite implements link. It would save no copy, because records are encrypted into a buffer in any case.
func (s *tlsSocket) tryWrite([]byte) int { return 0 }

// unsent implements link.
func (s *tlsSocket) unsent() int { return s.plainSize }

// unwrittenCiphertext returns the number of encrypted bytes that the socket has not taken.
func (s *tlsSocket) unwrittenCiphertext() int { return len(s.unwritten) }

// close implements link. It sends the closing alert if the socket has room.
func (s *tlsSocket) close() {
	if s.unwritten == nil && s.tls.CloseWrite() == nil && len(s.scratch.sealed) > 0 {
		_ = s.writeSealed() // the peer may be gone
	}
	s.c.out.memory.heap.Add(-int64(len(s.unwritten)))
	s.unwritten, s.plainSize, s.ahead = nil, 0, nil
	s.socket.close()
}
