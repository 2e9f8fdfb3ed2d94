// Package uplink connects an event loop to sessions on other nodes. An Uplink is a channel of the loop's shared link to the node
// (package mux). Invariants:
//
//   - A User gets its events on the loop, never from within one of its own calls, and none after it has closed the Uplink.
//   - A loop has at most one shared link to each node, and at most one dial of it in flight.
//   - A Group owns all goroutines.
package uplink

import (
	"io"

	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/server/internal/forwarding/mux"
	"github.com/larder-db/larder/server/resp"
)

// Uplink is a stream of commands to a session on another node, and of that session's replies. It belongs to a loop.
type Uplink struct {
	carrier *carrier // nil while it waits for a shared link
	pool    *Pool
	node    string
	user    User
	scanner resp.ReplyScanner
	closed  bool
}

// User receives the events of an uplink, until it closes that. No event is delivered from within a call of the user.
type User interface {
	// UplinkConnected is called before any other use of the uplink except Close.
	UplinkConnected()
	// UplinkReceived gets reply bytes, and the offsets at which replies end. Both are valid only during the call. No more
	// arrive until ResumeReading is called.
	UplinkReceived(b []byte, ends []int)
	// UplinkLost must close the uplink.
	UplinkLost(err error)
}

// Node returns the ID of the other node.
func (k *Uplink) Node() string { return k.node }

// Send queues a copy of b.
func (k *Uplink) Send(b []byte) { k.carrier.send(b) }

// CloseWrite half-closes the uplink after the queued bytes.
func (k *Uplink) CloseWrite() { k.carrier.closeWrite() }

// ResumeReading lets the next reply bytes arrive.
func (k *Uplink) ResumeReading() { k.carrier.resumeReading() }

// IsWaiting reports whether the uplink still waits for a shared link.
func (k *Uplink) IsWaiting() bool { return k.carrier == nil }

// Channel returns the uplink's channel of a shared link, or nil. k may be nil.
func (k *Uplink) Channel() *mux.Channel {
	if k == nil || k.carrier == nil {
		return nil
	}
	return k.carrier.channel
}

// Close ends the uplink, and its events.
func (k *Uplink) Close() {
	k.closed = true
	if k.carrier != nil {
		k.carrier.channel.Close()
	}
}

func (k *Uplink) connect() {
	if !k.closed {
		k.user.UplinkConnected()
	}
}

func (k *Uplink) lose(err error) {
	if !k.closed {
		k.user.UplinkLost(err)
		invariants.Check(k.closed, "uplink: the user keeps a lost uplink")
	}
}

func (k *Uplink) receive(b []byte) {
	if k.closed {
		return
	}
	ends, err := k.scanner.Feed(b, k.pool.replyEnds[:0])
	if k.pool.replyEnds = ends; err != nil {
		k.lose(err)
		return
	}
	k.user.UplinkReceived(b, ends)
}

// carrier carries an uplink on a shared link. It implements mux.Receiver.
type carrier struct {
	uplink  *Uplink
	channel *mux.Channel
	unsent  []byte // waits for credit; the user bounds it
	ending  bool   // half-close the channel after unsent
	paused  bool   // the user has not called ResumeReading yet
}

// openChannel connects the uplink through a shared link.
func (k *Uplink) openChannel(link *mux.Link) {
	c := &carrier{uplink: k}
	c.channel, k.carrier = link.Open(c), c
	k.connect()
}

func (c *carrier) send(b []byte) {
	if len(c.unsent) == 0 {
		b = b[c.channel.Write(b):]
	}
	c.unsent = append(c.unsent, b...)
}

func (c *carrier) closeWrite() {
	if c.ending = len(c.unsent) > 0; c.ending {
		c.channel.HangUp() // a blocked session grants no credit
	} else {
		c.channel.CloseWrite()
	}
}

func (c *carrier) resumeReading() {
	c.paused = false
	c.channel.Resume()
}

// Receive implements mux.Receiver.
func (c *carrier) Receive(p []byte) int {
	if c.paused {
		return 0
	}
	c.paused = true
	c.uplink.receive(p)
	return len(p)
}

// Writable implements mux.Receiver.
func (c *carrier) Writable() {
	if c.unsent = c.unsent[c.channel.Write(c.unsent):]; len(c.unsent) > 0 {
		return
	}
	if c.unsent = nil; c.ending {
		c.closeWrite()
	}
}

// HungUp implements mux.Receiver. Held replies are still needed, so only EOF ends the uplink.
func (c *carrier) HungUp() {}

// EOF implements mux.Receiver.
func (c *carrier) EOF() { c.uplink.lose(io.EOF) }

// Failed implements mux.Receiver.
func (c *carrier) Failed(err error) { c.uplink.lose(err) }
