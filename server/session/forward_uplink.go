package session

import (
	"io"

	"github.com/larder-db/larder/server/internal/forwarding/mux"
	"github.com/larder-db/larder/server/resp"
)

// uplink is a stream of commands to a session on another node, and of that session's replies. It belongs to a loop.
type uplink struct {
	carrier // nil while it waits for a shared link
	loop    *Loop
	node    string
	user    uplinkUser
	scanner resp.ReplyScanner
	closed  bool
}

// uplinkUser receives the events of an uplink, until it closes that. No event is delivered from within a call of the user.
type uplinkUser interface {
	// uplinkConnected is called before any other use of the uplink except close.
	uplinkConnected()
	// uplinkReceived gets reply bytes, and the offsets at which replies end. Both are valid only during the call. No more
	// arrive until resumeReading is called.
	uplinkReceived(b []byte, ends []int)
	// uplinkLost must close the uplink.
	uplinkLost(err error)
}

// carrier moves the bytes of an uplink: a channel of a shared link, or a socket.
type carrier interface {
	// send queues a copy of b.
	send(b []byte)
	// closeWrite half-closes the uplink after the queued bytes.
	closeWrite()
	resumeReading()
	close()
}

func (k *uplink) close() {
	if k.closed = true; k.carrier != nil {
		k.carrier.close()
	}
}

func (k *uplink) connect() {
	if !k.closed {
		k.user.uplinkConnected()
	}
}

func (k *uplink) lose(err error) {
	if !k.closed {
		k.user.uplinkLost(err)
	}
}

func (k *uplink) receive(b []byte) {
	if k.closed {
		return
	}
	ends, err := k.scanner.Feed(b, k.loop.replyEnds[:0])
	if k.loop.replyEnds = ends; err != nil {
		k.lose(err)
		return
	}
	k.user.uplinkReceived(b, ends)
}

// channelCarrier carries an uplink on a shared link. It implements carrier and mux.Receiver.
type channelCarrier struct {
	uplink  *uplink
	channel *mux.Channel
	unsent  []byte // waits for credit; upstream.full bounds it
	ending  bool   // half-close the channel after unsent
	paused  bool   // the user has not called resumeReading yet
}

// openChannel connects the uplink through a shared link.
func (k *uplink) openChannel(link *mux.Link) {
	c := &channelCarrier{uplink: k}
	c.channel, k.carrier = link.Open(c), c
	k.connect()
}

func (c *channelCarrier) send(b []byte) {
	if len(c.unsent) == 0 {
		b = b[c.channel.Write(b):]
	}
	c.unsent = append(c.unsent, b...)
}

func (c *channelCarrier) closeWrite() {
	if c.ending = len(c.unsent) > 0; c.ending {
		c.channel.HangUp() // a blocked session grants no credit
	} else {
		c.channel.CloseWrite()
	}
}

func (c *channelCarrier) resumeReading() {
	c.paused = false
	c.channel.Resume()
}

func (c *channelCarrier) close() { c.channel.Close() }

// Receive implements mux.Receiver.
func (c *channelCarrier) Receive(p []byte) int {
	if c.paused {
		return 0
	}
	c.paused = true
	c.uplink.receive(p)
	return len(p)
}

// Writable implements mux.Receiver.
func (c *channelCarrier) Writable() {
	if c.unsent = c.unsent[c.channel.Write(c.unsent):]; len(c.unsent) > 0 {
		return
	}
	if c.unsent = nil; c.ending {
		c.closeWrite()
	}
}

// HungUp implements mux.Receiver. Held replies are still needed, so only EOF ends the uplink.
func (c *channelCarrier) HungUp() {}

// EOF implements mux.Receiver.
func (c *channelCarrier) EOF() { c.uplink.lose(io.EOF) }

// Failed implements mux.Receiver.
func (c *channelCarrier) Failed(err error) { c.uplink.lose(err) }
