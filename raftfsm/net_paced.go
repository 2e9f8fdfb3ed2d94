package raftfsm

import (
	"net"
	"time"

	"github.com/larder-db/larder/internal/diskwatch"
	"github.com/larder-db/larder/lock"
)

// pacedConn is an outbound connection that extends deadlines in proportion to message size. Raft's NetworkTransport
// uses the same timeout for a heartbeat as for half a gigabyte. pacedConn adds the time that the message takes on the
// slowest link and disk that count as healthy.
//
// Message boundaries are inferred from the deadline calls. Outside a pipeline, the transport calls SetDeadline before
// each message. In a pipeline, it calls SetWriteDeadline before each message, and SetReadDeadline before it reads the
// next response.
type pacedConn struct {
	net.Conn

	mu             lock.Leaf
	baseDeadline   time.Time // unextended deadline of the message being written
	coversResponse bool      // the deadline applies to the response too (not a pipeline)
	messageSizes   []int     // sizes of messages whose responses are not yet awaited; the last is being written
}

// minLinkRate is the lowest throughput of a healthy link, in bytes per second.
const minLinkRate = 1 << 20

// extraTime returns the time needed to transmit and store a message of the given size at minLinkRate and diskwatch.MinRate.
func extraTime(bytes int) time.Duration {
	return time.Duration(bytes)*time.Second/minLinkRate + time.Duration(bytes)*time.Second/diskwatch.MinRate
}

// Messages of up to smallMessage bytes get no deadline extension.
const smallMessage = 64 << 10

// SetDeadline starts a new message and sets the deadline for sending it and receiving its response.
func (c *pacedConn) SetDeadline(t time.Time) error {
	c.mu.Lock()
	c.baseDeadline, c.coversResponse, c.messageSizes = t, true, []int{0}
	c.mu.Unlock()
	return c.Conn.SetDeadline(t)
}

// SetWriteDeadline starts a new pipelined message and sets the deadline for sending it.
func (c *pacedConn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	if c.coversResponse {
		c.coversResponse, c.messageSizes = false, nil
	}
	c.baseDeadline, c.messageSizes = t, append(c.messageSizes, 0)
	c.mu.Unlock()
	return c.Conn.SetWriteDeadline(t)
}

// SetReadDeadline sets the deadline for the next pipelined response, extended for the size of its request.
func (c *pacedConn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	if len(c.messageSizes) > 0 {
		if n := c.messageSizes[0]; n > smallMessage {
			t = t.Add(extraTime(n))
		}
		c.messageSizes = c.messageSizes[1:]
	}
	c.mu.Unlock()
	return c.Conn.SetReadDeadline(t)
}

// Write extends the deadline for b and writes it as part of the current message.
func (c *pacedConn) Write(b []byte) (int, error) {
	if err := c.extendDeadline(len(b)); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

// extendDeadline adds more bytes to the size of the current message and extends its deadline accordingly.
func (c *pacedConn) extendDeadline(more int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := len(c.messageSizes) - 1
	if last < 0 {
		return nil
	}
	c.messageSizes[last] += more
	switch until := c.baseDeadline.Add(extraTime(c.messageSizes[last])); {
	case c.messageSizes[last] <= smallMessage:
		return nil
	case c.coversResponse:
		return c.Conn.SetDeadline(until)
	default:
		return c.Conn.SetWriteDeadline(until)
	}
}
