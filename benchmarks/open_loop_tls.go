package main

import (
	"crypto/tls"
	"errors"
	"io"
	"net"

	"golang.org/x/sys/unix"
)

// polledSocket carries the TLS records of a loadConn. Reads return EAGAIN after the handshake, which tls.Conn survives. It does not
// survive a failed write, so writes block.
type polledSocket struct {
	net.Conn  // nil: tls.Conn needs only Read and Write here
	fd        int
	readFlags int
}

func (s *polledSocket) Read(p []byte) (int, error) {
	for {
		switch n, _, err := unix.Recvfrom(s.fd, p, s.readFlags); {
		case err == unix.EINTR:
		case err != nil:
			return 0, err
		case n == 0:
			return 0, io.EOF
		default:
			return n, nil
		}
	}
}

func (s *polledSocket) Write(p []byte) (written int, _ error) {
	for written < len(p) {
		n, err := unix.Write(s.fd, p[written:])
		if err != nil && err != unix.EINTR {
			return written, err
		}
		written += max(n, 0)
	}
	return written, nil
}

// startTLS performs the handshake.
func (c *loadConn) startTLS(trust *tls.Config) error {
	timeout := unix.NsecToTimeval(int64(replyTimeout))
	err := errors.Join(unix.SetNonblock(c.fd, false), unix.SetsockoptTimeval(c.fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &timeout),
		unix.SetsockoptTimeval(c.fd, unix.SOL_SOCKET, unix.SO_SNDTIMEO, &timeout))
	if err != nil {
		return err
	}
	socket := &polledSocket{fd: c.fd}
	c.secure = tls.Client(socket, trust)
	err = c.secure.Handshake()
	socket.readFlags = unix.MSG_DONTWAIT
	return err
}

func (c *loadConn) write(p []byte) (int, error) {
	if c.secure == nil {
		return unix.Write(c.fd, p)
	}
	return c.secure.Write(p)
}

// read returns all input that has arrived, because polling does not show buffered records. p must have room for all replies in flight.
func (c *loadConn) read(p []byte) (total int, err error) {
	if c.secure == nil {
		return unix.Read(c.fd, p)
	}
	for err == nil && total < len(p) {
		var n int
		n, err = c.secure.Read(p[total:])
		total += n
	}
	if total > 0 {
		return total, nil
	}
	return 0, err
}
