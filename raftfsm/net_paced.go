package raftfsm

import (
	"net"
	"time"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/sys/diskwatch"
)

// pacedConn is an outbound connection that extends deadlines in proportion to message size. Raft's NetworkTransport
// uses the same timeout for a heartbeat as for half a gigabyte. pacedConn adds the time that the message takes on the
// slowest link and disk that count as healthy. On a slower link, the deadlines keep moving for as long as bytes arrive.
//
// The transport calls SetDeadline before each message.
type pacedConn struct {
	net.Conn

	mu           lock.Leaf
	baseDeadline time.Time // unextended deadline of the current message
	messageSize  int       // so far
	deadline     time.Time // as set on the connection
	moving       struct {
		timer            *time.Timer // runs checkProgress; nil unless a large message is on its way
		writing          bool
		written, arrived int // bytes so far; arrived is as of the latest check
		largest          int // message since the timer was started
	}
}

// minLinkRate is the lowest throughput of a link on which a message needs no further checks, in bytes per second.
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
	defer c.mu.Unlock()
	c.baseDeadline, c.messageSize, c.deadline = t, 0, t
	return c.Conn.SetDeadline(t)
}

// postponeLocked moves the deadline to t, unless it is later.
func (c *pacedConn) postponeLocked(t time.Time) error {
	if c.deadline.IsZero() || !t.After(c.deadline) {
		return nil
	}
	c.deadline = t
	return c.Conn.SetDeadline(t)
}

// Write extends the deadline for b and writes it as part of the current message.
func (c *pacedConn) Write(b []byte) (written int, err error) {
	large, err := c.extendDeadline(len(b))
	if err != nil {
		return 0, err
	}
	if !large {
		return c.Conn.Write(b)
	}
	for written < len(b) && err == nil { // in parts, so that checkProgress sees them
		var n int
		n, err = c.Conn.Write(b[written:min(written+progressBytes, len(b))])
		written += n
		c.mu.Lock()
		c.moving.written, c.moving.writing = c.moving.written+n, written < len(b) && err == nil
		c.mu.Unlock()
	}
	return written, err
}

// extendDeadline adds more bytes to the size of the current message and, if that is large, extends its deadline accordingly.
func (c *pacedConn) extendDeadline(more int) (large bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.messageSize += more
	size, m := c.messageSize, &c.moving
	if size <= smallMessage {
		return false, nil
	}
	if m.timer == nil {
		m.timer, m.largest = time.AfterFunc(progressInterval, c.checkProgress), 0
	}
	m.writing, m.largest = more > 0, max(m.largest, size)
	return true, c.postponeLocked(c.baseDeadline.Add(extraTime(size)))
}

const (
	progressInterval = 500 * time.Millisecond
	progressBytes    = 256 << 10
	// progressGrace is how long a large message may make no progress. It is longer than several retransmissions.
	progressGrace = 3 * time.Second
)

// checkProgress moves the deadlines if bytes have arrived since the last check. It repeats until all have.
func (c *pacedConn) checkProgress() {
	queued := 0
	if q, ok := c.Conn.(interface{ Unacknowledged() int }); ok {
		queued = q.Unacknowledged()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	m := &c.moving
	if arrived := m.written - queued; arrived != m.arrived {
		m.arrived = arrived
		_ = c.postponeLocked(systemTime().Add(progressGrace + time.Duration(m.largest)*time.Second/diskwatch.MinRate)) // it fails once the connection is closed
	}
	if m.writing || queued > 0 {
		m.timer.Reset(progressInterval)
	} else {
		m.timer = nil
	}
}

// systemTime returns the time by which Raft's transport sets its deadlines.
func systemTime() time.Time { return time.Now() }
