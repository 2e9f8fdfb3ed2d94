package mux

import "errors"

// Signals reach the other end of a channel even while its receiver consumes no input.

// ErrKilled is the error of a channel whose peer has called Kill.
var ErrKilled = errors.New("the other node has killed the client")

// Kill is Close, but the peer fails at once.
func (c *Channel) Kill() {
	c.sendControl(frameKill, 0)
	c.forget()
}

// SendReceipt increments the peer's count of receipts.
func (c *Channel) SendReceipt() { c.sendControl(frameReceipt, 0) }

// WaiveReceipts raises that count beyond any number that the peer may wait for.
func (c *Channel) WaiveReceipts() { c.sendControl(frameWaiver, 0) }

// Receipts returns the number of receipts that the peer has sent. final is set if it has closed the channel.
func (c *Channel) Receipts() (count uint64, final bool) { return c.receipts, c.peerClosed }

// AwaitReceipt calls notify once, when a result of Receipts changes. It replaces an earlier function.
func (c *Channel) AwaitReceipt(notify func()) { c.onReceipt = notify }

func (c *Channel) notifyReceiptWaiter() {
	if notify := c.onReceipt; notify != nil && !c.closed {
		c.onReceipt = nil
		notify()
	}
}
