package transport

import "time"

// maxAckDelay is how long a closing connection waits for the peer to acknowledge the output that ExpectAck has marked.
const maxAckDelay = time.Second

// ackState tracks how much of a connection's output the peer has acknowledged. Offsets count plaintext bytes.
type ackState struct {
	expected, acknowledged uint64
	deadline               time.Time // of a close that waits
}

// ExpectAck returns the offset at which the output written so far ends. CloseAfterFlush then waits briefly until Acknowledged
// has reached it.
func (c *Conn) ExpectAck() (offset uint64) {
	if c.acks == nil {
		c.acks = &ackState{}
	}
	c.acks.expected = c.sent + uint64(c.out.size())
	return c.acks.expected
}

// Acknowledged returns an offset up to which the peer's host has received the output. It is 0 before ExpectAck is called.
// It may also be called from Handler.Closed. Where the kernel does not report acknowledgements, written bytes count.
func (c *Conn) Acknowledged() uint64 {
	a := c.acks
	if a == nil {
		return 0
	}
	if !c.closed && a.acknowledged < a.expected {
		_, written := c.Traffic()
		a.acknowledged = max(a.acknowledged, written-min(written, c.unacknowledged()))
	}
	return a.acknowledged
}

// unacknowledged returns the number of written bytes that the peer may lack. With TLS or a Unix socket, it is too high.
func (c *Conn) unacknowledged() uint64 {
	if c.sysfd >= 0 {
		return unacknowledgedInKernel(c.sysfd)
	}
	if st, ok := c.link.(*stream); ok {
		if conn, ok := st.conn.(interface{ Unacknowledged() int }); ok {
			return uint64(conn.Unacknowledged())
		}
	}
	return 0
}

// awaitsAck reports whether a connection that has flushed its output must stay open for an acknowledgement.
func (c *Conn) awaitsAck() bool {
	a := c.acks
	if a == nil || c.Acknowledged() >= a.expected || c.closeErr == ErrServerClosed {
		return false
	}
	if a.deadline.IsZero() {
		a.deadline = c.loop.now.Add(maxAckDelay)
	}
	return c.loop.now.Before(a.deadline)
}
