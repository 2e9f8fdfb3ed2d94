package transport

import (
	"errors"
	"slices"
	"time"
)

// StopAcceptingClients closes all listeners except those of ServeTrusted. Existing connections stay open.
func (s *Server) StopAcceptingClients() error {
	var clients []listener
	s.mu.Lock()
	s.mu.listeners = slices.DeleteFunc(s.mu.listeners, func(ln listener) bool {
		if sl, ok := ln.(*streamListener); ok && sl.trusted {
			return false
		}
		clients = append(clients, ln)
		return true
	})
	s.mu.Unlock()
	return s.closeListeners(clients)
}

// closeListeners closes listeners that have been removed from the server's list.
func (s *Server) closeListeners(list []listener) (err error) {
	s.stopAcceptingOnce.Do(func() { close(s.stopAccepting) })
	for _, ln := range list {
		err = errors.Join(err, ln.close())
	}
	return err
}

// Linger prepares the connection for a close that the peer does not expect. On Linux, it changes CloseAfterFlush in two
// ways:
//
//   - The socket stays open until the kernel has sent all output. Input that arrives at a closed socket resets the
//     connection, which discards unsent replies.
//   - Without TLS, the end of the stream is sent in one segment with the last reply. A connection pool then never takes
//     the connection for usable.
func (c *Conn) Linger() { c.lingers = c.sysfd >= 0 }

// HasInput reports whether input has arrived that the handler has not consumed, in the parser or, on Linux, in the link or the kernel.
func (c *Conn) HasInput() bool {
	if l, ok := c.link.(interface{ holdsInput() bool }); ok && l.holdsInput() {
		return true
	}
	return c.Parser.Buffered() > 0 || c.sysfd >= 0 && !c.closed && unreadInKernel(c.sysfd) > 0
}

// lingerPollInterval is how often a lingering connection checks whether its output has been sent.
const lingerPollInterval = 5 * time.Millisecond

// mayClose reports whether a connection that has flushed its output may be closed now. If not, it schedules another check.
func (c *Conn) mayClose() bool {
	sent := !c.lingers || finishSending(c)
	if sent && !c.awaitsAck() {
		return true
	}
	if !c.lingerPolled {
		c.lingerPolled = true
		time.AfterFunc(lingerPollInterval, func() {
			c.loop.Post(func() {
				c.lingerPolled = false
				c.markDirty()
			})
		})
	}
	return false
}
