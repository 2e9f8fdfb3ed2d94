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
// Message boundaries are inferred from the deadline calls. Outside a pipeline, the transport calls SetDeadline before
// each message. In a pipeline, it calls SetWriteDeadline before each message, and SetReadDeadline before it reads the
// next response.
type pacedConn struct {
	net.Conn

	mu             lock.Leaf
	baseDeadline   time.Time // unextended deadline of the message being written
	coversResponse bool      // the deadline applies to the response too (not a pipeline)
	messageSizes   []int     // sizes of messages whose responses are not yet awaited; the last is being written

	readDeadline, writeDeadline time.Time // as set on the connection
	moving                      struct {
		until            time.Time   // no deadline is earlier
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
	c.baseDeadline, c.coversResponse, c.messageSizes, c.moving.until = t, true, []int{0}, time.Time{}
	return c.setDeadlinesLocked(t, t)
}

// SetWriteDeadline starts a new pipelined message and sets the deadline for sending it.
func (c *pacedConn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.coversResponse {
		c.coversResponse, c.messageSizes = false, nil
	}
	c.baseDeadline, c.messageSizes = t, append(c.messageSizes, 0)
	return c.setDeadlinesLocked(c.readDeadline, t)
}

// SetReadDeadline sets the deadline for the next pipelined response, extended for the size of its request.
func (c *pacedConn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.messageSizes) > 0 {
		if n := c.messageSizes[0]; n > smallMessage {
			t = t.Add(extraTime(n))
		}
		c.messageSizes = c.messageSizes[1:]
	}
	return c.setDeadlinesLocked(t, c.writeDeadline)
}

// setDeadlinesLocked sets both deadlines, but to no earlier than moving.until.
func (c *pacedConn) setDeadlinesLocked(read, write time.Time) (err error) {
	notEarlier := func(t time.Time) time.Time {
		if !t.IsZero() && t.Before(c.moving.until) {
			return c.moving.until
		}
		return t
	}
	if read = notEarlier(read); !read.Equal(c.readDeadline) {
		c.readDeadline, err = read, c.Conn.SetReadDeadline(read)
	}
	if write = notEarlier(write); !write.Equal(c.writeDeadline) && err == nil {
		c.writeDeadline, err = write, c.Conn.SetWriteDeadline(write)
	}
	return err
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
	last := len(c.messageSizes) - 1
	if last < 0 {
		return false, nil
	}
	c.messageSizes[last] += more
	size, m := c.messageSizes[last], &c.moving
	if size <= smallMessage {
		return false, nil
	}
	if m.timer == nil {
		m.timer, m.largest = time.AfterFunc(progressInterval, c.checkProgress), 0
	}
	m.writing, m.largest = more > 0, max(m.largest, size)
	until := c.baseDeadline.Add(extraTime(size))
	if c.coversResponse {
		return true, c.setDeadlinesLocked(until, until)
	}
	return true, c.setDeadlinesLocked(c.readDeadline, until)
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
		m.arrived, m.until = arrived, systemTime().Add(progressGrace+time.Duration(m.largest)*time.Second/diskwatch.MinRate)
		_ = c.setDeadlinesLocked(c.readDeadline, c.writeDeadline) // it fails once the connection is closed
	}
	if m.writing || queued > 0 {
		m.timer.Reset(progressInterval)
	} else {
		m.timer = nil
	}
}

// systemTime returns the time by which Raft's transport sets its deadlines.
func systemTime() time.Time { return time.Now() }
