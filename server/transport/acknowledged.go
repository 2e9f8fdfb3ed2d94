package transport

import (
	"errors"
	"syscall"
	"time"
)

// maxAckDelay is how long a closing connection waits for the peer to acknowledge the output that ExpectAck has marked.
const maxAckDelay = time.Second

// maxResetSilence is the time without input after which a reset may come from a host or proxy that has forgotten the connection.
const maxResetSilence = 10 * time.Second

var errUnresponsive = errors.New("transport: the peer has acknowledged nothing for the period of tcp-keepalive")

// ackState tracks how much of a connection's output the peer has acknowledged. Offsets count plaintext bytes.
type ackState struct {
	expected, acknowledged uint64
	progressAt             time.Time // when the wait began, or acknowledged last grew
	deadline               time.Time // of a close that waits
	records                sealedRecords

	// inferred is set if the kernel does not report acknowledgements, as under gVisor. Further input then acknowledges the
	// output up to answerable, which was written while no input was waiting.
	inferred   bool
	answerable uint64
}

func (a *ackState) isWaiting() bool { return a != nil && a.acknowledged < a.expected }

// ExpectAck returns the offset at which the output written so far ends. CloseAfterFlush then waits briefly until Acknowledged
// has reached it.
func (c *Conn) ExpectAck() (offset uint64) {
	if c.acks == nil {
		c.acks = &ackState{inferred: c.sysfd >= 0 && c.loop.server.infersAcks}
	}
	if !c.acks.isWaiting() {
		c.acks.progressAt = c.loop.now
	}
	c.acks.expected = c.outputEnd()
	if c.acks.inferred {
		c.markDirty() // for markAnswerable, if the output has already been flushed
	}
	return c.acks.expected
}

// Acknowledged returns an offset up to which the peer can read the output. It is 0 before ExpectAck is called. It may also be
// called from Handler.Closed. On systems other than Linux, written bytes count.
//
// TCP sends no keepalive probes while output is unacknowledged, so Acknowledged also closes a connection whose peer has vanished.
func (c *Conn) Acknowledged() uint64 {
	a := c.acks
	if a == nil {
		return 0
	}
	if c.closed || a.inferred || !a.isWaiting() {
		return a.acknowledged
	}
	timeout := time.Duration(c.loop.server.keepAlive.Load())
	if offset := c.readableByPeer(c.unacknowledged); offset > a.acknowledged {
		a.acknowledged, a.progressAt = offset, c.loop.now
	} else if timeout > 0 && c.loop.now.Sub(a.progressAt) >= timeout && !c.closing && c.sysfd >= 0 && isUnresponsive(c.sysfd, timeout) {
		c.fail(errUnresponsive)
	}
	if !a.isWaiting() {
		a.records = sealedRecords{}
	}
	return a.acknowledged
}

// acknowledgeByReset counts the transmitted output as acknowledged if the peer has reset the connection soon after it. A kernel
// delays its acknowledgements, and a reset carries none, so a client that reads a reply and closes with SO_LINGER 0 sends no other
// sign. A peer that had closed before the output arrived causes EPIPE instead.
func (c *Conn) acknowledgeByReset() {
	a, now := c.acks, c.loop.now
	if !a.isWaiting() || a.inferred || c.sysfd < 0 || c.sawEOF || !errors.Is(c.closeErr, syscall.ECONNRESET) {
		return
	}
	if now.Sub(a.progressAt) >= maxAckDelay || now.Sub(c.lastRead) >= maxResetSilence {
		return
	}
	untransmitted := func() (uint64, bool) { return untransmittedInKernel(c.sysfd) }
	a.acknowledged = max(a.acknowledged, c.readableByPeer(untransmitted))
}

// readableByPeer returns an offset up to which the peer's host has the output, if it lacks the socket's last missingBytes. With a
// Unix socket, it may be too low.
func (c *Conn) readableByPeer(missingBytes func() (uint64, bool)) uint64 {
	_, written := c.Traffic() // before the kernel is asked, because a stream writes concurrently
	missing, ok := missingBytes()
	if !ok {
		return 0
	}
	if l, ok := c.link.(interface{ unwrittenCiphertext() int }); ok {
		written, missing = c.sent, c.acks.records.unreadable(missing+uint64(l.unwrittenCiphertext()))
	} else if c.secure && missing > 0 {
		missing += maxRecordPlaintext
	}
	return written - min(written, missing)
}

// unacknowledged returns the number of bytes written to the socket that the peer may lack.
func (c *Conn) unacknowledged() (bytes uint64, ok bool) {
	if c.sysfd >= 0 {
		return unacknowledgedInKernel(c.sysfd)
	}
	if st, ok := c.link.(*stream); ok {
		if conn, ok := st.conn.(interface{ Unacknowledged() int }); ok {
			return uint64(conn.Unacknowledged()), true
		}
	}
	return 0, true
}

// markAnswerable is called before each flush. Input that is already waiting cannot be an answer to the flushed output.
func (c *Conn) markAnswerable() {
	if a := c.acks; a.isWaiting() && a.inferred && !c.HasInput() {
		a.answerable = a.expected
	}
}

// inferAck is called when input arrives.
func (c *Conn) inferAck() {
	if a := c.acks; a.isWaiting() && a.inferred {
		_, written := c.Traffic()
		a.acknowledged = max(a.acknowledged, min(a.answerable, written))
	}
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
	if c.loop.now.Before(a.deadline) {
		return true
	}
	if a.inferred && c.sawEOF && !hasFailed(c.sysfd) { // a peer that had closed without reading would have reset the connection
		a.acknowledged = a.expected
	}
	return false
}

// Bounds of a TLS record in all versions and cipher suites, in bytes.
const (
	maxRecordPlaintext = 16 << 10
	minRecordOverhead  = 21 // the header, and the shortest tag
)

// sealedRecords has the sizes of the latest TLS records of a connection. The peer can read nothing of an incomplete record.
type sealedRecords struct {
	sizes         []recordSize // oldest first
	sealed, plain uint64       // the sums of sizes
	added         int          // records since endGroup
}

// recordSize is the size of a record in bytes. plain may be too high.
type recordSize struct{ sealed, plain uint16 }

func (r *sealedRecords) add(size int) {
	plain := max(size-minRecordOverhead, 0)
	r.sizes = append(r.sizes, recordSize{uint16(size), uint16(plain)})
	r.sealed += uint64(size)
	r.plain += uint64(plain)
	r.added++
}

// endGroup corrects the size of the last record if the given bytes of plaintext have needed no other. Otherwise a short reply, such
// as that to a PING, would hide the acknowledgement of the end of the previous one.
func (r *sealedRecords) endGroup(plain int) {
	if r.added == 1 && len(r.sizes) > 0 {
		last := &r.sizes[len(r.sizes)-1]
		r.plain = r.plain - uint64(last.plain) + uint64(plain)
		last.plain = uint16(plain)
	}
	r.added = 0
}

// unreadable returns an upper bound of the plaintext that the peer cannot read without the last missing bytes of ciphertext.
// It forgets the complete records.
func (r *sealedRecords) unreadable(missing uint64) uint64 {
	for len(r.sizes) > 0 && r.sealed-uint64(r.sizes[0].sealed) >= missing {
		r.sealed -= uint64(r.sizes[0].sealed)
		r.plain -= uint64(r.sizes[0].plain)
		r.sizes = r.sizes[1:]
	}
	if missing > r.sealed { // the sizes of earlier records are unknown
		return missing + maxRecordPlaintext
	}
	return r.plain
}
