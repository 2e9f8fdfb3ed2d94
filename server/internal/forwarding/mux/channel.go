package mux

import "fmt"

// Receiver handles the events of a channel. No method is called after Channel.Close or Failed.
type Receiver interface {
	// Receive consumes a prefix of p, which it must not retain, and returns its length. If bytes remain, the channel
	// holds them and all later ones until Channel.Resume is called.
	Receive(p []byte) int
	// HungUp is called once when the peer has finished, although its input may not have been consumed yet.
	HungUp()
	// EOF is called once after the last input has been consumed.
	EOF()
	// Writable is called when a Write that was cut short may continue.
	Writable()
	// Failed is called when the link has ended. Held input is lost.
	Failed(err error)
}

// Channel is one byte stream in each direction of a link.
type Channel struct {
	link     *Link
	receiver Receiver
	id       uint32

	credit   int  // bytes that may be sent
	borrowed int  // bytes that were sent beyond the credit, and are not repaid (loan.go)
	starved  bool // a Write was cut short for lack of credit
	queued   bool // in Link.congested
	hasTurn  bool // it may send one frame before the channels that are still queued

	uncredited int // bytes that were received, and for which the peer has not got new credit
	consumed   int // the part of uncredited that the receiver has consumed
	lent       int // bytes that were received beyond the peer's credit, and are not repaid
	held       heldInput
	resuming   bool // deliverHeld is posted or running

	receipts  uint64 // that the peer has sent
	onReceipt func() // see AwaitReceipt; may be nil

	peerHungUp, peerEnded, peerClosed bool
	closed                            bool
}

// Write sends as much of p as the channel's credit, a loan and the link allow, and returns that length. If bytes remain,
// Receiver.Writable is called later. Bytes for a closed channel are discarded.
func (c *Channel) Write(p []byte) (n int) {
	if c.closed || c.peerClosed {
		return len(p)
	}
	for k := c.link; n < len(p); {
		kind, allowed := frameData, c.credit
		if allowed == 0 {
			kind, allowed = frameBorrowedData, c.mayBorrow()
		}
		size := min(len(p)-n, allowed, maxPayload)
		if size == 0 {
			c.starved = true
			break
		}
		if k.isCongested() || len(k.congested) > 0 && !c.hasTurn {
			k.awaitSocket(c)
			break
		}
		k.sendData(kind, c.id, p[n:n+size])
		if kind == frameData {
			c.credit -= size
		} else {
			c.borrow(size)
		}
		n, c.hasTurn = n+size, false
	}
	return n
}

// HangUp announces CloseWrite to the peer, ahead of data that cannot be sent yet.
func (c *Channel) HangUp() { c.sendControl(frameHangUp, 0) }

// CloseWrite ends the output. Input continues to arrive.
func (c *Channel) CloseWrite() { c.sendControl(frameEnd, 0) }

// Close ends the channel, and discards its held input. The peer receives the bytes that were written, and then EOF.
func (c *Channel) Close() {
	c.sendControl(frameClose, 0)
	c.forget()
}

func (c *Channel) sendControl(kind frameKind, value int) {
	if !c.closed && !c.peerClosed {
		c.link.sendHeader(header{kind: kind, value: value, channel: c.id})
	}
}

func (c *Channel) forget() {
	if !c.closed {
		c.closed = true
		delete(c.link.channels, c.id)
		c.held.drop(c.link)
		c.repayUpTo(c.lent)
	}
}

func (c *Channel) fail(err error) {
	c.forget()
	c.receiver.Failed(err)
}

// Resume offers the held input to the receiver again, after the current call on the loop has returned.
func (c *Channel) Resume() {
	if !c.held.isEmpty() && !c.resuming {
		c.resuming = true
		c.link.opts.Post(c.deliverHeld)
	}
}

func (c *Channel) deliverHeld() {
	defer func() { c.resuming = false }()
	for !c.held.isEmpty() {
		p, err := c.held.peek(c.link)
		if err != nil {
			c.sendControl(frameClose, 0)
			c.fail(err)
			return
		}
		n := c.deliver(p)
		if c.closed {
			return
		}
		if c.held.discard(c.link, n); n < len(p) {
			return
		}
	}
	if c.peerEnded && !c.closed {
		c.receiver.EOF()
	}
}

// deliver offers p to the receiver. Consumed bytes first repay the loan, and then renew the peer's credit in steps of a quarter of
// the window.
func (c *Channel) deliver(p []byte) (n int) {
	n = c.receiver.Receive(p)
	if c.closed {
		return n
	}
	if c.consumed += n - c.repayUpTo(n); c.consumed >= window/4 {
		c.sendControl(frameCredit, c.consumed)
		c.uncredited, c.consumed = c.uncredited-c.consumed, 0
	}
	return n
}

func (c *Channel) handleData(p []byte) error {
	if c.uncredited += len(p); c.uncredited > window {
		return fmt.Errorf("%w: data beyond the credit of channel %d", ErrProtocol, c.id)
	}
	return c.accept(p)
}

// accept delivers or holds data that has been accounted for.
func (c *Channel) accept(p []byte) error {
	if c.peerEnded {
		return fmt.Errorf("%w: data beyond the end of channel %d", ErrProtocol, c.id)
	}
	if len(p) > 0 && c.held.isEmpty() {
		p = p[c.deliver(p):]
	}
	if len(p) > 0 && !c.closed {
		c.held.add(c.link, p)
	}
	return nil
}

func (c *Channel) handleCredit(n int) error {
	if c.credit += n; c.credit > window {
		return fmt.Errorf("%w: credit beyond the window of channel %d", ErrProtocol, c.id)
	}
	c.endStarvation()
	return nil
}

func (c *Channel) endStarvation() {
	if c.starved && !c.closed {
		c.starved = false
		c.receiver.Writable()
	}
}

func (c *Channel) handleHangUp() {
	if !c.peerHungUp {
		c.peerHungUp = true
		c.receiver.HungUp()
	}
}

// handleEnd handles the end of the input. If peerClosed is set, the peer also discards further output.
func (c *Channel) handleEnd(peerClosed bool) {
	repeated := c.peerEnded
	c.peerEnded, c.peerClosed = true, c.peerClosed || peerClosed
	if c.handleHangUp(); peerClosed {
		c.endStarvation()
		c.notifyReceiptWaiter()
	}
	if !repeated && !c.closed && c.held.isEmpty() {
		c.receiver.EOF()
	}
}
